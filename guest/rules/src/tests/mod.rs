mod labels;
mod report;

use super::*;
use headwater_policy_sdk::v3::{Choice, Label, Status, Trigger, least_ratio};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

const GPU: &str = "[[place]]\nprefix = \"/gpu/\"\nrequire = { kind = \"gpu\" }\n";

fn rules(text: &str) -> Rules {
    Rules::load(Rules::configure(text).unwrap().save().unwrap())
}

fn place_rule(path: &str, keys: &str) -> String {
    let key = if path.contains('*') { "pattern" } else { "prefix" };
    format!("[[place]]\n{key} = '{path}'\n{keys}\n")
}

fn node(id: NodeId, assigned: u64, labels: &[(&str, &str)]) -> Candidate {
    let labels = labels.iter().map(|&(key, value)| Label { key: key.into(), value: value.into() }).collect();
    Candidate { id, slots: 1, assigned, labels, load: None }
}

fn place(rules: &Rules, name: &str, nodes: &[Candidate]) -> Verdict {
    rules.place(&Subject { name: name.into(), ..Subject::default() }, nodes)
}

fn route(rules: &Rules, client: &str, path: &str) -> Decision {
    let request = Request { path: path.into(), client: client.parse().ok(), ..Request::default() };
    rules.route(1, Operation::Read, Ownership::Opened(2), &request)
}

#[test]
fn refuses_streams_with_unmet_requirements() {
    let nodes = [node(1, 0, &[("kind", "cpu")]), node(2, 0, &[]), node(3, 9, &[("kind", "gpu")])];
    for text in [GPU.to_owned(), format!("\u{feff}{}", GPU.replace('\n', "\r\n"))] {
        let rules = rules(&text);
        assert_eq!(place(&rules, "/gpu/a", &nodes).choice, Choice::Node(3));
        assert_eq!(place(&rules, "/gpus", &nodes).choice, Choice::Node(1));
        let refusal = Verdict::refuse("rule \"/gpu/\" requires kind=gpu: no such node is available");
        assert_eq!(place(&rules, "/gpu/a", &nodes[..2]), refusal);
        assert_eq!(place(&rules, "/gpu/a", &[]), refusal);
    }
}

#[test]
fn most_preferred_permitted_node_wins() {
    let rules = rules(&format!("{GPU}prefer = {{ disk = 'ssd', zone = ['a', 'b'] }}"));
    let (gpu, ssd, zone) = (("kind", "gpu"), ("disk", "ssd"), ("zone", "b"));
    let nodes = [
        node(1, 0, &[ssd, zone]),
        node(2, 1, &[gpu]),
        node(3, 2, &[gpu, zone]),
        node(4, 3, &[gpu, ssd, zone]),
    ];
    for count in 2..=4 {
        assert_eq!(place(&rules, "/gpu/a", &nodes[..count]).choice, Choice::Node(count as u64));
    }
}

#[test]
fn a_node_with_any_excluded_label_is_forbidden() {
    let rules = rules(&format!("{GPU}exclude = {{ spot = 'yes', zone = ['a', 'b'] }}"));
    let gpu = ("kind", "gpu");
    let nodes = [node(1, 0, &[gpu, ("spot", "yes")]), node(2, 0, &[gpu, ("zone", "b")]), node(3, 9, &[gpu])];
    assert_eq!(place(&rules, "/gpu/a", &nodes).choice, Choice::Node(3));
    let reason =
        "rule \"/gpu/\" requires kind=gpu and excludes spot=yes, zone=a|b: no such node is available";
    assert_eq!(place(&rules, "/gpu/a", &nodes[..2]), Verdict::refuse(reason));
}

#[test]
fn a_group_ends_with_the_segment_after_the_prefix() {
    let rules = rules(
        "place = [{ prefix = '/rooms/', together = true }, { prefix = '/rooms/lobby/' },
                  { prefix = '/game-', together = true }, { prefix = '/mü', together = true }]",
    );
    for (name, group) in [
        ("/rooms/a/chat/1", Some("/rooms/a")),
        ("/rooms/ab", Some("/rooms/ab")),
        ("/rooms//a/chat", Some("/rooms//a")),
        ("/rooms/a%2Fb/chat", Some("/rooms/a%2Fb")),
        ("/game-7/moves", Some("/game-7")),
        ("/m%C3%BC/%C3%A4/b", Some("/m%C3%BC/%C3%A4")),
        ("/rooms/", None),
        ("/rooms/lobby/chat", None),
        ("/users/a", None),
    ] {
        assert_eq!(rules.group(name), group, "{name}");
    }
}

