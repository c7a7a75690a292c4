use super::*;
use crate::scenario::Suite;
use crate::{Loaded, shipped};

fn rules() -> Loaded {
    Loaded::new(shipped::get("rules").unwrap(), None).unwrap()
}

#[test]
fn a_route_is_hidden_only_if_earlier_ones_take_all_of_its_requests() {
    let policy = rules();
    let cases: &[(&[&str], &[usize])] = &[
        (&["prefix='/t/'", "prefix='/t/private/'", "prefix='/u/'", "prefix='/t/'"], &[2, 4]),
        (&["prefix='/t/private/'", "prefix='/t/'", "prefix='/t'", ""], &[]),
        (&["prefix='/mü/'", "prefix='/%6d%C3%bc/a'", "prefix='/mü%2Fa'"], &[2]),
        (&["prefix='/t/'", "pattern='/t/*/a/'", "pattern='/*/a/'"], &[2]),
        (&["pattern='/t/*/a'", "prefix='/t/x/ab'", "pattern='/t/*/a/*/'", "prefix='/t/x/'"], &[2, 3]),
        (&["prefix='/t/x'", "pattern='/t/*/a'"], &[]),
        (&["operations='read'", "prefix='/t/'"], &[]),
        (
            &[
                "operations='read'",
                "prefix='/t',operations='tail'",
                "prefix='/t/',operations=['read','tail']",
            ],
            &[3],
        ),
        (
            &["clients='10.0.0.0/8'", "clients='10.1.2.3'", "clients=['10.0.0.0/9','::1']", "prefix='/t'"],
            &[2],
        ),
        (&["clients='10.0.0.0/9'", "clients='10.128.0.0/9'", "clients='10.0.0.0/8'"], &[3]),
        (&["clients='10.0.0.0/9'", "clients='10.192.0.0/10'", "clients='10.0.0.0/8'"], &[]),
        (&["clients='::/0'", "clients='ff00::/8'", "clients='0.0.0.0/0'"], &[2]),
        (&["prefix='/t'", "prefix='/t',clients='::/0'"], &[2]),
    ];

    for (routes, lines) in cases {
        let config = Config::new(&format!("route = [{{{}}}]", routes.join("},\n{")));
        let warnings = hidden_routes(&policy.trial(&config).unwrap(), &config);
        let found = Vec::from_iter(warnings.iter().map(|warning| warning.split(':').next().unwrap()));
        assert_eq!(found, Vec::from_iter(lines.iter().map(|line| format!("line {line}"))), "{routes:?}");
    }
}

#[test]
fn only_the_rule_that_decides_a_case_is_reached() {
    let config = Config::new(
        "[[place]]\nprefix = '/t/'\n[[route]]\nprefix = '/t/'\noperations = 'tail'\n[[route]]\naction = 'forward'\n\
         [[place]]\npattern = '/t/*/ü/'\ntogether = true\n[[place]]\nprefix = '/t/2/ü/'",
    );
    let suite = Suite::parse(
        "nodes = [{ id = 1 }]\nplace = [{ name = 'a', stream = '/t/{n}/%C3%BC/a', count = 2, expect = 'any' }]\n\
         [[route]]\nname = 'b'\nhere = 1\noperation = 'read'\nownership = 'unplaced'\nrequest.path = '/t/a'\n\
         expect = 'here'",
    );
    let unreached = unreached_rules(&rules().trial(&config).unwrap(), &config, &[&suite.unwrap()]).unwrap();
    let found = Vec::from_iter(unreached.iter().map(|rule| (rule.section, rule.line, rule.path.as_str())));
    assert_eq!(found, [("place", 1, "/t/"), ("route", 3, "/t/")]);
}

#[test]
fn a_rule_that_does_not_hold_is_a_mistake() {
    let policy = rules();
    let reject = "action='reject'";
    for (section, rules, expected) in [
        (
            "route",
            "prefix='/t/'|prefix='/t/private/',REJECT",
            Some("line 2: the route for \"/t/private/\" never"),
        ),
        ("route", "prefix='/t/',REJECT|prefix='/t/private/',REJECT", None),
        ("route", "prefix='/t/',REJECT|prefix='/t/public/'", None),
        ("route", "prefix='/t/{tenant}/',REJECT", Some("line 1: \"{tenant}\" in `prefix` is literal")),
        ("route", "prefix='/t/ ',REJECT", Some("line 1: \"/t/ \" has a stray space")),
        ("route", "pattern='/t/*/a\u{a0}/',REJECT", Some("stray space")),
        ("route", "prefix='/my files/%20',REJECT", None),
        (
            "route",
            "prefix='/t/',operations=['read','inspect'],REJECT",
            Some("line 1: the route for \"/t/\" rejects `read`"),
        ),
        ("route", "clients='10.0.0.0/8',operations='read',REJECT", Some("add \"tail\"")),
        ("route", "prefix='/t/',operations='read',REJECT|operations='tail',REJECT", None),
        ("route", "prefix='/t/',operations='tail',REJECT", None),
        ("place", "prefix='/ü/',require.a='b'|prefix='/ü/%62/'", Some("line 2: rule \"/ü/b/\" drops")),
        ("place", "prefix='/t/',require.a='b'|prefix='/t/b/',require={}", None),
        ("place", "prefix='/t/\t',require.a='b'", Some("stray space")),
    ] {
        let config = Config::new(&format!(
            "{section} = [{{{}}}]",
            rules.replace("REJECT", reject).replace('|', "},\n{")
        ));
        let found = check(&policy.trial(&config).unwrap(), &config).err().map(|error| error.to_string());
        assert_eq!(found.is_some(), expected.is_some(), "{rules}: {found:?}");
        assert!(
            found.as_ref().zip(expected).is_none_or(|(found, text)| found.contains(text)),
            "{rules}: {found:?}"
        );
    }
}

#[test]
fn only_a_read_that_some_address_is_refused_depends_on_the_address() {
    let config = Config::new(
        "route = [{prefix='/private/public/'}, {prefix='/blocked/', clients='192.0.2.0/24', action='reject'},\n\
         {clients='10.0.0.0/8', action='forward'}, {pattern='/t/*/secret/', action='reject'},\n\
         {prefix='/private/', action='reject'}, {prefix='/audit/', operations='delete', action='reject'}]",
    );
    let routes = route_scopes(&rules().trial(&config).unwrap(), &config);
    for name in ["/private/a", "/blocked/a", "/t/a/secret/b"] {
        assert!(depends_on_address(&routes, Operation::Read, name), "{name}");
    }
    for name in ["/private/public/a", "/private", "/audit/a", "/t/a/b", "/t//secret/b"] {
        assert!(!depends_on_address(&routes, Operation::Read, name), "{name}");
    }
}
