//! The built-in policy on this node's engines.

use super::*;
use crate::routing::{Operation, Ownership};
use crate::{Action, Decision, RouteOutcome, RouteRequest, builtin};
use headwater_node_env::Env;
use headwater_node_metadata::decision::{Settings, Verdict};
use headwater_node_metadata::testing::first_use;
use headwater_node_metadata::{Candidate, Placement, StreamId, Subject};

pub(super) fn check(component: &[u8], config: Option<&Config>, nodes: usize) -> Result<Report, CheckError> {
    let (report, _) = crate::check(component, config, nodes, None, &*Env::real().clock)?;
    Ok(report)
}

fn policies() -> Policies {
    Policies::new(Options::default()).expect("engines")
}

fn subject() -> Subject {
    Subject {
        id: StreamId(1),
        name: "/a".into(),
        content_type: "text/plain".into(),
        proposer: NodeId(1),
        proposer_labels: BTreeMap::new(),
        labels: Default::default(),
    }
}

fn candidate(id: u64, slots: u32, assigned: u64) -> Candidate {
    Candidate { id: NodeId(id), slots, assigned, labels: BTreeMap::new(), load: None }
}

#[test]
fn urgent_compilation_skips_the_queue() {
    let policies = Policies::new(Options::default()).expect("engines");
    let (digest, component) = builtin();
    let _another_compiles = policies.compiler.lock();
    policies.prepare_first(digest, Bytes::from_static(component)).expect("compiles");
    policies.prepare(digest, Bytes::from_static(component)).expect("is there");
}

#[test]
fn the_built_in_policy_places_and_routes() {
    let policies = policies();
    let (digest, component) = builtin();
    assert_eq!(policies.activate(digest, &Settings::default()), Err(NotReady::NotArrived(digest)));
    policies.arrive(digest, Bytes::from_static(component));
    assert!(!policies.is_ready(digest), "it is compiled when it is needed");
    assert_eq!(policies.activate(digest, &Settings::default()), Err(NotReady::NotCompiled(digest)));
    let native = policies
        .route(RouteRequest::new(NodeId(1), Operation::Append, Ownership::Opened(NodeId(2)), None), |_| true);
    assert_eq!(
        native,
        RouteOutcome {
            action: Action::Route(Decision::Redirect(NodeId(2))),
            policy: None,
            fallback: None,
            used_request: false
        }
    );

    policies.prepare(digest, Bytes::from_static(component)).expect("compiles");
    policies.prepare(digest, Bytes::from_static(component)).expect("a repeat is harmless");
    policies.activate(digest, &Settings::default()).expect("ready");
    assert_eq!(policies.ready(), [digest]);
    assert_eq!(
        first_use(&policies, digest, &subject(), &[candidate(1, 1, 1), candidate(2, 4, 3)]),
        Verdict::Node(NodeId(2), "".into())
    );
    let routed = policies
        .route(RouteRequest::new(NodeId(1), Operation::Append, Ownership::Opened(NodeId(2)), None), |_| true);
    assert_eq!(
        routed,
        RouteOutcome {
            action: Action::Route(Decision::Redirect(NodeId(2))),
            policy: Some(digest),
            fallback: None,
            used_request: false
        }
    );

    let counts = policies.counters();
    assert_eq!((counts.compiled, counts.placements, counts.routes, counts.fallbacks()), (1, 1, 1, 0));
}

#[test]
fn the_built_in_policy_passes_the_check() {
    let report = check(builtin().1, None, 3).expect("accepted");
    assert_eq!(report.description.name, "least-ratio");
    assert!(report.place_fuel > 0 && report.route_fuel > 0);
}

#[test]
fn placement_compiles_on_demand() {
    let policies = policies();
    policies.arrive(builtin().0, Bytes::from_static(builtin().1));
    assert_eq!(
        first_use(&policies, builtin().0, &subject(), &[candidate(3, 1, 0)]),
        Verdict::Node(NodeId(3), "".into())
    );
}

#[test]
fn the_same_engine_has_the_same_fingerprint() {
    assert_eq!(policies().engine(), policies().engine());
}

#[test]
fn digest_mismatch_prevents_running() {
    let policies = policies();
    let digest = Digest([7; 32]);
    let refused = policies.prepare(digest, Bytes::from_static(builtin().1));
    assert!(matches!(refused, Err(NotReady::Broken(d, _)) if d == digest), "{refused:?}");
    assert!(matches!(first_use(&policies, digest, &subject(), &[candidate(3, 1, 0)]), Verdict::Fault(_)));
    assert_eq!(policies.counters().placement_fallback(Cause::Broken), 1);
}