#[test]
fn only_the_inputs_in_use_are_selected() {
    for (keys, inputs) in [
        ("together = false\nexclude.a = 'b'", Inputs::NONE),
        ("together = true", Inputs::GROUPS),
        ("follow-writers = true", Inputs::TRAFFIC),
    ] {
        assert_eq!(rules(&format!("{GPU}{keys}")).inputs(), inputs, "{keys}");
    }
}

#[test]
fn warns_about_rules_that_no_node_satisfies() {
    let rules = rules(&format!("{GPU}[[place]]\nprefix = '/'\nprefer.disk = 'ssd'"));
    assert_eq!(
        rules.warnings(&[node(1, 0, &[("kind", "GPU")])]),
        [
            "rule \"/gpu/\" requires kind=gpu: no node matches, so its streams get 503 until one does",
            "rule \"/\", prefers disk=ssd: no node matches, so this has no effect",
        ]
    );
    assert!(rules.warnings(&[node(1, 0, &[("kind", "gpu")]), node(2, 0, &[("disk", "ssd")])]).is_empty());
}

#[test]
fn warns_about_each_label_and_value_that_no_node_has() {
    let nodes = [node(1, 0, &[("kind", "gpu")]), node(2, 0, &[("kind", "cpu"), ("zone", "a")])];
    for (keys, expected) in [
        ("exclude = { knid = 'gpu' }", &["excludes the label knid"][..]),
        ("exclude = { kind = ['GPU', 'cpu', 'tpu'] }", &["excludes kind=GPU", "excludes kind=tpu"]),
        ("require = { kind = ['gpu', 'cpuu'] }", &["requires kind=cpuu"]),
        ("prefer = { kind = 'gpu', zone = 'b' }", &["prefers zone=b"]),
        ("require.kind = ['gpu', 'cpu']\nexclude.zone = 'a'", &[]),
    ] {
        let expected = expected.iter().map(|it| format!("rule \"/\" {it}, which no available node has"));
        assert_eq!(rules(&place_rule("/", keys)).warnings(&nodes), Vec::from_iter(expected));
    }
    let unmet = rules(&place_rule("/", "require = { kind = 'gpu', zone = 'b' }")).warnings(&nodes);
    assert!(unmet.len() == 2 && unmet[1].contains("requires zone=b, which"), "{unmet:?}");

    let many =
        String::from_iter((0..21).map(|n| place_rule(&format!("/{n}/"), &format!("exclude.k{n} = 'gpu'"))));
    let warnings = rules(&many).warnings(&nodes);
    assert!(warnings.len() == 20 && warnings[19].starts_with("there are more warnings"), "{warnings:?}");
}

#[test]
fn one_wrong_label_of_a_node_gives_one_warning() {
    let many = String::from_iter((0..50).map(|n| place_rule(&format!("/{n}/"), "require.kind = 'gpu'")));
    assert_eq!(
        rules(&many).warnings(&[node(1, 0, &[("kind", "GPU")])]),
        [
            "rule \"/0/\" (like 49 more) requires kind=gpu: no node matches, so its streams get 503 until one does"
        ]
    );
}

#[test]
fn a_route_with_a_pattern_applies_in_its_turn() {
    let rules = rules(
        "[[route]]\nprefix = '/t/own/'\n\
         [[route]]\npattern = '/t/*/private/'\naction = 'reject'\nreason = 'no'\n\
         [[route]]\npattern = '/*/a'\nclients = '::1'\naction = 'reject'\nreason = 'no'\n\
         [[route]]\naction = 'forward'",
    );
    let rejected = Decision::Reject(Status::Forbidden, "no".into());
    for path in ["/t/b/private/1", "/%74/b/priv%61te/", &format!("/t/{}/private/1", "%62".repeat(999))] {
        assert_eq!(route(&rules, "", path), rejected, "{path}");
    }
    for path in ["/t/a/private", "/t//private/1", "/t/a/b/private/1", "/u/a/private/1"] {
        assert_eq!(route(&rules, "", path), Decision::Forward(2), "{path}");
    }
    assert_eq!(route(&rules, "::1", "/u/a/private/1"), rejected);
    assert_eq!(route(&rules, "", "/t/own/private/1"), Decision::Redirect(2));
}

