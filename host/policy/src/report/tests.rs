use super::*;
use crate::routing::Operation;
use crate::scenario::Suite;
use crate::shipped;
use headwater_node_metadata::StreamLabels;

fn rules(config: &Config) -> Trial {
    Trial::load(shipped::get("rules").unwrap(), config).unwrap()
}

#[test]
fn only_the_rule_that_decides_a_case_is_reached() {
    let config = Config::new(
        "[[place]]\nprefix = '/t/'\n[[route]]\nprefix = '/t/'\noperations = 'tail'\n[[route]]\nwhen.a = 'b'\n\
         [[place]]\npattern = '/t/*/ü/'\nwhen.a = 'b'\n[[place]]\nprefix = '/t/2/ü/'\n[[route]]\naction = 'forward'",
    );
    let suite = Suite::parse(
        "nodes = [{ id = 1 }]\n\
         [[place]]\nname = 'a'\nstream = '/t/{n}/%C3%BC/a'\nstream-labels.a = 'b'\ncount = 2\nexpect = 'any'\n\
         [[route]]\nname = 'b'\nhere = 1\noperation = 'read'\nownership = 'unplaced'\n\
         stream-labels.a = 'b'\nexpect = 'here'",
    );
    let policy = rules(&config);
    let unreached = unreached_rules(&policy, &policy.report(&config), &[&suite.unwrap()]).unwrap();
    let found = Vec::from_iter(unreached.iter().map(|rule| (rule.section, rule.line, rule.path.as_str())));
    assert_eq!(found, [("place", 1, "/t/"), ("route", 3, "/t/"), ("route", 13, "/")]);
}

#[test]
fn only_a_read_that_some_address_is_refused_depends_on_the_address() {
    let config = Config::new(
        "route = [{prefix='/private/public/'}, {prefix='/blocked/', clients='192.0.2.0/24', action='reject'},\n\
         {clients='10.0.0.0/8', action='forward'}, {pattern='/t/*/secret/', action='reject'},\n\
         {prefix='/private/', action='reject'}, {prefix='/audit/', operations='delete', action='reject'},\n\
         {when.access='internal', action='reject'}]",
    );
    let routes = rules(&config).report(&config).scopes;
    let depends = |name, access| {
        depends_on_address(&routes, Operation::Read, name, &StreamLabels::from_iter([("access", access)]))
    };
    for name in ["/private/a", "/blocked/a", "/t/a/secret/b"] {
        assert!(depends(name, "open"), "{name}");
    }
    for name in ["/private/public/a", "/private", "/audit/a", "/t/a/b", "/t//secret/b"] {
        assert!(!depends(name, "open"), "{name}");
    }
    assert!(depends("/t/a/b", "internal"));
}

#[test]
fn a_report_with_an_invalid_route_is_not_used() {
    let route = |path: &str, client: &str| wit::RouteRule {
        line: 7,
        path: path.to_owned(),
        operations: Vec::new(),
        clients: vec![client.to_owned()],
        when: Vec::new(),
        rejects: true,
        address: None,
    };
    for (route, expected) in [
        (route("/a/", "10/8"), "the route on line 7 has the invalid network \"10/8\""),
        (route("a/", "::1"), "the route on line 7 has a path that does not start with /"),
    ] {
        let report = wit::Report {
            placements: Vec::new(),
            routes: vec![route],
            routes_are_complete: true,
            errors: Vec::new(),
            warnings: Vec::new(),
        };
        assert_eq!(convert(report).err().unwrap().0, expected);
    }
}