/// Cases: ATT-12a.
#[test]
fn placement_waits_for_a_late_policy() {
    let policies = Arc::new(policies());
    let digest = digest_of(b"late");
    let late = policies.clone();
    let arrival = std::thread::spawn(move || {
        while late.counters().waits == 0 {
            std::thread::yield_now();
        }
        late.arrive(digest, Bytes::from_static(b"late"));
    });
    // The bytes arrive but are not a component, which is a guest fault and not a host error.
    assert!(matches!(first_use(&*policies, digest, &subject(), &[candidate(3, 1, 0)]), Verdict::Fault(_)));
    assert_eq!(policies.counters().waits, 1);
    arrival.join().expect("arrival");
}

/// Cases: ATT-12a.
#[test]
fn missing_policy_stops_the_node() {
    let told = Arc::new(Mutex::new(Vec::new()));
    let tell = told.clone();
    let policies = Policies::new(Options {
        patience: Duration::from_millis(10),
        on_host_failure: Arc::new(move |failure| tell.lock().push(failure.policy)),
        ..Options::default()
    })
    .expect("engines");
    let digest = Digest([9; 32]);
    let placed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        first_use(&policies, digest, &subject(), &[candidate(3, 1, 0)])
    }));
    assert!(placed.is_err(), "stopping is better than diverging from other nodes");
    assert_eq!(*told.lock(), [digest]);
}

/// Cases: ATT-12b.
#[test]
fn placement_waits_for_a_free_instance() {
    let policies = policies();
    let digest = builtin().0;
    policies.prepare(digest, Bytes::from_static(builtin().1)).expect("compiles");
    let arrived = policies.find(digest).expect("there");
    let Some(Ok(compiled)) = arrived.compiled.get() else { panic!("compiled") };
    let placement = &compiled.placement;
    // Exhaust the instance pool.
    let mut held = Vec::new();
    loop {
        let mut store = placement.store("place", Limits::STANDARD.memory, 1 << 30);
        match placement.instantiate(&mut store) {
            Ok(_) => held.push(store),
            Err(_) => break,
        }
    }
    assert!(!held.is_empty());
    std::thread::scope(|scope| {
        let placed = scope.spawn(|| first_use(&policies, digest, &subject(), &[candidate(3, 1, 0)]));
        while policies.counters().waits == 0 {
            std::thread::yield_now();
        }
        held.clear();
        assert_eq!(
            placed.join().expect("no panic"),
            Verdict::Node(NodeId(3), "".into()),
            "the policy decided"
        );
    });
    assert_eq!(policies.counters().fallbacks(), 0);
}

#[test]
fn any_policy_can_be_removed() {
    let policies = policies();
    for component in [b"not a component", builtin().1] {
        let digest = digest_of(component);
        policies.arrive(digest, Bytes::from_static(component));
        policies.remove(digest);
        assert_eq!(policies.activate(digest, &Settings::default()), Err(NotReady::NotArrived(digest)));
    }
}

#[test]
fn queued_compilation_does_not_undo_removal() {
    let policies = policies();
    let digest = digest_of(&highest_id());
    let another_compiles = policies.compiler.lock();
    std::thread::scope(|scope| {
        let prepared = scope.spawn(|| policies.prepare(digest, highest_id()));
        while policies.find(digest).is_none() {
            std::thread::yield_now();
        }
        policies.remove(digest);
        drop(another_compiles);
        assert_eq!(prepared.join().expect("no panic"), Err(NotReady::NotArrived(digest)));
    });
    assert!(policies.find(digest).is_none());
}

fn highest_id() -> Bytes {
    Bytes::from_static(include_bytes!("../../../guest/prebuilt/highest-id.wasm"))
}