#[test]
fn a_star_matches_one_segment_of_any_length() {
    let rules = rules("[[place]]\npattern = '/t/*/räume/'\ntogether = true");
    for tenant in ["a", "*", "a%2Fb", &"a".repeat(63), &"a".repeat(64), &"%C3%BC".repeat(1000)] {
        let room = format!("/%74/{tenant}/r%c3%A4ume/1");
        assert_eq!(rules.group(&format!("{room}/chat")), Some(room.as_str()));
    }
    for name in ["", "/t/a", "/t/räume/1", "/t//räume/1", "/t/a/b/räume/1", "/t/a/räume", "/t/a%2Fräume/1"]
    {
        assert_eq!(place(&rules, name, &[]).reason, "no rule matches", "{name}");
    }
}

#[test]
fn the_first_star_is_the_tenant() {
    let nodes: Vec<_> = (0..8).map(|id| node(id, 0, &[])).collect();
    let [by_prefix, by_pattern] = ["prefix = '/t/'", "pattern = '/t/*/apps/*/rooms/'"]
        .map(|path| rules(&format!("[[place]]\n{path}\nnodes-per-tenant = 1")));
    for tenant in 0..20 {
        let name = format!("/t/{tenant}/apps/a/rooms/b");
        assert_eq!(place(&by_pattern, &name, &nodes).choice, place(&by_prefix, &name, &nodes).choice);
    }
}

#[test]
fn warns_about_placeholders() {
    for rule in ["[[place]]\nprefix = '/t", "[[place]]\npattern = '/*", "[[route]]\nprefix = '/t"] {
        let warnings = |segment| rules(&format!("{rule}/{segment}/rooms/'")).warnings(&[]).concat();
        for segment in ["{tenant}", "${TENANT}", "org-{id}", "<tenant>", ":tenant", "[tenant]"] {
            assert!(warnings(segment).starts_with(&format!("line 2: \"{segment}\" in `p")), "{segment}");
        }
        for segment in ["%7Btenant%7D", "urn:a", "$sys"] {
            assert_eq!(warnings(segment), "");
        }
    }
}

#[test]
fn warns_about_a_dropped_require() {
    const EU: &str = "require.region = 'eu'";
    let inside = |child: &str, parent: &str| {
        format!("rule {child:?} drops region=eu, which rule {parent:?} requires; rules inherit nothing")
    };
    let crossing = |shared: &str| format!("requires; add a rule for {shared:?}");
    for (file, expected) in [
        (&[("/t/", EU), ("/t/a/", "")][..], Some(inside("/t/a/", "/t/"))),
        (&[("/t/a", "require.disk = 'ssd'"), ("/", EU)], Some(inside("/t/a", "/"))),
        (&[("/t/", EU), ("/t/a/", ""), ("/t/a/b/", "")], Some(inside("/t/a/", "/t/"))),
        (&[("/t/", EU), ("/t/*/r/", "")], Some(inside("/t/*/r/", "/t/"))),
        (&[("/t/*/r/", EU), ("/t/a/", ""), ("/t/a/r/", "")], Some(inside("/t/a/r/", "/t/*/r/"))),
        (&[("/t/a/", EU), ("/t/*/r/", "")], Some(crossing("/t/a/r/"))),
        (&[("/t/eu-", EU), ("/t/*/r/", "")], Some("\"/t/eu-\" requires; rules inherit nothing".into())),
        (&[("/*/a/", EU), ("/t/*/*/", "")], Some(crossing("/t/a/*/"))),
        (&[("/t/a/", EU), ("/t/*/r/", ""), ("/t/a/r/", EU)], None),
        (&[("/t/", EU), ("/t/a/", "require.region = 'us'")], None),
        (&[("/t/", EU), ("/t/a/", "require = {}"), ("/t/a/b/", "")], None),
        (&[("/t/", EU), ("/u/a/", ""), ("/u/*/r/", "")], None),
        (&[("/", "exclude.region = 'eu'"), ("/t/", EU)], None),
    ] {
        let text: String = file.iter().map(|(path, keys)| place_rule(path, keys)).collect();
        let warnings = rules(&text).warnings(&[]);
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{text}{warnings:?}");
        assert!(expected.is_none_or(|it| warnings[0].contains(&it)), "{text}{warnings:?}");
    }
}

