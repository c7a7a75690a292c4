//! Checks that the prebuilt components match their sources and decide like their native builds.
//!
//! Needs neither the Wasm target nor a network. If the target is installed, the components are also rebuilt.
//! The output reports which checks ran.

// Reads files from the repository, so the ban on direct I/O does not apply.
#![allow(clippy::disallowed_methods)]

use bytes::Bytes;
use headwater_guest_build::{Manifest, Toolchain, Workspace, build, differences, sha256, wrap};
use headwater_metadata::decision::{Config, Trigger};
use headwater_metadata::{Candidate, Choice, Load, NodeId, Placement, Reported, StreamId, Subject};
use headwater_policy::{
    Decision, Operation, Options, Ownership, Policies, Trial, builtin, check, digest_of, native_route,
    shipped,
};
use headwater_policy_sdk as sdk;
use headwater_policy_sdk::{Policy, v3};
use highest_id::HighestId;
use least_loaded::LeastLoaded;
use least_ratio::LeastRatio;
use rendezvous::Rendezvous;
use reserved::Reserved;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use tenant_shuffle::TenantShuffle;
use zone_affinity::ZoneAffinity;

/// How many random inputs each comparison uses.
fn inputs() -> u64 {
    if std::env::var_os("HEADWATER_TEST_LONG").is_some() { 10_000 } else { 500 }
}

/// Bypasses output capture, so that every run shows which checks were made.
fn say(what: &str) {
    let _ = writeln!(std::io::stderr(), "prebuilt policies: {what}");
}

/// A deterministic pseudo-random sequence (splitmix64).
struct Numbers(u64);

impl Numbers {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    /// Mostly small numbers, so that ratios tie, and occasionally an arbitrary one.
    fn count(&mut self) -> u64 {
        let small = self.below(12);
        if self.below(8) == 0 { self.next() } else { small }
    }
}

fn case(numbers: &mut Numbers) -> (Subject, Vec<Candidate>) {
    let mut ids: Vec<u64> = (0..numbers.below(9)).map(|_| numbers.count()).collect();
    ids.sort_unstable();
    ids.dedup();
    let candidates = ids.into_iter().map(|id| Candidate {
        id: NodeId(id),
        slots: 1 + (numbers.count() as u32 % u32::MAX),
        assigned: numbers.count(),
        labels: labels(numbers),
        load: load(numbers),
    });
    let candidates = candidates.collect();
    let top = [format!("{:x}", numbers.next()), "billing".to_owned(), "billing/eu".to_owned(), String::new()];
    let top = &top[numbers.below(4) as usize];
    let subject = Subject {
        id: StreamId(numbers.next()),
        name: format!("/{top}/ü/{}", "n".repeat(numbers.below(40) as usize)).into(),
        content_type: "text/plain".into(),
        proposer: NodeId(numbers.count()),
        proposer_labels: labels(numbers),
    };
    (subject, candidates)
}

/// Small and arbitrary values. Occasionally a node has no report.
fn load(numbers: &mut Numbers) -> Option<Reported> {
    let mut number = || numbers.count();
    let load = Load { appends: number(), bytes: number(), open: number(), memory: number() };
    let placed_since = number();
    (numbers.below(6) > 0).then_some(Reported { load, placed_since })
}

/// Labels that the shipped policies read, and others. Each may be missing.
fn labels(numbers: &mut Numbers) -> BTreeMap<String, String> {
    const VALUES: [(&str, [&str; 4]); 4] = [
        ("rack", ["1", "2", "3", ""]),
        ("reserved", ["/billing", "/billing/eu, /audit", "", "other"]),
        ("zone", ["a", "b", "c", ""]),
        ("zone-fallback", ["b", "c,a", " d , a", ","]),
    ];
    let mut labels = BTreeMap::new();
    for (key, values) in VALUES {
        if numbers.below(2) == 0 {
            labels.insert(key.to_owned(), values[numbers.below(4) as usize].to_owned());
        }
    }
    labels
}

fn sdk_labels(labels: &BTreeMap<String, String>) -> Vec<sdk::Label> {
    labels.iter().map(|(key, value)| sdk::Label { key: key.clone(), value: value.clone() }).collect()
}

fn sdk_candidates(candidates: &[Candidate]) -> Vec<sdk::Candidate> {
    candidates
        .iter()
        .map(|c| sdk::Candidate {
            id: c.id.0,
            slots: c.slots,
            assigned: c.assigned,
            labels: sdk_labels(&c.labels),
            load: c.load.map(|it| sdk::Load {
                appends: it.load.appends,
                bytes: it.load.bytes,
                open: it.load.open,
                memory: it.load.memory,
                placed_since: it.placed_since,
            }),
        })
        .collect()
}

