use super::*;
use crate::routing::RequestData;
use crate::trial::{Loaded, Node, NodeLoad, Trial};
use headwater_node_metadata::decision::{
    self, Config, Context, Group, Inputs, NodeContext, PlaceRequest, Rates, Traffic, Trigger,
};
use headwater_node_metadata::{Candidate, StreamId, Subject};
use std::collections::BTreeMap;

fn builtin() -> Trial {
    Trial::load(crate::builtin().1, &Config::default()).expect("loads")
}

fn outcomes(text: &str) -> Vec<Outcome> {
    Suite::parse(text).expect("a scenario").run(&builtin()).expect("runs")
}

fn differs(expected: &str, found: &str) -> Line {
    Line::Differs { expected: expected.to_owned(), found: found.to_owned() }
}

fn same(text: &str) -> Line {
    Line::Same { same: text.to_owned() }
}

const NODES: &str = r#"
    [[nodes]]
    id = 1
    slots = 4
    assigned = 7
    labels = { zone = "a" }
    [[nodes]]
    id = 2
    [[nodes]]
    id = 3
    draining = true
"#;

#[test]
fn matching_cases_pass() {
    let cases = r#"
        [[place]]
        name = "the emptier one"
        stream = "/a"
        expect = 2
        [[place]]
        name = "one of two"
        stream = "/a"
        expect = [1, 2]
        [[place]]
        name = "by weight"
        stream = "/a/{n}"
        count = 103
        expect = { 1 = 81, 2 = 22 }
        [[place]]
        name = "nobody"
        stream = "/a"
        nodes = []
        expect = "none"
        [[route]]
        name = "to the owner"
        here = 1
        operation = "append"
        ownership = { opened = 2 }
        expect = { redirect = 2 }
        [[route]]
        name = "on its way"
        here = 2
        operation = "tail"
        ownership = { transferring = [1, 2] }
        expect = "here"
    "#;

    let outcomes = outcomes(&format!("policy = \"least-ratio\"\n{NODES}{cases}"));
    assert_eq!(outcomes.len(), 6);
    for outcome in outcomes {
        assert!(outcome.passed(), "{outcome:?}");
    }
}

#[test]
fn mismatches_show_expected_and_actual() {
    let cases = r#"
        [[place]]
        name = "the fuller one"
        stream = "/a"
        proposer = 3
        expect = 1
        [[place]]
        name = "evenly"
        stream = "/a/{n}"
        count = 13
        expect = { 1 = 10, 2 = 3 }
        within = 1
        [[place]]
        name = "it fails"
        stream = "/a"
        expect = 2
        fallback = "trap"
        [[route]]
        name = "relayed"
        here = 1
        operation = "read"
        ownership = { placed = 2 }
        expect = { forward = 2 }
    "#;

    let outcomes = outcomes(&format!("policy = \"other\"\n{NODES}{cases}"));
    assert_eq!(outcomes[0].lines, [differs("other", "least-ratio")]);
    assert_eq!(outcomes[1].lines, [differs("node 1", "node 2")]);
    assert_eq!(
        outcomes[1].asked,
        "nodes 1 (4 slots, 7 streams, zone=a), 2, 3 (draining) \
         for /a, asked for at node 3"
    );
    assert_eq!(outcomes[2].lines, [same("node 1: 9"), same("node 2: 4")]);
    assert_eq!(
        outcomes[3].lines,
        [same("node 2"), differs("the native rule decided: trap", "the policy decided")]
    );
    assert_eq!(outcomes[4].lines, [differs("forward to node 2", "redirect to node 2")]);
    assert_eq!(outcomes[4].asked, "Read at node 1 of a stream that is placed on node 2");
}