#[test]
fn percent_encoding_does_not_bypass_a_rule() {
    for prefix in ["/mü n/", "/m%c3%BC%20n/"] {
        let rules =
            rules(&format!("{GPU}[[route]]\nprefix = '/gpu/'\naction = 'forward'").replace("/gpu/", prefix));
        for (name, matches) in [("/mü%20n/a", true), ("/%6d%C3%bc%20n/%FF", true), ("/mü%20n%2Fa", false)] {
            assert_eq!(place(&rules, name, &[]).choice == Choice::Refuse, matches, "{name}");
            assert_eq!(route(&rules, "", name) == Decision::Forward(2), matches, "{name}");
        }
    }
}

#[test]
fn tenant_keeps_remaining_nodes() {
    let rules = rules("[[place]]\nprefix = '/t/'\nnodes-per-tenant = 3");
    let shard = |tenant: u32, size: u64| {
        let mut nodes: Vec<_> = (0..size).map(|id| node(id, 0, &[])).collect();
        let owners = (0..12).map(|stream| {
            let verdict = place(&rules, &format!("/t/{tenant}/{stream}"), &nodes);
            let Choice::Node(id) = verdict.choice else { panic!("{verdict:?}") };
            nodes[id as usize].assigned += 1;
            id
        });
        owners.collect::<BTreeSet<_>>()
    };
    for tenant in 0..20 {
        assert_eq!((shard(tenant, 8).len(), shard(tenant, 2).len()), (3, 2));
        assert!(shard(tenant, 8).difference(&shard(tenant, 7)).all(|id| *id == 7));
    }
    assert_eq!((0..20).flat_map(|tenant| shard(tenant, 8)).collect::<BTreeSet<_>>().len(), 8);
}

#[test]
fn the_owner_wins_a_tie_in_a_rebalance() {
    let subject = Subject { previous: Some(2), trigger: Trigger::Rebalance, ..Subject::default() };
    let choice = |assigned| rules("").place(&subject, &[node(1, 5, &[]), node(2, assigned, &[])]).choice;
    assert_eq!([choice(5), choice(6)], [Choice::Node(2), Choice::Node(1)]);
}

#[test]
fn networks_match_only_their_own_ip_version() {
    let rules = rules("[[route]]\nclients = ['0.0.0.0/0', 'fd00::/8', '::1']\naction = 'forward'");
    for client in ["0.0.0.0", "255.255.255.255", "::ffff:1.2.3.4", "fdff::1", "::1"] {
        assert_eq!(route(&rules, client, "/a"), Decision::Forward(2), "{client}");
    }
    for client in ["::", "::2", "fe00::", "unknown"] {
        assert_eq!(route(&rules, client, "/a"), Decision::Redirect(2), "{client}");
    }
}

#[test]
fn only_the_request_fields_in_use_are_selected() {
    assert_eq!(rules(GPU).request_fields(), RequestFields::default());
    let client = RequestFields { client: true, ..RequestFields::default() };
    assert_eq!(rules("[[route]]\nclients = '::1'").request_fields(), client);
    assert!(rules("[[route]]\nprefix = '/a'").request_fields().path);
    assert!(rules("[[route]]\npattern = '/*/a'").request_fields().path);
}

#[test]
fn the_first_choice_that_a_permitted_node_matches_in_full_applies() {
    let rules = rules(&place_rule(
        "/",
        "exclude.spot = 'yes'\nprefer = [{ zone = 'a', disk = 'ssd' }, { zone = ['b', 'c'] }, {}]",
    ));
    let (a, ssd) = (("zone", "a"), ("disk", "ssd"));
    let nodes = [
        node(1, 0, &[a, ssd, ("spot", "yes")]),
        node(2, 1, &[]),
        node(3, 2, &[a]),
        node(4, 3, &[("zone", "c")]),
        node(5, 4, &[a, ssd]),
    ];
    for (count, expected, outcome) in [(5, 5, "choice 1"), (4, 4, "choice 2"), (3, 2, "none available")] {
        let verdict = place(&rules, "/a", &nodes[..count]);
        assert_eq!(verdict.choice, Choice::Node(expected));
        assert!(verdict.reason.contains(outcome), "{verdict:?}");
    }
}