fn native_place<P: Policy>(subject: &Subject, candidates: &[Candidate]) -> Choice {
    let subject = sdk::Subject {
        id: subject.id.0,
        name: subject.name.to_string(),
        content_type: subject.content_type.to_string(),
        proposer: subject.proposer.0,
        proposer_labels: sdk_labels(&subject.proposer_labels),
    };
    P::place(&subject, &sdk_candidates(candidates)).map_or(Choice::None, |node| Choice::Node(NodeId(node)))
}

fn route_case(numbers: &mut Numbers) -> (NodeId, (Operation, sdk::Operation), (Ownership, sdk::Ownership)) {
    let operation = match numbers.below(6) {
        0 => (Operation::Create, sdk::Operation::Create),
        1 => (Operation::Append, sdk::Operation::Append),
        2 => (Operation::Read, sdk::Operation::Read),
        3 => (Operation::Tail, sdk::Operation::Tail),
        4 => (Operation::Inspect, sdk::Operation::Inspect),
        _ => (Operation::Delete, sdk::Operation::Delete),
    };
    let (a, b) = (numbers.count(), numbers.count());
    let ownership = match numbers.below(6) {
        0 => (Ownership::Unregistered, sdk::Ownership::Unregistered),
        1 => (Ownership::Unplaced, sdk::Ownership::Unplaced),
        2 => (Ownership::Placed(NodeId(a)), sdk::Ownership::Placed(a)),
        3 => (Ownership::Opened(NodeId(a)), sdk::Ownership::Opened(a)),
        4 => (Ownership::Closed(NodeId(a)), sdk::Ownership::Closed(a)),
        _ => (
            Ownership::Transferring { source: NodeId(a), target: NodeId(b) },
            sdk::Ownership::Transferring { source: a, target: b },
        ),
    };
    (NodeId(numbers.count()), operation, ownership)
}

/// Checks that the component and the native policy agree on many random inputs.
fn decide_alike<P: Policy>(component: &[u8]) {
    let policies = Policies::new(Options::default()).expect("engines");
    let digest = digest_of(component);
    policies.prepare(digest, Bytes::copy_from_slice(component)).expect("compiles");
    policies.set_active(digest).expect("ready");
    let mut numbers = Numbers(1);
    for _ in 0..inputs() {
        let (subject, candidates) = case(&mut numbers);
        let native = native_place::<P>(&subject, &candidates);
        assert_eq!(policies.place(digest, &subject, &candidates), native, "{subject:?} {candidates:?}");

        let (here, operation, ownership) = route_case(&mut numbers);
        let native = match P::route(here.0, operation.1, ownership.1) {
            sdk::Decision::ServeHere => Decision::Here,
            sdk::Decision::Redirect(node) => Decision::Redirect(NodeId(node)),
            sdk::Decision::Forward(node) => Decision::Forward(NodeId(node)),
        };
        let routed = policies.route(here, operation.0, ownership.0, |_| true);
        assert_eq!((routed.decision, routed.fallback), (native, None), "{here} {operation:?} {ownership:?}");
    }
    let counts = policies.counters();
    assert_eq!((counts.placements, counts.routes), (inputs(), inputs()));
    assert_eq!(counts.routing_instances, 1, "one thread needs one warm instance");
}

const RULES: &str = "place = [
    { prefix = '/billing/', require = { zone = ['a', 'b'] }, prefer = { rack = '1' } },
    { prefix = '/billing/eu/', nodes-per-tenant = 2 },
]";

/// A 0.3.0 component and its native build give the same choices and reasons.
fn place_alike<P: v3::Policy>(component: &[u8], config: &str) {
    let trial = Trial::load_configured(component, &Config::new(config)).expect("loads");
    let native = P::configure(config).expect("a valid configuration");
    let triggers = [
        (Trigger::FirstUse, v3::Trigger::FirstUse),
        (Trigger::Failover, v3::Trigger::Failover),
        (Trigger::Revival, v3::Trigger::Revival),
        (Trigger::Drain, v3::Trigger::Drain),
        (Trigger::Shutdown, v3::Trigger::Shutdown),
        (Trigger::Rebalance, v3::Trigger::Rebalance),
        (Trigger::Check, v3::Trigger::Check),
    ];
    let mut numbers = Numbers(3);
    for (trigger, sdk_trigger) in triggers.into_iter().cycle().take(inputs() as usize) {
        let (subject, candidates) = case(&mut numbers);
        if candidates.is_empty() {
            continue;
        }
        let previous = numbers.count().checked_sub(1);
        let decided = trial.decide(&subject, &candidates, previous.map(NodeId), trigger).expect("runs");
        let choice = match (decided.fallback, decided.node) {
            (Some(_), _) => v3::Choice::NoPreference,
            (None, Some(node)) => v3::Choice::Node(node.0),
            (None, None) => v3::Choice::Refuse,
        };
        let subject = v3::Subject {
            name: subject.name.to_string(),
            previous,
            trigger: sdk_trigger,
            ..Default::default()
        };
        let verdict = v3::Verdict { choice, reason: decided.reason.to_string() };
        assert_eq!(
            verdict,
            native.place_with(&subject, &sdk_candidates(&candidates), &v3::Context::default()),
            "{subject:?} {candidates:?}"
        );
    }
}

