//! `when` and `same`.

use super::*;

pub(super) const PLANS: &str = r#"
[[place]]
prefix = "/t/"
when = { plan = "enterprise" }
same = ["region", "pool"]    # the node's labels must equal the stream's

[[place]]
prefix = "/t/"
same = ["region"]
require = { pool = "shared" }
nodes-per-tenant = 2

[[route]]
when = { status = "suspended" }
operations = ["create", "append"]
action = "reject"
reason = "this account is suspended"
"#;

fn labels(text: &str) -> StreamLabels {
    text.split(' ').filter_map(|label| label.split_once('=')).collect()
}

#[test]
fn only_the_labels_in_use_are_asked_for() {
    assert_eq!(rules(&format!("{GPU}[[route]]\nprefix = '/a'")).label_keys(), LabelKeys::default());
    assert_eq!(rules(PLANS).label_keys(), LabelKeys::new(&["plan", "region", "pool"], &["status"]));
    assert_eq!(rules(PLANS).request_fields(), RequestFields::default());
    assert!(rules("[[route]]\nwhen.a = 'b'\nclients = '::1'").request_fields().client);
}

#[test]
fn a_node_needs_the_streams_value_for_each_label_of_same() {
    let nodes = [
        node(1, 0, &[("region", "us"), ("pool", "shared")]),
        node(2, 1, &[("region", "eu"), ("pool", "acme")]),
        node(3, 2, &[("region", "eu"), ("pool", "shared")]),
    ];
    let subject = Subject { name: "/t/acme/orders".into(), ..Subject::default() };
    let place = |text| rules(PLANS).place_by_labels(&subject, &nodes, &Context::default(), &labels(text));

    assert_eq!(place("region=eu").choice, Choice::Node(3));
    assert_eq!(place("region=eu plan=pro pool=acme").choice, Choice::Node(3));
    assert_eq!(place("region=eu plan=enterprise pool=acme").choice, Choice::Node(2));
    for (text, reason) in [
        ("", "rule \"/t/\" needs the label region, which the stream lacks"),
        (
            "region=eu plan=enterprise",
            "rule \"/t/\" for plan=enterprise needs the label pool, which the stream lacks",
        ),
        (
            "region=ap",
            "rule \"/t/\" requires pool=shared, and needs the stream's region=ap: no such node is available",
        ),
    ] {
        assert_eq!(place(text), Verdict::refuse(reason));
    }
}

#[test]
fn groups_do_not_depend_on_labels() {
    let rules = rules(&(place_rule("/r/", "when.plan = 'pro'") + &place_rule("/r/", "together = true")));
    assert_eq!(rules.group("/r/a/chat"), Some("/r/a"));
}

#[test]
fn warns_about_a_label_of_same_that_no_node_has() {
    assert_eq!(
        rules(&place_rule("/", "same = ['region', 'zoen']")).warnings(&[node(1, 0, &[("region", "eu")])]),
        ["rule \"/\" needs the same zoen, a label which no available node has"]
    );
}

/// The accepted values of the labels `x` and `y`. Without any, there is no condition on the label.
type When = [BTreeSet<String>; 2];

fn any_when() -> impl Strategy<Value = When> {
    prop::array::uniform2(prop::collection::btree_set("a|b|ab", 0..3))
}

fn when_keys(when: &When) -> String {
    let conditions = ["x", "y"].into_iter().zip(when).filter(|(_, values)| !values.is_empty());
    conditions.map(|(key, values)| format!("when.{key} = {:?}\n", Vec::from_iter(values))).collect()
}

fn meets(when: &When, labels: &StreamLabels) -> bool {
    let mut conditions = ["x", "y"].into_iter().zip(when);
    conditions
        .all(|(key, values)| values.is_empty() || labels.get(key).is_some_and(|value| values.contains(value)))
}

proptest! {
    #[test]
    fn the_first_matching_rule_of_the_longest_path_applies(
        mut file in prop::collection::vec(("/((a|b|[*])/){0,2}a?", any_when()), 0..24),
        name in "(/(a|b|ab)){1,4}",
        labels in "(x=(a|b|ab|c))? (y=(a|b|ab|c))?".prop_map(|text| labels(&text)),
    ) {
        // No rule may follow one with the same path and no `when`.
        let mut closed = BTreeSet::new();
        file.retain(|(path, when)| !closed.contains(path) && (*when != When::default() || closed.insert(path.clone())));
        let text: String = file.iter().map(|(path, when)| place_rule(path, &when_keys(when))).collect();

        let expand = |path: &str| {
            let segments = path.split('/').zip(name.split('/').chain(std::iter::repeat("?")));
            Vec::from_iter(segments.map(|(segment, own)| if segment == "*" { own } else { segment })).join("/")
        };
        let matching = (0..file.len()).filter(|at| name.starts_with(&expand(&file[*at].0)) && meets(&file[*at].1, &labels));
        let expected = matching.rev().max_by_key(|at| (expand(&file[*at].0), &file[*at].0));
        prop_assert_eq!(rules(&text).placement_rule(&name, &labels), expected, "{}", text);
    }

    #[test]
    fn the_first_route_whose_labels_match_applies(
        routes in prop::collection::vec(any_when(), 0..40),
        labels in "(x=(a|b|ab|c))? (y=(a|b|ab|c))?".prop_map(|text| labels(&text)),
    ) {
        let route = |(index, when)| format!("[[route]]\nprefix = '/a'\naction = 'reject'\nreason = '{index}'\n{}", when_keys(when));
        let rules = rules(&routes.iter().enumerate().map(route).collect::<String>());
        let expected = routes
            .iter()
            .position(|when| meets(when, &labels))
            .map_or(Decision::Redirect(2), |index| Decision::Reject(Status::Forbidden, index.to_string()));
        let request = Request { path: "/a".into(), ..Request::default() };
        prop_assert_eq!(rules.route_by_labels(1, Operation::Read, Ownership::Opened(2), &request, &labels), expected);
    }
}