#[test]
fn toml_and_json_are_equivalent() {
    let toml = Suite::parse(
        "[[nodes]]\nid = 1\n[[place]]\nname = \"x\"\nstream = \"/a\"\ncount = 2\nexpect = { 1 = 2 }\n\
         [[route]]\nname = \"y\"\nhere = 1\noperation = \"create\"\nownership = \"unplaced\"\nexpect = \"here\"",
    );
    let json = Suite::parse(
        r#" {"nodes": [{"id": 1}], "place": [{"name": "x", "stream": "/a", "count": 2, "expect": {"1": 2}}],
            "route": [{"name": "y", "here": 1, "operation": "create", "ownership": "unplaced", "expect": "here"}]}"#,
    );
    assert_eq!(format!("{:?}", toml.expect("toml")), format!("{:?}", json.expect("json")));
}

#[test]
fn rejects_invalid_scenarios() {
    let place = |rest: &str| format!("[[nodes]]\nid = 1\n[[place]]\nname = \"x\"\nstream = \"/a\"\n{rest}");
    let cases = [
        ("", "nothing to test"),
        ("[[nodes]]\nid = 1\nslot = 2", "unknown field `slot`"),
        ("[[nodes]]\nid = -1", "invalid value"),
        (&place("expect = 2"), "unknown node 2"),
        (&place("expect = []"), "is an empty list"),
        (&place("expect = \"nobody\""), "the keywords are one-node, none, refused and any"),
        (&place("expect = 1.5"), "expected a node's id, a list of ids"),
        (&place("expect = { 1 = 2 }"), "`count` is 1 but `expect` adds up to 2"),
        (&place("expect = { one = 1 }"), "invalid node id \"one\""),
        (&place("expect = 1\ncount = 0"), "`count` must be at least 1"),
        (&place("expect = 1\ncount = 100_001"), "at most 100000"),
        (&place("expect = 1\nfallback = \"sleep\""), "unknown fallback cause \"sleep\""),
        (&place("expect = 1\nnodes = [{ id = 1 }, { id = 1 }]"), "duplicate node 1"),
        ("{\"place\": 1}", "invalid type"),
    ];
    for (text, expected) in cases {
        let error = Suite::parse(text).expect_err(text).to_string();
        assert!(error.contains(expected), "{text}\n{error}");
    }
}