/// The expected decision on node 1 for every ownership state, local and remote, with and without a pending
/// transfer.
fn routes_from_node_one() -> Vec<(Ownership, Decision)> {
    use Ownership::*;
    let (here, there, third) = (NodeId(1), NodeId(2), NodeId(3));
    let moving = |source, target| Transferring { source, target };
    vec![
        (Unregistered, Decision::Here),
        (moving(there, here), Decision::Here),
        (moving(here, there), Decision::Redirect(there)),
        (moving(there, third), Decision::Redirect(third)),
        (Opened(here), Decision::Here),
        (Opened(there), Decision::Redirect(there)),
        (Placed(here), Decision::Here),
        (Placed(there), Decision::Redirect(there)),
        (Unplaced, Decision::Here),
        (Closed(here), Decision::Here),
        (Closed(there), Decision::Here),
    ]
}

#[test]
fn native_and_component_routes_match_the_table() {
    let policies = Policies::new(Options::default()).expect("engines");
    let (digest, component) = builtin();
    policies.prepare(digest, Bytes::from_static(component)).expect("compiles");
    policies.set_active(digest).expect("ready");
    let operations = [
        Operation::Create,
        Operation::Append,
        Operation::Read,
        Operation::Tail,
        Operation::Inspect,
        Operation::Delete,
    ];
    for (ownership, expected) in routes_from_node_one() {
        assert_eq!(native_route(NodeId(1), ownership), expected, "natively: {ownership:?}");
        for operation in operations {
            let routed = policies.route(NodeId(1), operation, ownership, |_| true);
            assert_eq!((routed.decision, routed.fallback), (expected, None), "{operation:?} {ownership:?}");
        }
    }
}

/// Compares a component with its native build. Add every new policy in the workspace here.
fn decides_as_native(name: &str, component: &[u8]) {
    match name {
        "least-ratio" => decide_alike::<LeastRatio>(component),
        "least-loaded" => decide_alike::<LeastLoaded>(component),
        "highest-id" => decide_alike::<HighestId>(component),
        "rendezvous" => decide_alike::<Rendezvous>(component),
        "reserved" => decide_alike::<Reserved>(component),
        "probe" => {
            place_alike::<probe::Probe>(component, "refuse /billing/eu\nalternate /billing\nabstain //")
        }
        "locality" => place_alike::<locality::Locality>(component, "max-imbalance = 20"),
        "rules" => place_alike::<rules::Rules>(component, RULES),
        "tenant-shuffle" => decide_alike::<TenantShuffle>(component),
        "zone-affinity" => decide_alike::<ZoneAffinity>(component),
        other => panic!("the policy {other} is not compared with its native side"),
    }
}

#[test]
fn manifest_matches_the_sources() {
    let found = differences(&Workspace::default()).expect("readable");
    assert!(found.is_empty(), "run `cargo build-policies`:\n{}", found.join("\n"));
    say("all hashes match the sources");
}

#[test]
fn the_built_in_policy_is_the_prebuilt_one() {
    let manifest = Manifest::read(&Workspace::default()).expect("manifest");
    assert_eq!(builtin().0.to_string(), manifest.policies["least-ratio"].component);
    assert_eq!(builtin().0, digest_of(builtin().1));
}

#[test]
fn components_match_their_native_builds() {
    let workspace = Workspace::default();
    for name in workspace.policies().expect("policies") {
        let component = std::fs::read(workspace.component(&name)).expect("prebuilt");
        let report = check(&component, 10).expect("accepted");
        assert_eq!(report.description.name, name);
        let (version, interfaces) = match name.as_str() {
            "locality" | "probe" | "rules" => ("0.3.0", "about configuration diagnostics placement routing"),
            _ => ("0.2.0", "about placement routing"),
        };
        let ours = interfaces.split(' ').map(|it| format!("headwater:policy/{it}@{version}"));
        let ours = ours.chain((version == "0.3.0").then(|| "headwater:context/inputs@0.1.0".to_owned()));
        assert_eq!(BTreeSet::from_iter(report.exports), BTreeSet::from_iter(ours), "{name}");
        decides_as_native(&name, &component);
    }
}