const CANARY: (&str, &str) = ("track", "canary");

fn share(percent: &str) -> String {
    format!("share = {{ percent = {percent}, labels.track = 'canary' }}\n")
}

/// The numbers below 10,000 that go to the canary when they replace `{n}` in `name`.
fn on_canary(text: &str, name: &str) -> BTreeSet<u32> {
    let (rules, nodes) = (rules(text), [node(1, 0, &[]), node(2, 0, &[CANARY])]);
    let choice = |n: &u32| place(&rules, &name.replace("{n}", &n.to_string()), &nodes).choice;
    (0..10_000).filter(|n| choice(n) == Choice::Node(2)).collect()
}

#[test]
fn raising_a_share_only_adds_streams() {
    let percents = ["0", "0.25", "0.5", "5", "50.000", "100"];
    let shares = percents.map(|percent| on_canary(&place_rule("/", &share(percent)), "/s/{n}"));
    assert!(shares.is_sorted_by(BTreeSet::is_subset));
    // Exact, because a new version must select the same streams.
    assert_eq!(shares.map(|it| it.len()), [0, 29, 55, 501, 4936, 10_000]);
}

#[test]
fn a_share_takes_whole_groups_and_tenants() {
    for (path, keys, first, second) in [
        ("/r/", "together = true", "/r/{n}", "/r/{n}/chat"),
        ("/t/*/r/", "together = true", "/t/a/r/{n}/a", "/t/a/r/{n}/b"),
        ("/t/*/r/", "together = true\nnodes-per-tenant = 1", "/t/{n}/r/a", "/t/{n}/r/b"),
    ] {
        let text = place_rule(path, &(share("5") + keys));
        let selected = on_canary(&text, first);
        assert!(selected.len().abs_diff(500) < 100, "{text}");
        assert_eq!(selected, on_canary(&text, second), "{text}");
    }
}

#[test]
fn a_share_applies_after_constraints_and_before_preferences() {
    let nodes = [node(1, 0, &[CANARY]), node(2, 9, &[("zone", "a")])];
    let choice =
        |percent, keys, nodes| place(&rules(&place_rule("/", &(share(percent) + keys))), "/a", nodes).choice;
    assert_eq!(choice("100", "prefer.zone = 'a'", &nodes), Choice::Node(1));
    assert_eq!(choice("100", "require.zone = 'a'", &nodes), Choice::Node(2));
    assert_eq!(choice("0", "prefer.track = 'canary'", &nodes), Choice::Node(2));
    assert_eq!(choice("0", "", &nodes[..1]), Choice::Refuse);
}

#[test]
fn warns_about_choices_and_shares_without_nodes() {
    let nodes = [node(1, 0, &[CANARY, ("zone", "a")]), node(2, 0, &[("zone", "b")])];
    let choices = "prefer = [{ zone = 'a' }, { zone = 'b' }]\n";
    for (keys, expected) in [
        (share("5") + choices, None),
        (choices.replace("'b'", "'c'"), Some("prefers zone=c, which no available node has")),
        (format!("{choices}exclude.zone = 'b'"), Some("prefers zone=b: no node matches")),
        (share("5").replace("track", "trak"), Some("has a share for the label trak, which")),
        (share("0.5") + "require.zone = 'b'", Some(" 0.5% share for track=canary: no node matches")),
        (share("10") + "require.zone = 'a'", Some(" 10% share for track=canary: no other node")),
        (share("0") + "require.zone = 'b'", None),
        (share("100") + "require.zone = 'a'", None),
        (share("5") + choices + "require.zone = 'c'", Some("its streams get 503")),
    ] {
        let warnings = rules(&place_rule("/", &keys)).warnings(&nodes);
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{keys}{warnings:?}");
        assert!(expected.is_none_or(|it| warnings[0].contains(it)), "{keys}{warnings:?}");
    }
}

