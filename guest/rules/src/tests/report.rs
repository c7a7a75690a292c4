//! The report, and the rules that would not hold.

use super::labels::PLANS;
use super::*;
use headwater_policy_sdk::v3::report::{Condition, Finding, PlacementRule, RouteRule};

fn report(text: &str) -> Report {
    rules(text).report(text)
}

#[test]
fn the_report_lists_each_rule_with_its_line() {
    let placement = |line| PlacementRule { line, path: "/t/".into() };
    let route = RouteRule {
        line: 13,
        path: "/".into(),
        operations: vec![Operation::Create, Operation::Append],
        when: vec![Condition { key: "status".into(), values: vec!["suspended".into()] }],
        rejects: true,
        ..RouteRule::default()
    };
    let placements = vec![placement(2), placement(7)];
    assert_eq!(
        report(PLANS),
        Report { placements, routes: vec![route], routes_are_complete: true, ..Report::default() }
    );

    let routes = report("\u{feff}[[route]]\r\nclients = '::1'\r\naddress = 'a'\r\n").routes;
    assert_eq!((&routes[0].clients[..], routes[0].address.as_deref()), (&["::1".to_owned()][..], Some("a")));
}

#[test]
fn a_route_is_hidden_only_if_earlier_ones_take_all_of_its_requests() {
    let cases: &[(&[&str], &[u32])] = &[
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
        (&["clients='255.0.0.0/8'", "clients='255.255.255.255'"], &[2]),
        (&["when.a='1'", "prefix='/t'", "when.b='1'"], &[]),
        (&["prefix='/t'", "prefix='/t',when.a='1'"], &[2]),
        (&["when.a='1'", "when={a='1',b='2'}", "when.a=['1','2']"], &[2]),
        (&["when.a='1'", "when.a='2'", "when.a=['1','2']"], &[3]),
    ];

    for (routes, lines) in cases {
        let warnings = report(&format!("route = [{{{}}}]", routes.join("},\n{"))).warnings;
        assert_eq!(Vec::from_iter(warnings.iter().map(|warning| warning.line)), *lines, "{routes:?}");
    }
}

#[test]
fn a_rule_that_does_not_hold_is_a_mistake() {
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
        ("route", "prefix='/t/'|prefix='/t/',when.s='x',REJECT", Some("line 2: the route for \"/t/\" never")),
        ("route", "when.s=['x','y']|when.s='x',REJECT", Some("line 2: the route for \"/\" never")),
        ("route", "when.p='x'|when.s='x',REJECT", None),
        ("route", "when.s='x',operations='read',REJECT", Some("add \"tail\"")),
        ("route", "when.s=['x','y'],operations='read',REJECT|when.s='x',REJECT", Some("add \"tail\"")),
        ("route", "when.s='x',operations='read',REJECT|when.s='x',REJECT", None),
        (
            "place",
            "prefix='/t/',when.p='x'|prefix='/t/',same='r'",
            Some("line 1: rule \"/t/\" for p=x drops the same r, which rule \"/t/\" requires"),
        ),
        ("place", "prefix='/t/',when.p='x',require={}|prefix='/t/',same='r'", None),
        ("place", "prefix='/t/',same='r'|prefix='/t/a/'", Some("line 2: rule \"/t/a/\" drops the same r")),
        ("place", "prefix='/t/',same='r'|prefix='/t/a/',require.r='eu'", None),
        ("place", "prefix='/t/',when.p='x'|prefix='/t/',when.p='y',require.a='b'", None),
        ("place", "prefix='/t/',when.p='x'|prefix='/t/',when.q='y',require.a='b'", Some("drops a=b")),
        ("place", "prefix='/t/',when.p='x',same='r'|prefix='/t/'|pattern='/t/*/a'", Some("line 3: rule")),
        ("place", "prefix='/t/',when.p='x',same='r'|prefix='/t/a',when.p='x',same='r'|prefix='/t/a'", None),
        (
            "place",
            "prefix='/',same='r'|prefix='/t/',when.p='x',require={}|prefix='/t/a/'",
            Some("line 3: rule \"/t/a/\" drops the same r, which rule \"/\""),
        ),
        (
            "place",
            "prefix='/t/',when.p='x'|prefix='/t/',when={p='x',q='y'}",
            Some("line 2: rule \"/t/\" for p=x, q=y never applies, because rule \"/t/\" for p=x comes first"),
        ),
        ("place", "prefix='/t/',when={p='x',q='y'}|prefix='/t/',when.p='x'", None),
        ("place", "prefix='/t/\t',require.a='b'", Some("stray space")),
    ] {
        let text = format!("{section} = [{{{}}}]", rules.replace("REJECT", reject).replace('|', "},\n{"));
        let describe = |Finding { line, message }: &Finding| format!("line {line}: {message}");
        let found = report(&text).errors.first().map(describe);
        assert_eq!(found.is_some(), expected.is_some(), "{rules}: {found:?}");
        assert!(
            found.as_ref().zip(expected).is_none_or(|(found, text)| found.contains(text)),
            "{rules}: {found:?}"
        );
    }
}