/// Cases: WSM-05.
#[test]
fn swap_under_load_succeeds_and_frees_code() {
    let policies = policies();
    let first = builtin().0;
    let second = digest_of(&highest_id());
    policies.prepare(first, Bytes::from_static(builtin().1)).expect("compiles");
    policies.prepare(second, highest_id()).expect("compiles");
    policies.activate(first, &Settings::default()).expect("ready");
    let stop = std::sync::atomic::AtomicBool::new(false);
    let seen = [const { std::sync::atomic::AtomicU64::new(0) }; 2];
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while !stop.load(Relaxed) {
                    let routed = policies.route(
                        RouteRequest::new(NodeId(1), Operation::Read, Ownership::Opened(NodeId(2)), None),
                        |_| true,
                    );
                    assert_eq!(
                        (routed.action.decision(), routed.fallback),
                        (Decision::Redirect(NodeId(2)), None)
                    );
                    let policy = routed.policy.expect("every decision names its policy");
                    seen[usize::from(policy == second)].fetch_add(1, Relaxed);
                }
            });
        }
        let both_decided = || seen.iter().all(|times| times.load(Relaxed) > 100);
        for round in (0..).take_while(|round| *round < 200 || !both_decided()) {
            policies
                .activate(if round % 2 == 0 { second } else { first }, &Settings::default())
                .expect("ready");
            // Placement selects the policy by digest, regardless of which one routes.
            let candidates = [candidate(1, 1, 0), candidate(2, 1, 0)];
            assert_eq!(
                first_use(&policies, first, &subject(), &candidates),
                Verdict::Node(NodeId(1), "".into())
            );
            assert_eq!(
                first_use(&policies, second, &subject(), &candidates),
                Verdict::Node(NodeId(2), "the highest id".into())
            );
        }
        stop.store(true, Relaxed);
    });
    assert_eq!(policies.counters().fallbacks(), 0);

    let code = Arc::downgrade(&policies.find(second).expect("there"));
    policies.activate(first, &Settings::default()).expect("ready");
    policies.remove(second);
    assert!(code.upgrade().is_none(), "nothing holds the code of a removed policy");
}

#[test]
fn limits_affect_the_fingerprint() {
    let engine = engine::placement(Limits::STANDARD).expect("engine");
    let standard = engine::fingerprint(&engine, Limits::STANDARD);
    let more = Limits { place_fuel: Limits::STANDARD.place_fuel + 1, ..Limits::STANDARD };
    assert_ne!(standard, engine::fingerprint(&engine, more), "fuel determines whether a call succeeds");
    assert_ne!(standard, engine::fingerprint(&engine, Limits::STRICT), "so does the stack");
}

#[test]
fn restart_uses_the_compilation_cache() {
    let world = headwater_node_env::sim::World::new(1);
    let started = || {
        let code =
            CompilationCache::open(&world.env("a"), std::path::Path::new("/data/policies")).expect("opens");
        Policies::new(Options { code: Some(code), ..Options::default() }).expect("engines")
    };
    let (digest, component) = builtin();
    let counted = |policies: &Policies| {
        let counts = policies.counters();
        (counts.compiled, counts.code_found)
    };
    let first = started();
    first.prepare(digest, Bytes::from_static(component)).expect("compiles");
    assert_eq!(counted(&first), (1, 0));
    let second = started();
    second.arrive(digest, Bytes::from_static(component));
    assert_eq!(
        first_use(&second, digest, &subject(), &[candidate(3, 1, 0)]),
        Verdict::Node(NodeId(3), "".into())
    );
    assert_eq!(counted(&second), (0, 1), "placement needs no compiler either");
    second.activate(digest, &Settings::default()).expect("ready");
    let routed = second
        .route(RouteRequest::new(NodeId(1), Operation::Append, Ownership::Opened(NodeId(2)), None), |_| true);
    assert_eq!((routed.action.decision(), routed.fallback), (Decision::Redirect(NodeId(2)), None));
}

#[test]
fn checked_code_is_not_recompiled() {
    let world = headwater_node_env::sim::World::new(1);
    let code =
        CompilationCache::open(&world.env("a"), std::path::Path::new("/data/policies")).expect("opens");
    let policies = Policies::new(Options { code: Some(code), ..Options::default() }).expect("engines");
    let (digest, component) = builtin();
    policies.check(component, None, 3, &|| true).expect("accepted");
    policies.prepare(digest, Bytes::from_static(component)).expect("ready");
    assert_eq!((policies.counters().compiled, policies.counters().code_found), (0, 1));
}

#[test]
fn validation_stops_at_its_deadline() {
    let policies = policies();
    let left = std::cell::Cell::new(3);
    let time = || {
        left.set(left.get() - 1);
        left.get() > 0
    };
    let refused = policies.check(builtin().1, None, 3, &time);
    assert!(matches!(refused, Err(CheckError::TooCostly(_))), "{refused:?}");
    assert!(policies.check(builtin().1, None, 3, &|| true).is_ok());
}