#[test]
fn a_route_matches_only_its_operations() {
    use Operation::{Append, Create, Delete, Inspect, Read, Tail};
    let all = [Create, Append, Read, Tail, Inspect, Delete];
    let earlier = "[[route]]\nprefix = '/other/'\n".repeat(254);
    let request = Request { path: "/a".into(), ..Request::default() };
    for listed in all {
        let name = format!("{listed:?}").to_lowercase();
        let rules =
            rules(&format!("{earlier}[[route]]\noperations = '{name}'\n[[route]]\naction = 'forward'"));
        for operation in all {
            let expected = if operation == listed { Decision::Redirect(2) } else { Decision::Forward(2) };
            assert_eq!(rules.route(1, operation, Ownership::Opened(2), &request), expected, "{name}");
        }
    }
}

#[test]
fn a_percentage_is_never_rounded_or_clamped() {
    for percent in ["101", "100.01", "-1", "-0.5", "0.001", "'5%'", "nan", "inf", "1.0e0", "1.5e10"] {
        let error = Rules::configure(&place_rule("/", &share(percent))).err().expect(percent);
        assert!(error.starts_with("line 3: `percent` must be a number from 0 to 100"), "{error}");
    }
}

#[test]
fn errors_name_the_line_and_the_cause() {
    let place = |rest: &str| format!("[[place]]\nprefix = '/a'\n{rest}");
    let route = |rest: &str| format!("[[route]]\n{rest}");
    for (text, expected) in [
        ("\n[[places]]".into(), "line 2: unknown key `places`, expected one of `place`, `route`"),
        ("\n[place]".into(), "line 2: `place` must be a list of rules: write [[place]]"),
        (place("requires = {}"), "line 3: unknown key `requires`"),
        (place("requires.kind = 'a'"), "line 3: unknown key `requires`"),
        (place("prefix = '/b'"), "line 3: duplicate key"),
        (place("[[place]]"), "line 3: missing key `prefix`"),
        (place("[[place]]\nprefix = '/%61'"), "line 4: an earlier rule has the same prefix"),
        (place("require = 'kind=gpu'"), "line 3: `require` must be a table"),
        (place("require = { gpu = true }"), "line 3: `gpu` must be a quoted string"),
        (place("require = { a.b = 'c' }"), "line 3: `a` must be a string, not a table; quote"),
        (place("prefer = { zone = [] }"), "line 3: `zone` must not be an empty list"),
        (place(&format!("prefer.zone = {:?}", ["a"; 33])), "line 3: `prefer` must have at most"),
        (place("prefer = []"), "line 3: `prefer` must not be an empty list"),
        (place("prefer = [{ a = 'b' },\n'c']"), "line 4: `prefer` must list tables"),
        (place("prefer = [{}, { a = 'b' }]"), "line 3: `prefer` must have {} only as its last"),
        (place(&"[[place.prefer]]\na = 'b'\n".repeat(9)), "line 3: `prefer` must have at most 8"),
        (place(&format!("{}prefer.a = {:?}", share("5"), ["a"; 32])), "line 3: `share` must have at most"),
        (place("share = 5"), "line 3: `share` must be a table, as in { percent = 5"),
        (place("share.percent = 5"), "line 3: `share` must have `percent` and `labels`"),
        (place("share = { percent = 5, labels = {} }"), "line 3: `labels` must have at least one"),
        (place("nodes-per-tenant = 0"), "line 3: `nodes-per-tenant` must be a number from 1"),
        (place("together = 'yes'"), "line 3: `together` must be true or false"),
        (place("pattern = '/*/a'"), "line 3: `pattern` must not be used with `prefix`"),
        ("[[place]]\npattern = '/{t}/a'".into(), "line 2: `pattern` must have a * segment"),
        (place_rule("*/a/", ""), "line 2: `pattern` must start with /"),
        (place_rule("/*/a/*", ""), "line 2: `pattern` must not end with *"),
        (place_rule("/**/a/", ""), "line 2: `pattern` must use * only for one whole segment"),
        (place_rule("/t-*/a/", ""), "line 2: `pattern` must use * only for one whole segment"),
        (place_rule("/*/*/*/*/*/*/*/*/a", ""), "line 2: `pattern` must have at most 8 segments"),
        (place_rule(&format!("/*/{}/", "a".repeat(64)), ""), "line 2: `pattern` must have at most"),
        (place_rule("/*/a", "").repeat(2), "line 5: an earlier rule has the same pattern"),
        ((0..33).map(|n| place_rule(&format!("/*/{n}"), "")).collect(), "line 98: more than 32 rules"),
        (place("when = {}"), "line 3: `when` must have at least one label"),
        (place("when = 'plan=pro'"), "line 3: `when` must be a table"),
        (place("") + &place("when.a = 'b'"), "line 4: an earlier rule has the same prefix and no `when`"),
        (place("when.a = 'b'\ntogether = true"), "line 4: `together` must not be used with `when`"),
        (place("when.a = 'b'\n").repeat(129), "line 387: more than 128 rules of one kind have a `when`"),
        (
            (0..9).map(|n| route(&format!("when.k{n} = 'b'\n"))).collect(),
            "line 18: the rules of one kind name",
        ),
        (place("when.a = ''"), "line 3: `when` must have values that a label can have"),
        (route(&format!("when.a = ['b', '{}']", "c".repeat(129))), "line 2: `when` must have values"),
        (place("same = []"), "line 3: `same` must not be an empty list"),
        (place("same = { region = 'eu' }"), "line 3: `same` must list the keys of labels"),
        (place("same = 'region=eu'"), "line 3: `same` must list the keys of labels"),
        (place("same = ['a', 'b', 'c', 'd', 'e']"), "line 3: `same` must have at most 4 labels"),
        (route("same = 'region'"), "line 2: unknown key `same`"),
        (route("prefix = 'a/'"), "line 2: `prefix` must start with /"),
        (route("prefix = '/a/*'"), "line 2: `prefix` must not contain *"),
        (route("prefix = '/a'\npattern = '/*/a'"), "line 3: `pattern` must not be used with `prefix`"),
        (route("pattern = '/*/a'\n").repeat(13), "line 26: more than 12 rules"),
        (route("prefix = '/a/../b'"), "line 2: `prefix` must not have . or .. segments"),
        (route("prefix = '/100%'"), "line 2: `prefix` must spell %"),
        (route(&format!("prefix = '/{}'", "a".repeat(128))), "line 2: `prefix` must be at most 128"),
        (route("clients = ['::1',\n'10/8']"), "line 3: invalid network \"10/8\": expected"),
        (route("clients = '10.0.0.1/8'"), "line 2: invalid network \"10.0.0.1/8\": host bits"),
        (route("clients = '10.0.0.0/33'"), "line 2: invalid network \"10.0.0.0/33\": the prefix"),
        (route("clients = '::ffff:1.2.3.4'"), "line 2: invalid network \"::ffff:1.2.3.4\": write"),
        (route(&format!("clients = {:?}", ["::1"; 1025])), "line 2: more than 1024 client networks"),
        (route("action = 'proxy'"), "line 2: `action` must be \"redirect\""),
        (route("address = 'http://a'"), "line 2: `address` must be a name"),
        (route("status = 403"), "line 2: `status` must be used with action = \"reject\""),
        (route("action = 'reject'\nstatus = 404"), "line 3: `status` must be the number 403"),
        (route("operations = []"), "line 2: `operations` must not be an empty list"),
        (route("operations = ['read',\n'write']"), "line 3: unknown operation \"write\", expected"),
        (route("operations = 'read'\n").repeat(2), "line 3: unreachable rule: earlier ones"),
        (route("").repeat(2), "line 2: unreachable rule"),
        (route("").repeat(257), "line 257: more than 256 [[route]] rules"),
    ] {
        let error = Rules::configure(&text).err().expect(&text);
        assert!(error.starts_with(expected), "{text}\n{error}");
    }
}