/// The default rule in C. If clang is installed, it is also rebuilt with the command from the docs.
#[test]
fn c_policy_matches_the_native_rule() {
    let workspace = Workspace::default();
    let component = std::fs::read(workspace.component("least-ratio-c")).expect("prebuilt");
    assert_eq!(check(&component, 100).expect("accepted").description.name, "least-ratio-c");
    decide_alike::<LeastRatio>(&component);

    let page = std::fs::read_to_string(workspace.root().join("docs/policies.md")).expect("readable");
    let command = page.lines().find(|line| line.starts_with("clang ")).expect("the docs contain the command");
    let (command, made) = command.rsplit_once(" -o ").expect("it names its output");
    assert_eq!(made, "least-ratio.wasm");
    let module = std::env::temp_dir().join(format!("headwater-least-ratio-{}.wasm", std::process::id()));
    let command = format!("command -v clang wasm-ld > /dev/null || exit 99; {command} -o \"$0\"");
    let folder = workspace.root().join("guest/other");
    let built =
        std::process::Command::new("sh").args(["-c", &command]).arg(&module).current_dir(folder).status();
    match built.expect("a shell").code() {
        Some(0) => {
            let component = wrap(&std::fs::read(&module).expect("built")).expect("a policy");
            std::fs::remove_file(&module).expect("removed");
            decide_alike::<LeastRatio>(&component);
            say("the policy in C was built again, equal decisions");
        }
        Some(99) => say("the policy in C is not built again, clang and lld are not installed"),
        other => panic!("clang ended with {other:?}"),
    }
}

#[test]
fn built_in_policy_matches_the_fallback() {
    let policies = Policies::new(Options::default()).expect("engines");
    let mut numbers = Numbers(2);
    for _ in 0..inputs() {
        let (subject, candidates) = case(&mut numbers);
        let fallback =
            headwater_metadata::least_ratio::choose(&candidates).map_or(Choice::None, Choice::Node);
        assert_eq!(policies.place(builtin().0, &subject, &candidates), fallback, "{candidates:?}");
        let (here, operation, ownership) = route_case(&mut numbers);
        let routed = policies.route(here, operation.0, ownership.0, |_| true);
        assert_eq!(routed.decision, headwater_policy::native_route(here, ownership.0), "not active: native");
    }
}

#[test]
fn rebuild_reproduces_the_components() {
    let workspace = Workspace::default();
    let toolchain = Toolchain::detect().expect("rustc");
    assert!(
        toolchain.has_target(),
        "cannot rebuild the policies: run `rustup target add wasm32-unknown-unknown`"
    );
    let manifest = Manifest::read(&workspace).expect("manifest");
    let same = manifest.is_by(&toolchain);
    for (name, recorded) in &manifest.policies {
        let component = build(&workspace, &toolchain, name).expect("builds");
        if same {
            assert_eq!(
                sha256(&component),
                recorded.component,
                "{name}: another component from the same sources"
            );
        } else {
            decides_as_native(name, &component);
        }
    }
    match same {
        true => say("rebuilt with the same rustc, equal bytes"),
        false => say(&format!("rebuilt with {}, equal decisions", toolchain.version)),
    }
}

#[test]
fn every_policy_except_the_probe_is_embedded() {
    let mut names = Workspace::default().policies().expect("policies");
    names.retain(|name| name != "probe");
    assert_eq!(Vec::from_iter(shipped::names()), names);
}

/// Clusters and scripts refer to these components by digest.
#[test]
fn released_components_keep_their_digests() {
    for (name, digest) in [
        ("highest-id", "7e975f0601dffb7e"),
        ("least-loaded", "fbc546f57a96f038"),
        ("least-ratio", "4b13cf6071141102"),
        ("rendezvous", "a9178b0a3fad2b42"),
        ("reserved", "db61ca07d3b02069"),
        ("tenant-shuffle", "a658db3f9e76d13b"),
        ("zone-affinity", "2f1507aff3aa2969"),
    ] {
        assert!(sha256(shipped::get(name).expect(name)).starts_with(digest), "{name}");
    }
}

#[test]
fn the_sdk_and_the_host_weigh_traffic_equally() {
    for [appends, bytes, readers] in [[1.0, 0.0, 0.0], [0.0, 1.0, 0.0], [0.0, 0.0, 1.0]] {
        let host = headwater_metadata::decision::Rates { appends, bytes, readers };
        assert_eq!(v3::Rates { appends, bytes, readers }.cost(), host.cost());
    }
}