#[test]
fn invalid_extended_cases_are_rejected() {
    let place = "[[place]]\nname = 'x'\nstream = '/a'\nexpect = 'any'";
    let route = "[[route]]\nname = 'x'\nhere = 1\noperation = 'read'\nownership = 'unplaced'";
    for (case, rest, expected) in [
        (place, "trigger = 'manual'", "`trigger` must be one of first-use, failover"),
        (place, "id = 1\ncount = 2", "`count` must be 1"),
        (route, "expect = { reject = 404 }", "403, 429 or 503"),
        (route, "expect = 'here'\nreason = 'a'", "`reason` requires"),
        (route, "expect = 'here'\nrequest.ip = '::1'", "unknown field `ip`"),
    ] {
        let error = Suite::parse(&format!("{case}\n{rest}")).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn mismatches_show_panics_refusals_and_reasons() {
    let text = r#"
        config = "panic /p2\nrefuse /r\nroute-panic /p"
        nodes = [{ id = 1 }]
        place = [
            { name = "panic", stream = "/p{n}", count = 3, expect = "any" },
            { name = "refusal", stream = "/r", expect = "none" },
            { name = "reason", stream = "/a", expect = "refused", reason = "full" },
        ]
        [[route]]
        name = "panic"
        here = 1
        operation = "read"
        ownership = "unplaced"
        request = { path = "/p", client = "::1" }
        expect = "any"
    "#;
    let suite = Suite::parse(text).unwrap();
    let probe = Loaded::new(include_bytes!("../../../../guest/prebuilt/probe.wasm"), None).unwrap();
    let outcomes = suite.run(&probe.trial(&suite.config()).unwrap()).unwrap();
    for (case, message) in [(0, "cannot place /p2"), (3, "cannot route /p")] {
        let Some(Line::Differs { found, .. }) = outcomes[case].lines.last() else { panic!("{outcomes:?}") };
        assert!(found.contains("panicked at guest/probe/src/lib.rs:") && found.ends_with(message), "{found}");
    }
    assert_eq!(
        outcomes[1].lines,
        [differs("no node", "refused"), differs("no refusal", "/r: refused by probe")]
    );
    assert_eq!(
        outcomes[2].lines,
        [
            differs("refused", "node 1"),
            differs("a reason containing \"full\"", "\"FirstUse, previous None\"")
        ]
    );
    assert!(outcomes[3].asked.ends_with("path \"/p\", client \"::1\""));

    let fixed = suite.run(&probe.trial(&Config::new("abstain /p")).unwrap()).unwrap();
    assert!(fixed[0].passed() && fixed[3].passed(), "{fixed:?}");
}

#[test]
fn exported_calls_parse_to_the_same_input() {
    for text in ["", "\na = \"ü\\\"\n", "a''", "'''", "\r\n\t\0\u{7f}\u{9b}\u{202e}🦀"] {
        let labels = BTreeMap::from([(text.to_owned(), text.to_owned())]);
        let load = NodeLoad { appends: 1, bytes: u64::MAX, open: 3, memory: 4, placed_since: 5 };
        let subject = Subject {
            id: StreamId(7),
            name: text.into(),
            content_type: text.into(),
            proposer: NodeId(2),
            proposer_labels: labels.clone(),
            labels: [("plan", "a \"pro\"")].into_iter().collect(),
        };
        let candidate = Candidate {
            id: NodeId(1),
            slots: 4,
            assigned: 9,
            labels: labels.clone(),
            load: Some(load.into()),
        };
        let exported = export_placement(&PlaceRequest {
            policy: crate::builtin().0,
            config: &Config::new(text),
            subject: &subject,
            candidates: &[candidate],
            previous: Some(NodeId(3)),
            trigger: Trigger::Drain,
            context: None,
        });
        assert!(!exported.contains(|c: char| c.is_control() && c != '\n'));
        let suite = Suite::parse(&exported).unwrap();
        let node = |id, slots| Node { labels: labels.clone(), ..Node::new(id, slots) };
        assert_eq!(suite.nodes, [Node { assigned: 9, load: Some(load), ..node(1, 4) }, node(2, 0)]);
        let case = &suite.place[0];
        assert_eq!([suite.config().text(), &case.stream, &case.content_type], [text; 3]);
        assert_eq!([case.id, case.proposer, case.previous], [7, 2, 3].map(Some));
        assert_eq!(case.trigger(), Some(Trigger::Drain));
        assert_eq!(case.stream_labels, subject.labels.to_map());

        let mut request = RequestData {
            path: text.into(),
            host: text.into(),
            client: "::1".parse().ok(),
            headers: labels,
            labels: [("plan", "a \"pro\"")].into_iter().collect(),
        };
        request.normalize();
        let ownership = OwnershipSpec::Transferring(1, 2);
        let exported = export_route(text, NodeId(3), Operation::Tail, ownership.into(), request.clone());
        let case = Suite::parse(&exported).unwrap().route.remove(0);
        assert_eq!(
            (case.here, case.operation, case.ownership, case.request),
            (3, OperationSpec::Tail, ownership, request)
        );
    }
}

#[test]
fn a_split_tenant_is_not_on_one_node() {
    let text = "nodes = [{ id = 1 }, { id = 2 }]
        place = [{ name = 'a', stream = '/{tenant}/{n}', tenants = 3, count = 4, expect = 'one-node' }]";
    assert_eq!(
        Suite::parse(text).unwrap().run(&builtin()).unwrap()[0].lines,
        [
            differs("tenant 1: all on one node", "tenant 1: node 1: 1, node 2: 1"),
            same("tenant 2: node 2"),
            same("tenant 3: node 1"),
        ]
    );
}

#[test]
fn an_exported_context_parses_to_the_same_input() {
    let rates = Rates { appends: 0.1, bytes: 1e21, readers: 3.0 };
    let traffic = |node| Some(Traffic { total: rates, via: vec![(NodeId(node), rates)] });
    let node = |id| NodeContext { id: NodeId(id), ..NodeContext::default() };
    let group = Group { prefix: "/a".into(), ..Group::default() };
    let context = Context {
        cause: decision::PlacementCause::Write,
        traffic: traffic(2),
        group: Some(Group { streams: 4, home: Some(NodeId(9)), traffic: traffic(8), ..group.clone() }),
        nodes: vec![NodeContext { groups: 5, load: Some(rates), ..node(1) }, node(2)],
    };

    let proposer = NodeId(1);
    let proposer_labels = BTreeMap::new();
    let exported = export_placement(&PlaceRequest {
        policy: crate::builtin().0,
        config: &Config::default(),
        subject: &Subject {
            id: StreamId(7),
            name: "/a/b".into(),
            content_type: "a/b".into(),
            proposer,
            proposer_labels,
            labels: Default::default(),
        },
        candidates: &builtin().candidates(&[Node::new(1, 1)]),
        previous: None,
        trigger: Trigger::Rebalance,
        context: Some(&context),
    });

    let mut parsed = Context { group: Some(group), nodes: vec![node(1), node(2)], ..Context::default() };
    let case = Suite::parse(&exported).unwrap().place.remove(0);
    case.state(Inputs { traffic: true, groups: true, ..Inputs::default() }, &BTreeMap::new(), &mut parsed);
    assert_eq!(parsed, context, "{exported}");
}

#[test]
fn rejects_invalid_inputs() {
    for (key, expected) in [
        ("traffic.1.appends = 1", "add `trigger = \"rebalance\"`"),
        ("load.appends = 1", "the keys of this table are node ids"),
        ("load.1.append = 1", "unknown field `append`"),
        ("load.1.appends = -1", "invalid rate -1"),
        ("groups.9 = 1", "unknown node 9"),
        ("tenants = 2", "needs {tenant} in `stream`"),
    ] {
        let text = format!("nodes = [{{ id = 1 }}]\n[[place]]\nname = 'a'\nstream = '/a'\nexpect = 1\n{key}");
        let error = Suite::parse(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{key}\n{error}");
    }
}

const REGIONS: &str = r#"
nodes = [
  { id = 1, labels = { region = "eu" } },
  { id = 2, labels = { region = "us" }, assigned = 1 },
  { id = 3, labels = { region = "eu" }, assigned = 2 },
]
[[place]]
name = "in Europe"
stream = "/eu/a"
"#;

#[test]
fn a_case_can_expect_labels() {
    for (expect, line) in [
        ("{ region = 'eu' }", same("node 1")),
        ("{ region = ['us', 'eu'] }", same("node 1")),
        ("{ region = 'us' }", differs("a node with region=us", "node 1")),
        ("{ region = 'eu', disk = 'ssd' }", differs("a node with disk=ssd, region=eu", "node 1")),
    ] {
        assert_eq!(outcomes(&format!("{REGIONS}expect = {expect}"))[0].lines, [line], "{expect}");
    }
}

#[test]
fn a_failover_to_a_node_without_the_expected_labels_fails() {
    let suite = Suite::parse(&format!("{REGIONS}expect = {{ region = 'eu' }}")).unwrap();
    let failed = |policy: &Trial| {
        let outcomes = suite.run_outages(policy, false).unwrap();
        Vec::from_iter(outcomes.into_iter().flat_map(|it| it.lines).filter(|line| !line.is_same()))
    };
    assert_eq!(failed(&builtin()), [differs("a node with region=eu", "/eu/a: node 2")]);

    let config = Config::new("place = [{ prefix = '/eu/', require = { region = 'eu' } }]");
    assert_eq!(failed(&Trial::load(crate::shipped::get("rules").unwrap(), &config).unwrap()), []);
}

#[test]
fn the_streams_of_all_cases_have_a_limit() {
    let case = "[[place]]\nname = 'many'\nstream = '/{n}'\nexpect = 'any'\ncount = 100_000\n";
    Suite::parse(&case.repeat(10)).expect("at the limit");
    let error = Suite::parse(&case.repeat(11)).expect_err("over the limit").to_string();
    assert!(error.contains("place 1100000 streams, but the limit is 1000000"), "{error}");
}