proptest! {
    #[test]
    fn without_rules_the_lowest_ratio_wins(counts in prop::collection::vec((1..4u32, 0..9u64), 1..6)) {
        let nodes: Vec<_> =
            counts.iter().zip(1..).map(|(&(slots, n), id)| Candidate { slots, ..node(id, n, &[]) }).collect();
        prop_assert_eq!(place(&rules(""), "/a", &nodes).choice, Choice::Node(least_ratio(&nodes).unwrap()));
    }

    #[test]
    fn the_longest_prefix_applies(
        prefixes in prop::collection::btree_set("/[ab/]{0,3}", 0..20).prop_map(Vec::from_iter).prop_shuffle(),
        name in "/[ab/]{0,5}",
    ) {
        let text: String = prefixes.iter().map(|prefix| format!("[[place]]\nprefix = '{prefix}'\n")).collect();
        let longest = prefixes.iter().filter(|prefix| name.starts_with(*prefix)).max();
        let expected = longest.map_or("no rule matches".into(), |prefix| format!("rule {prefix:?}"));
        prop_assert_eq!(place(&rules(&text), &name, &[]).reason, expected);
    }

    #[test]
    fn a_pattern_acts_as_the_prefix_that_it_matches(
        paths in prop::collection::btree_set("/((a|b|ab|[*]|)/){0,3}[ab]{0,2}", 0..32)
            .prop_map(Vec::from_iter).prop_shuffle(),
        name in "(/(a|b|ab|)){1,5}",
    ) {
        let expand = |path: &str| {
            let mut own = name.split('/');
            let segments = path.split('/').map(|segment| match own.next() {
                Some(own) if segment == "*" && !own.is_empty() => own,
                _ => segment,
            });
            Vec::from_iter(segments).join("/")
        };
        let rule = |path: &String| place_rule(path, "together = true");
        // `*` sorts before letters.
        let best = paths.iter().map(|it| (expand(it), it)).filter(|(prefix, _)| name.starts_with(prefix)).max();
        let all = rules(&paths.iter().map(rule).collect::<String>());
        let reason = best.as_ref().map_or("no rule matches".into(), |(_, path)| format!("rule {path:?}"));
        prop_assert_eq!(place(&all, &name, &[]).reason, reason);
        prop_assert_eq!(all.group(&name), best.and_then(|(prefix, _)| rules(&rule(&prefix)).group(&name)));
    }

    #[test]
    fn the_first_matching_route_applies(
        routes in prop::collection::vec((0..512u32, 0..10u32, "/[ab]{0,2}"), 0..40),
        client in 0..512u32,
        path in "/[ab]{0,3}",
    ) {
        let mut text = String::new();
        for (index, (address, bits, prefix)) in routes.iter().enumerate() {
            text += &format!("[[route]]\nprefix = '{prefix}'\naction = 'reject'\nreason = '{index}'\n");
            text += &format!("clients = '{}/{}'\n", Ipv4Addr::from(address >> bits << bits), 32 - bits);
        }
        let expected = routes
            .iter()
            .position(|(address, bits, prefix)| address >> bits == client >> bits && path.starts_with(prefix))
            .map_or(Decision::Redirect(2), |index| Decision::Reject(Status::Forbidden, index.to_string()));
        prop_assert_eq!(route(&rules(&text), &Ipv4Addr::from(client).to_string(), &path), expected);
    }
}

