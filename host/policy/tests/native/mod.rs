//! Compares the decisions of a component with those of its native build, on random inputs.

use bytes::Bytes;
use headwater_node_metadata::decision::{Config, Context, Settings, Trigger};
use headwater_node_metadata::{Candidate, Load, NodeId, Reported, StreamId, Subject};
use headwater_node_policy::{
    Decision, Operation, Options, Ownership, Policies, RouteRequest, Trial, digest_of,
};
use headwater_policy_sdk::v3::{self as sdk, Policy};
use highest_id::HighestId;
use least_loaded::LeastLoaded;
use least_ratio::LeastRatio;
use rendezvous::Rendezvous;
use reserved::Reserved;
use std::collections::BTreeMap;
use std::io::Write;
use tenant_shuffle::TenantShuffle;
use zone_affinity::ZoneAffinity;

/// How many random inputs each comparison uses.
pub fn inputs() -> u64 {
    if std::env::var_os("HEADWATER_TEST_LONG").is_some() { 10_000 } else { 500 }
}

/// Bypasses output capture, so that every run shows which checks were made.
pub fn say(what: &str) {
    let _ = writeln!(std::io::stderr(), "prebuilt policies: {what}");
}

/// A deterministic pseudo-random sequence (splitmix64).
pub struct Numbers(pub u64);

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

pub fn case(numbers: &mut Numbers) -> (Subject, Vec<Candidate>) {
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
        labels: Default::default(),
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

pub fn route_case(
    numbers: &mut Numbers,
) -> (NodeId, (Operation, sdk::Operation), (Ownership, sdk::Ownership)) {
    let operation = match numbers.below(6) {
        0 => (Operation::Create, sdk::Operation::Create),
        1 => (Operation::Append, sdk::Operation::Append),
        2 => (Operation::Read, sdk::Operation::Read),
        3 => (Operation::Tail, sdk::Operation::Tail),
        4 => (Operation::Inspect, sdk::Operation::Inspect),
        _ => (Operation::Delete, sdk::Operation::Delete),
    };
    let a = numbers.count();
    let b = numbers.count();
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
pub fn decide_alike<P: Policy>(component: &[u8], config: &str) {
    place_alike::<P>(component, config);
    route_alike::<P>(component, config);
}

fn route_alike<P: Policy>(component: &[u8], config: &str) {
    let native = P::configure(config).expect("a valid configuration");
    let policies = Policies::new(Options::default()).expect("engines");
    let digest = digest_of(component);
    policies.prepare(digest, Bytes::copy_from_slice(component)).expect("compiles");
    policies
        .activate(digest, &Settings { config: Config::new(config), ..Settings::default() })
        .expect("ready");
    let mut numbers = Numbers(1);
    for _ in 0..inputs() {
        let (here, operation, ownership) = route_case(&mut numbers);
        let native = match native.route(here.0, operation.1, ownership.1, &sdk::Request::default()) {
            sdk::Decision::ServeHere => Decision::Here,
            sdk::Decision::Redirect(node) => Decision::Redirect(NodeId(node)),
            sdk::Decision::Forward(node) => Decision::Forward(NodeId(node)),
            other => panic!("{other:?} needs a request"),
        };
        let routed = policies.route(RouteRequest::new(here, operation.0, ownership.0, None), |_| true);
        assert_eq!(
            (routed.action.decision(), routed.fallback),
            (native, None),
            "{here} {operation:?} {ownership:?}"
        );
    }
    let counts = policies.counters();
    assert_eq!(counts.routes, inputs());
    assert_eq!(counts.routing_instances, 1, "one thread needs one warm instance");
}

const RULES: &str = "place = [
    { prefix = '/billing/', require = { zone = ['a', 'b'] }, prefer = { rack = '1' } },
    { prefix = '/billing/eu/', nodes-per-tenant = 2 },
    { prefix = '//', exclude = { rack = '2' }, choose = 'pack', max-appends = 100 },
]";

/// A component and its native build give the same choices and reasons.
fn place_alike<P: Policy>(component: &[u8], config: &str) {
    let trial = Trial::load(component, &Config::new(config)).expect("loads");
    let native = P::configure(config).expect("a valid configuration");
    let triggers = [
        (Trigger::FirstUse, sdk::Trigger::FirstUse),
        (Trigger::Failover, sdk::Trigger::Failover),
        (Trigger::Revival, sdk::Trigger::Revival),
        (Trigger::Drain, sdk::Trigger::Drain),
        (Trigger::Shutdown, sdk::Trigger::Shutdown),
        (Trigger::Rebalance, sdk::Trigger::Rebalance),
        (Trigger::Check, sdk::Trigger::Check),
    ];

    let mut numbers = Numbers(3);
    for (trigger, sdk_trigger) in triggers.into_iter().cycle().take(inputs() as usize) {
        let (subject, candidates) = case(&mut numbers);
        if candidates.is_empty() {
            continue;
        }

        let previous = numbers.count().checked_sub(1);
        let decided = trial
            .decide(&subject, &candidates, previous.map(NodeId), trigger, &Context::default())
            .expect("runs");
        let choice = match (decided.fallback, decided.node) {
            (Some(_), _) => sdk::Choice::NoPreference,
            (None, Some(node)) => sdk::Choice::Node(node.0),
            (None, None) => sdk::Choice::Refuse,
        };

        let subject = sdk::Subject {
            id: subject.id.0,
            name: subject.name.to_string(),
            content_type: subject.content_type.to_string(),
            proposer: subject.proposer.0,
            proposer_labels: sdk_labels(&subject.proposer_labels),
            previous,
            trigger: sdk_trigger,
        };
        let verdict = sdk::Verdict { choice, reason: decided.reason.to_string() };
        assert_eq!(
            verdict,
            native.place_with(&subject, &sdk_candidates(&candidates), &sdk::Context::default()),
            "{subject:?} {candidates:?}"
        );
    }
}

/// Compares a component with its native build. Add every new policy in the workspace here.
pub fn decides_as_native(name: &str, component: &[u8]) {
    match name {
        "least-ratio" => decide_alike::<LeastRatio>(component, ""),
        "least-loaded" => decide_alike::<LeastLoaded>(component, ""),
        "highest-id" => decide_alike::<HighestId>(component, ""),
        "rendezvous" => decide_alike::<Rendezvous>(component, ""),
        "reserved" => decide_alike::<Reserved>(component, ""),
        "probe" => {
            decide_alike::<probe::Probe>(component, "refuse /billing/eu\nalternate /billing\nabstain //")
        }
        "locality" => decide_alike::<locality::Locality>(component, "max-imbalance = 20"),
        "pack" => decide_alike::<pack::Pack>(component, "max-appends = 100\nmax-streams = 20"),
        "rules" => decide_alike::<rules::Rules>(component, RULES),
        "tenant-shuffle" => decide_alike::<TenantShuffle>(component, ""),
        "zone-affinity" => decide_alike::<ZoneAffinity>(component, ""),
        other => panic!("the policy {other} is not compared with its native side"),
    }
}