#[test]
fn choose_selects_the_last_step() {
    let nodes = [node(1, 0, &[]), node(2, 3, &[("kind", "gpu")]), node(3, 9, &[("kind", "gpu")])];
    for (keys, expected) in [
        ("", 2),
        ("choose = 'spread'", 2),
        ("choose = 'pack'", 3),
        ("choose = 'pack'\nmax-streams = 9", 2),
        ("choose = 'pack'\nmax-appends = 90", 2),
        ("choose = 'pack'\nmax-appends = 1_000_000_000\nfollow-writers = false", 3),
    ] {
        let verdict = place(&rules(&format!("{GPU}{keys}")), "/gpu/a", &nodes);
        assert_eq!(verdict.choice, Choice::Node(expected), "{keys}");
    }

    assert_eq!(rules(&format!("{GPU}choose = 'pack'")).inputs(), Inputs::NONE);
    assert_eq!(rules(&format!("{GPU}choose = 'writers'")).0, rules(&format!("{GPU}follow-writers = true")).0);
}

#[test]
fn a_wrong_strategy_names_its_line() {
    for (keys, expected) in [
        ("choose = 'packed'", "line 4: `choose` must be \"spread\", \"pack\" or \"writers\""),
        ("choose = 'pack'\nfollow-writers = true", "line 4: `choose` contradicts `follow-writers`"),
        ("max-streams = 5", "line 4: `max-streams` must be used with `choose = \"pack\"`"),
        ("choose = 'pack'\nmax-appends = 0", "line 5: `max-appends` must be a whole number from 1"),
    ] {
        let error = Rules::configure(&format!("{GPU}{keys}")).err().unwrap();
        assert!(error.starts_with(expected), "{keys}: {error}");
    }
}
