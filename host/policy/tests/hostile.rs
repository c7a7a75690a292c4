//! Runs faulty policies. The host must keep running, the native rule must decide, the cause must be counted,
//! and other policies and instances must be unaffected.

use bytes::Bytes;
use headwater_guest_build::hostile::{Deed, Entry, When, component, hostile, module, world};
use headwater_node_env::{BoxFuture, Clock, Env};
use headwater_node_metadata::decision::{Config, Context, Settings, Trigger, Verdict};
use headwater_node_metadata::testing::first_use;
use headwater_node_metadata::{Candidate, Digest, NodeId, PlacementObserver, StreamId, Subject};
use headwater_node_policy::{
    Action, Cause, CheckError, Decision, MAX_COMPONENT_BYTES, Operation, Options, Ownership, Planner,
    Policies, Report, RouteOutcome, RouteRequest, Trial, all_is_metered, builtin, digest_of,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const DEEDS: [(Deed, Cause); 8] = [
    (Deed::Panic, Cause::Trap),
    (Deed::Divide, Cause::Trap),
    (Deed::OutOfBounds, Cause::Trap),
    (Deed::Loop, Cause::Fuel),
    (Deed::Recurse, Cause::Trap),
    (Deed::Memory, Cause::Trap),
    (Deed::BadResult, Cause::Trap),
    (Deed::BadPointer, Cause::Trap),
];

fn check(component: &[u8], config: Option<&Config>, nodes: usize) -> Result<Report, CheckError> {
    let (report, _) = headwater_node_policy::check(component, config, nodes, None, &*Env::real().clock)?;
    Ok(report)
}

/// A routing call runs out of fuel before it can allocate all memory.
fn routing_cause(deed: Deed, cause: Cause) -> Cause {
    if deed == Deed::Memory { Cause::Fuel } else { cause }
}

fn subject(name: &str) -> Subject {
    Subject {
        id: StreamId(1),
        name: name.into(),
        content_type: "text/plain".into(),
        proposer: NodeId(1),
        proposer_labels: BTreeMap::new(),
        labels: Default::default(),
    }
}

fn candidates() -> Vec<Candidate> {
    let node = |id| Candidate { id: NodeId(id), slots: 1, assigned: id, labels: BTreeMap::new(), load: None };
    vec![node(1), node(2), node(3)]
}

/// Uses a stopped clock, so that a machine stall is not blamed on a policy.
fn policies() -> Policies {
    let clock = Arc::new(SteppingClock::default());
    let policies = Policies::new(Options { clock, ..Options::default() }).expect("engines");
    policies.prepare(builtin().0, Bytes::from_static(builtin().1)).expect("the built-in policy compiles");
    policies
}

fn with(policies: &Policies, component: Vec<u8>) -> Digest {
    let digest = digest_of(&component);
    policies.prepare(digest, component.into()).expect("compiles");
    digest
}

/// Checks that the built-in policy still works.
fn assert_builtin_works(policies: &Policies) {
    assert_eq!(
        first_use(policies, builtin().0, &subject("/a"), &candidates()),
        Verdict::Node(NodeId(1), "".into())
    );
}

/// Cases: WSM-01.
#[test]
fn placement_trap_falls_back_and_recovers() {
    let policies = policies();
    for (deed, cause) in DEEDS {
        let digest = with(&policies, hostile(Entry::Place, deed, When::Provoked).expect("made"));
        let before = policies.counters();
        for _ in 0..3 {
            assert!(
                matches!(first_use(&policies, digest, &subject("/boom/1"), &candidates()), Verdict::Fault(_)),
                "{deed:?}"
            );
            assert_eq!(
                first_use(&policies, digest, &subject("/a"), &candidates()),
                Verdict::Node(NodeId(1), "".into()),
                "{deed:?}"
            );
        }
        let after = policies.counters();
        assert_eq!(after.placement_fallback(cause) - before.placement_fallback(cause), 3, "{deed:?}");
        assert_eq!(after.fallbacks() - before.fallbacks(), 3, "{deed:?}: no other cause");
        assert_builtin_works(&policies);
    }
}

/// Cases: WSM-01.
#[test]
fn routing_trap_replaces_the_instance() {
    let policies = policies();
    let owned = Ownership::Opened(NodeId(2));
    for (deed, cause) in DEEDS {
        let cause = routing_cause(deed, cause);
        let digest = with(&policies, hostile(Entry::Route, deed, When::Provoked).expect("made"));
        policies.activate(digest, &Settings::default()).expect("ready");

        let before = policies.counters();
        for round in 0..300 {
            // One request in a hundred is on node 3, which triggers the fault.
            let provoked = round % 100 == 50;
            let here = NodeId(if provoked { 3 } else { 1 });
            let routed = policies.route(RouteRequest::new(here, Operation::Append, owned, None), |_| true);
            let expected = RouteOutcome {
                action: Action::Route(Decision::Redirect(NodeId(2))),
                policy: Some(digest),
                fallback: provoked.then_some(cause),
                used_request: false,
            };
            assert_eq!(routed, expected, "{deed:?}");
        }

        let after = policies.counters();
        assert_eq!(after.route_fallback(cause) - before.route_fallback(cause), 3, "{deed:?}");
        // Only the first fault is repeated on a fresh instance.
        assert_eq!(after.routing_discarded - before.routing_discarded, 4, "{deed:?}");
        assert_eq!(
            after.routing_instances - before.routing_instances,
            5,
            "{deed:?}: one, and one after each trap"
        );
        assert_builtin_works(&policies);
    }
}

#[test]
fn host_survives_traps_at_every_entry() {
    let policies = policies();
    for entry in [Entry::Start, Entry::Realloc, Entry::Place, Entry::Route] {
        for (deed, cause) in DEEDS.into_iter().filter(|(deed, _)| !matches!(deed, Deed::BadResult)) {
            let digest = with(&policies, hostile(entry, deed, When::Always).expect("made"));
            policies.activate(digest, &Settings::default()).expect("ready");
            let placed = first_use(&policies, digest, &subject("/a"), &candidates());
            let routed = policies.route(
                RouteRequest::new(NodeId(1), Operation::Read, Ownership::Placed(NodeId(2)), None),
                |_| true,
            );
            assert_eq!(routed.action.decision(), Decision::Redirect(NodeId(2)), "{entry:?} {deed:?}");
            let places = matches!(entry, Entry::Start | Entry::Realloc | Entry::Place);
            if places {
                assert!(matches!(placed, Verdict::Fault(_)), "{entry:?} {deed:?}: {placed:?}");
            } else {
                assert_eq!(placed, Verdict::Node(NodeId(1), "".into()), "{entry:?} {deed:?}");
            }
            let routes = matches!(entry, Entry::Start | Entry::Route);
            assert_eq!(routed.fallback, routes.then_some(routing_cause(deed, cause)), "{entry:?} {deed:?}");
            assert_builtin_works(&policies);
        }
    }
}

#[test]
fn invalid_results_are_counted_separately() {
    let policies = policies();
    let stranger = with(&policies, hostile(Entry::Place, Deed::Names(77), When::Always).expect("made"));
    // Placement returns the guest's choice. Apply checks it against the candidates and reports back.
    assert_eq!(
        first_use(&policies, stranger, &subject("/a"), &candidates()),
        Verdict::Node(NodeId(77), "".into())
    );
    policies.not_a_candidate(stranger, NodeId(77));
    assert_eq!(policies.counters().placement_fallback(Cause::NotACandidate), 1);

    let shy = with(&policies, hostile(Entry::Place, Deed::NoAnswer, When::Always).expect("made"));
    assert_eq!(first_use(&policies, shy, &subject("/a"), &candidates()), Verdict::NoPreference("".into()));
    assert_eq!(policies.counters().placement_fallback(Cause::NoAnswer), 1);

    let lost = with(&policies, hostile(Entry::Route, Deed::Names(77), When::Always).expect("made"));
    policies.activate(lost, &Settings::default()).expect("ready");
    let owned = Ownership::Opened(NodeId(2));
    let routed =
        policies.route(RouteRequest::new(NodeId(1), Operation::Read, owned, None), |node| node.0 <= 3);
    assert_eq!(
        (routed.action.decision(), routed.fallback),
        (Decision::Redirect(NodeId(2)), Some(Cause::Nonsense))
    );
    // A redirect to the same node would loop.
    let routed = policies.route(RouteRequest::new(NodeId(77), Operation::Read, owned, None), |_| true);
    assert_eq!(
        (routed.action.decision(), routed.fallback),
        (Decision::Redirect(NodeId(2)), Some(Cause::Nonsense))
    );
    assert_eq!(policies.counters().route_fallback(Cause::Nonsense), 2);
    assert_eq!(policies.counters().routing_discarded, 0, "an invalid result does not discard the instance");
}

#[test]
fn planner_calls_do_not_count_faults() {
    let policies = policies();
    let digest = with(&policies, hostile(Entry::Place, Deed::Panic, When::Provoked).expect("made"));
    let before = policies.counters();
    let planner = Planner(&policies);
    assert!(matches!(first_use(&planner, digest, &subject("/boom"), &candidates()), Verdict::Fault(_)));
    assert_eq!(
        first_use(&planner, digest, &subject("/a"), &candidates()),
        Verdict::Node(NodeId(1), "".into())
    );
    assert_eq!((policies.faults(digest), policies.counters()), (0, before));
    first_use(&policies, digest, &subject("/boom"), &candidates());
    assert_eq!(policies.faults(digest), 1);
}

/// Cases: WSM-02.
#[test]
fn fuel_stops_concurrent_infinite_loops() {
    let policies = policies();
    let digest = with(&policies, hostile(Entry::Route, Deed::Loop, When::Always).expect("made"));
    policies.activate(digest, &Settings::default()).expect("ready");
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..10 {
                    let routed = policies.route(
                        RouteRequest::new(NodeId(1), Operation::Read, Ownership::Unplaced, None),
                        |_| true,
                    );
                    assert_eq!(
                        (routed.action.decision(), routed.fallback),
                        (Decision::Here, Some(Cause::Fuel))
                    );
                }
            });
        }
    });
    assert_eq!(policies.counters().route_fallback(Cause::Fuel), 80);
    assert_builtin_works(&policies);
}

/// The engine checks fuel only at calls and loops.
///
/// Cases: WSM-02.
#[test]
fn result_after_fuel_exhaustion_is_discarded() {
    let policies = policies();
    let digest = with(&policies, hostile(Entry::Route, Deed::Straight, When::Provoked).expect("made"));
    policies.activate(digest, &Settings::default()).expect("ready");
    let route_once = |here| {
        policies
            .route(RouteRequest::new(NodeId(here), Operation::Read, Ownership::Unplaced, None), |_| true)
            .fallback
    };
    assert_eq!((route_once(1), route_once(3), route_once(1)), (None, Some(Cause::Fuel), None));
}

/// Cases: WSM-02.
#[test]
fn failing_routing_is_suspended_and_recovers() {
    let policies = policies();
    let digest = with(&policies, hostile(Entry::Route, Deed::Loop, When::Provoked).expect("made"));
    policies.activate(digest, &Settings::default()).expect("ready");
    let route_once = |here| {
        policies
            .route(RouteRequest::new(NodeId(here), Operation::Read, Ownership::Unplaced, None), |_| true)
            .fallback
    };
    for _ in 0..10_000 {
        assert!(matches!(route_once(3), Some(Cause::Fuel | Cause::Suspended)));
    }
    let counts = policies.counters();
    assert!((100..=120).contains(&counts.route_fallback(Cause::Fuel)), "{counts:?}");
    assert_eq!(counts.route_fallback(Cause::Fuel) + counts.route_fallback(Cause::Suspended), 10_000);
    // Suspended for all requests until a probe succeeds.
    let recovered = (0..2_000).position(|_| route_once(1).is_none()).expect("it is probed");
    assert!((0..1_000).all(|_| route_once(1).is_none()), "back after {recovered} requests");
}

/// A clock that advances by `step` microseconds on every read.
#[derive(Default)]
struct SteppingClock {
    step: AtomicU64,
    /// The time passes while the thread waits for a CPU.
    is_starved: bool,
    now: AtomicU64,
}

impl Clock for SteppingClock {
    fn wall_ms(&self) -> u64 {
        0
    }
    fn monotonic(&self) -> Duration {
        Duration::from_micros(self.now.fetch_add(self.step.load(Relaxed), Relaxed))
    }
    fn boot(&self) -> Duration {
        self.monotonic()
    }
    fn thread_time(&self) -> Duration {
        if self.is_starved { Duration::ZERO } else { self.monotonic() }
    }
    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
}

/// Activates a harmless policy that every request calls. The default one's routes are cached.
fn activate_uncached(policies: &Policies) -> Digest {
    let digest = with(policies, hostile(Entry::Place, Deed::NoAnswer, When::Provoked).expect("made"));
    policies.activate(digest, &Settings::default()).expect("ready");
    digest
}

/// Cases: WSM-02.
#[test]
fn slow_routing_is_suspended_and_recovers() {
    let clock = Arc::new(SteppingClock::default());
    let policies = Policies::new(Options { clock: clock.clone(), ..Options::default() }).expect("engines");
    let digest = activate_uncached(&policies);
    let route_once = || {
        policies
            .route(RouteRequest::new(NodeId(1), Operation::Read, Ownership::Unplaced, None), |_| true)
            .fallback
    };

    clock.step.store(900, Relaxed);
    assert!((0..10_000).all(|_| route_once().is_none()), "within its time budget");
    clock.step.store(20_000, Relaxed);
    for _ in 0..10_000 {
        assert!(matches!(route_once(), None | Some(Cause::Slow | Cause::Suspended)));
    }
    let counts = policies.counters();
    assert!((1..=15).contains(&counts.route_fallback(Cause::Slow)), "one, and the probes: {counts:?}");
    assert!(counts.route_fallback(Cause::Suspended) > 9_900, "{counts:?}");
    assert!(policies.routing_is_suspended());
    assert!(policies.faults(digest) > 9_900, "it counts towards the fault limit");

    clock.step.store(1, Relaxed);
    let recovered = (0..1_000_000).position(|_| route_once().is_none()).expect("it is probed");
    assert!((0..1_000).all(|_| route_once().is_none()), "back after {recovered} requests");
}

#[test]
fn waiting_for_a_cpu_is_not_the_fault_of_the_policy() {
    let clock = SteppingClock { step: 150_000.into(), is_starved: true, ..SteppingClock::default() };
    let policies = Policies::new(Options { clock: Arc::new(clock), ..Options::default() }).expect("engines");
    let digest = activate_uncached(&policies);
    policies.prepare(builtin().0, Bytes::from_static(builtin().1)).expect("compiles");
    for _ in 0..100 {
        assert_builtin_works(&policies);
        let routed = policies
            .route(RouteRequest::new(NodeId(1), Operation::Read, Ownership::Unplaced, None), |_| true);
        assert_eq!((routed.policy, routed.fallback), (Some(digest), None));
    }
    assert_eq!((policies.faults(digest), policies.faults(builtin().0)), (0, 0));
}

/// Cases: WSM-02.
#[test]
fn slow_placements_apply_but_count_as_faults() {
    let clock = Arc::new(SteppingClock::default());
    let policies = Policies::new(Options { clock: clock.clone(), ..Options::default() }).expect("engines");
    policies.arrive(builtin().0, Bytes::from_static(builtin().1));
    for (step, faults) in [(10_000, 0), (150_000, 13)] {
        clock.step.store(step, Relaxed);
        for _ in 0..20 {
            assert_builtin_works(&policies);
        }
        assert_eq!(policies.faults(builtin().0), faults, "of 20 that took {step} µs each");
    }
}

/// Cases: WSM-04.
#[test]
fn results_are_deterministic() {
    // Returns the bits of a NaN as a node id. Without canonicalization, these differ between processors.
    let nans = [
        "(f64.div (f64.const 0) (f64.const 0))",
        "(f64.add (f64.const nan:0x8000000000123) (f64.const 1))",
        "(f64.sqrt (f64.const -1))",
        "(f64.sub (f64.const inf) (f64.const inf))",
        "(f64.promote_f32 (f32.div (f32.const 0) (f32.const 0)))",
    ];
    let policies = policies();
    for nan in nans {
        let text = module(Entry::Place, Deed::Names(424_242), When::Always)
            .replace("(i64.const 424242)", &format!("(i64.reinterpret_f64 {nan})"));
        let digest = with(&policies, component(&world().expect("world"), &text).expect("made"));
        let placed = first_use(&policies, digest, &subject("/a"), &candidates());
        assert_eq!(placed, Verdict::Node(NodeId(0x7ff8_0000_0000_0000), "".into()), "{nan}");
    }
    // Each placement has a fresh instance, so no state survives from an earlier call.
    let counting = module(Entry::Place, Deed::Names(424_242), When::Always)
        .replace("(global $heap", "(global $calls (mut i64) (i64.const 0)) (global $heap")
        .replace("(i64.const 424242)", "(global.get $calls)")
        .replace("(i32.store8 (i32.const 1024) (i32.const 1))", "(global.set $calls (i64.add (global.get $calls) (i64.const 1))) (i32.store8 (i32.const 1024) (i32.const 1))");
    let digest = with(&policies, component(&world().expect("world"), &counting).expect("made"));
    for _ in 0..10 {
        assert_eq!(
            first_use(&policies, digest, &subject("/a"), &candidates()),
            Verdict::Node(NodeId(1), "".into())
        );
    }
}

/// Cases: WSM-04.
#[test]
fn rejects_threads_and_relaxed_simd() {
    let with_code = |code: &str| {
        let text = module(Entry::Place, Deed::NoAnswer, When::Always).replacen("(func $start ", code, 1);
        check(&component(&world().expect("world"), &text).expect("made"), None, 3)
    };
    with_code("(func $start ").expect("as it is");
    let simd = "(func $start (drop (i32x4.trunc_sat_f32x4_s (v128.const i32x4 1 2 3 4))) ";
    with_code(simd).expect("SIMD is deterministic");
    let relaxed = "(func $start (drop (i32x4.relaxed_trunc_f32x4_s (v128.const i32x4 1 2 3 4))) ";
    assert!(matches!(with_code(relaxed), Err(CheckError::Malformed(_))));
    let threads = "(func $start (drop (i32.atomic.load (i32.const 0))) ";
    assert!(matches!(with_code(threads), Err(CheckError::Malformed(_))));
}

/// Cases: WSM-03.
#[test]
fn memory_cannot_exceed_the_limit() {
    let policies = policies();
    let answer = "(i32.store8 (i32.const 1024) (i32.ne (local.get 9) (i32.const 0)))";
    let good = module(Entry::Place, Deed::NoAnswer, When::Provoked);
    assert!(good.contains(answer));
    let grow = |pages: &str| {
        let grown = format!("(memory.grow (i32.const {pages}))");
        good.replace(answer, &format!("(if (i32.eq {grown} (i32.const -1)) (then unreachable)) {answer}"))
    };

    // 65535 pages or more cannot be addressed, 1100 exceed the limit, and 16 are allowed.
    for (pages, allowed) in [("16", true), ("1100", false), ("65535", false), ("65536", false), ("-1", false)]
    {
        let digest = with(&policies, component(&world().expect("world"), &grow(pages)).expect("made"));
        let placed = first_use(&policies, digest, &subject("/a"), &candidates());
        assert_eq!(matches!(placed, Verdict::Fault(_)), !allowed, "{pages} pages: {placed:?}");
    }
    assert_eq!(policies.counters().waits, 0, "never treated as a host error");

    for (pages, names_limit) in [("1100", true), ("16", false)] {
        let trapping = grow(pages).replace(answer, "unreachable");
        let trial =
            Trial::load(&component(&world().expect("world"), &trapping).expect("made"), &Config::default())
                .expect("loads");
        trial
            .decide(&subject("/a"), &candidates(), None, Trigger::FirstUse, &Context::default())
            .expect("runs");
        let failure = &trial.problems()[0];
        assert_eq!(failure.ends_with("out of memory: the memory limit is 64 MiB"), names_limit, "{failure}");
    }

    // Nodes of earlier releases must record the same reason.
    let digest = with(&policies, component(&world().expect("world"), &grow("1100")).expect("made"));
    let verdict = first_use(&policies, digest, &subject("/a"), &candidates());
    assert_eq!(verdict, Verdict::Fault("wasm trap: wasm `unreachable` instruction executed".into()));

    // A component whose initial memory is too large is rejected.
    let large =
        module(Entry::Place, Deed::NoAnswer, When::Always).replace("\"memory\") 1)", "\"memory\") 2000)");
    assert!(check(&component(&world().expect("world"), &large).expect("made"), None, 3).is_err());
}

/// Cases: WSM-03.
#[test]
fn leaking_instance_is_replaced() {
    let policies = policies();
    let good = module(Entry::Route, Deed::Divide, When::Provoked);
    // Leaks 1 MiB per request.
    let leak = "(if (i32.eq (memory.grow (i32.const 16)) (i32.const -1)) (then unreachable))";
    let leaking = good.replace("(drop (i32.div_u (i32.const 1) (i32.const 0)))", leak);
    assert_ne!(good, leaking);
    let digest = with(&policies, component(&world().expect("world"), &leaking).expect("made"));
    policies.activate(digest, &Settings::default()).expect("ready");
    let owned = Ownership::Opened(NodeId(4));
    for _ in 0..640 {
        assert_eq!(
            policies
                .route(RouteRequest::new(NodeId(3), Operation::Read, owned, None), |_| true)
                .action
                .decision(),
            Decision::Redirect(NodeId(4))
        );
    }
    // With the 64 MiB limit and the initial memory, an instance fails at its 64th request. A fresh one then serves it.
    let counts = policies.counters();
    assert_eq!((counts.routing_discarded, counts.route_fallback(Cause::Trap)), (10, 0));
    assert_eq!(counts.route_fallback(Cause::Host), 0);
}

#[test]
fn deactivation_frees_routing_instances() {
    let policies = policies();
    let made = |policies: &Policies| policies.counters().routing_instances;
    let other = with(&policies, hostile(Entry::Place, Deed::NoAnswer, When::Provoked).expect("made"));
    let route_once =
        || policies.route(RouteRequest::new(NodeId(1), Operation::Read, Ownership::Unplaced, None), |_| true);
    for (turn, digest) in [builtin().0, other, builtin().0, other].into_iter().enumerate() {
        policies.activate(digest, &Settings::default()).expect("ready");
        policies.activate(digest, &Settings::default()).expect("again, which changes nothing");
        (0..3).for_each(|_| assert_eq!(route_once().policy, Some(digest)));
        assert_eq!(made(&policies), turn as u64 + 1, "a new one after each change, and only then");
    }
}

#[test]
fn check_rejects_faulty_policies() {
    for (deed, cause) in DEEDS {
        for entry in [Entry::Place, Entry::Route] {
            let refused =
                check(&hostile(entry, deed, When::Always).expect("made"), None, 3).expect_err("refused");
            let CheckError::Battery(why) = refused else { panic!("{entry:?} {deed:?}: {refused:?}") };
            let cause = if entry == Entry::Route { routing_cause(deed, cause) } else { cause };
            assert!(why.contains(cause.as_str()), "{why}");
        }
        for entry in [Entry::Describe, Entry::DescribeReturn] {
            let refused =
                check(&hostile(entry, deed, When::Always).expect("made"), None, 3).expect_err("refused");
            assert!(matches!(refused, CheckError::Description(_)), "{entry:?} {deed:?}: {refused:?}");
        }
        let refused =
            check(&hostile(Entry::Start, deed, When::Always).expect("made"), None, 3).expect_err("refused");
        assert!(matches!(refused, CheckError::Battery(_)), "{deed:?}: {refused:?}");
    }
    for entry in [Entry::Place, Entry::Route] {
        let refused = check(&hostile(entry, Deed::Names(77), When::Always).expect("made"), None, 3)
            .expect_err("refused");
        assert!(matches!(refused, CheckError::Battery(_)), "{refused:?}");
        // A fault that needs specific input passes validation. Only the fallback guards against it.
        check(&hostile(entry, Deed::Panic, When::Provoked).expect("made"), None, 3).expect("accepted");
    }
    check(&hostile(Entry::Place, Deed::NoAnswer, When::Always).expect("made"), None, 3)
        .expect("no preference is a valid result");
}

#[test]
fn check_explains_invalid_components() {
    let good = builtin().1;
    let nine_megabytes = vec![0; 9 << 20];
    assert_eq!(check(&nine_megabytes, None, 3), Err(CheckError::TooLarge(9 << 20)));
    assert!(nine_megabytes.len() > MAX_COMPONENT_BYTES);
    assert!(matches!(check(b"", None, 3), Err(CheckError::Malformed(_))));
    assert!(matches!(check(b"#!/bin/sh", None, 3), Err(CheckError::Malformed(_))));
    assert!(matches!(check(&good[..good.len() / 2], None, 3), Err(CheckError::Malformed(_))));
    assert_eq!(check(b"\0asm\x01\0\0\0", None, 3), Err(CheckError::CoreModule));
    assert!(
        matches!(check(b"\0asm\x0d\0\x01\0", None, 3), Err(CheckError::Exports(_))),
        "an empty component"
    );
    for at in (8..good.len()).step_by(997) {
        let mut damaged = good.to_vec();
        damaged[at] ^= 0x55;
        // Most are rejected, but a changed constant may pass. The host must not crash.
        let _ = check(&damaged, None, 3);
    }
}

#[test]
fn imports_are_refused_by_name() {
    let wit =
        world().expect("world").replace("world policy {", "world policy {\n  import now: func() -> u64;");
    let module = module(Entry::Place, Deed::NoAnswer, When::Always)
        .replacen("(module", "(module (import \"$root\" \"now\" (func $now (result i64)))", 1)
        .replacen("(func $start ", "(func $start (drop (call $now))", 1);
    let refused = check(&component(&wit, &module).expect("made"), None, 3).expect_err("refused");
    assert_eq!(refused, CheckError::Imports(vec!["now".to_owned()]));
    assert!(refused.to_string().contains("now"));
}

/// A component with two parts, one of which passes 60 MB strings to the other in an endless loop. The host
/// copies them, and a million copies cost no more fuel than a million additions.
const TWO_PARTS: &str = r#"(component
    (component $taker
        (core module $m
            (memory (export "memory") 1000)
            (func (export "realloc") (param i32 i32 i32 i32) (result i32) i32.const 0)
            (func (export "take") (param i32 i32)))
        (core instance $m (instantiate $m))
        (func (export "take") (param "text" string)
            (canon lift (core func $m "take") (memory (core memory $m "memory")) (realloc (core func $m "realloc")))))
    (instance $taker (instantiate $taker))
    (core module $memory (memory (export "memory") 1000))
    (core instance $memory (instantiate $memory))
    (core func $take (canon lower (func $taker "take") (memory (core memory $memory "memory"))))
    (core module $giver
        (import "host" "take" (func $take (param i32 i32)))
        (func (export "give") (loop $more (call $take (i32.const 0) (i32.const 60000000)) (br $more))))
    (core instance $giver (instantiate $giver (with "host" (instance (export "take" (func $take))))))
    (func (export "give") (canon lift (core func $giver "give"))))"#;

/// Cases: WSM-02.
#[test]
fn unmetered_components_require_trust() {
    let refused = all_is_metered(&wat::parse_str(TWO_PARTS).expect("parses"));
    assert_eq!(refused, Err(CheckError::Parts("lower".to_owned())));
    // An import section without imports hides nothing.
    let mut hidden = wat::parse_str(TWO_PARTS).expect("parses");
    hidden.splice(8..8, [10, 1, 0]);
    assert_eq!(all_is_metered(&hidden), Err(CheckError::Parts("lower".to_owned())));
    let handles = r#"(component
        (type $thing (resource (rep i32)))
        (core func $new (canon resource.new $thing)))"#;
    let refused = all_is_metered(&wat::parse_str(handles).expect("parses"));
    assert_eq!(refused, Err(CheckError::Parts("resource.new".to_owned())));
    let list = |functions: usize| {
        let list = format!("(elem func {})", "$f ".repeat(functions));
        all_is_metered(
            &wat::parse_str(format!("(component (core module (func $f) {list}{list}))")).expect("parses"),
        )
    };
    assert_eq!((list(2_499), list(2_500)), (Ok(()), Err(CheckError::Listed(5_002))));
    assert_eq!(all_is_metered(builtin().1), Ok(()));
    assert_eq!(all_is_metered(&hostile(Entry::Place, Deed::Panic, When::Provoked).expect("made")), Ok(()));
}

/// Cases: WSM-07.
#[test]
fn version_error_names_both_versions() {
    let wit = world().expect("world");
    let module = module(Entry::Place, Deed::NoAnswer, When::Always);
    let version = |v: &str| {
        let component = component(&wit.replace("@0.2.0", v), &module.replace("@0.2.0", v)).expect("made");
        check(&component, None, 3)
    };
    version("@0.2.0").expect("ours");
    for other in ["@0.1.0", "@1.0.0", "@0.0.9"] {
        let refused = version(other).expect_err("refused").to_string();
        assert!(refused.contains(&format!("headwater:policy{other}")), "{refused}");
        assert!(refused.contains("headwater:policy@0.2.0"), "{refused}");
    }
}

/// Cases: WSM-07.
#[test]
fn export_types_are_checked() {
    let module = module(Entry::Place, Deed::NoAnswer, When::Always);
    let wit = world().expect("world");
    let one_field_more = wit.replace("    slots: u32,", "    slots: u32,\n    weight: u32,");
    assert_ne!(wit, one_field_more);
    let refused = check(&component(&one_field_more, &module).expect("made"), None, 3);
    assert!(matches!(refused, Err(CheckError::Exports(_))), "{refused:?}");

    let no_routing = wit.replace("  export routing;\n", "");
    assert_ne!(wit, no_routing);
    let refused = check(&component(&no_routing, &module).expect("made"), None, 3);
    assert!(matches!(refused, Err(CheckError::Exports(_))), "{refused:?}");
}

/// Covers a component of an earlier released interface version, and components that are not policies.
///
/// Cases: WSM-07.
#[test]
fn rejects_obsolete_and_foreign_components() {
    let released = include_bytes!("released/0.1.0.wasm");
    let refused = check(released, None, 3).expect_err("refused").to_string();
    assert_eq!(
        refused,
        "this component exports headwater:policy@0.1.0, this host runs headwater:policy@0.2.0 and 0.3.0"
    );

    // An upgraded cluster may still have it in its log.
    let policies = Policies::new(Options::default()).expect("engines");
    let digest = digest_of(released);
    policies.prepare(digest, released.as_slice().into()).expect_err("it cannot run");
    let why = policies.broken(digest).expect("permanently broken");
    assert!(why.starts_with(&refused), "{why}");

    let command = r#"(component
        (import "wasi:cli/environment@0.2.6" (instance))
        (import "wasi:io/poll@0.2.6" (instance))
        (core module $m (func (export "run") (result i32) i32.const 0))
        (core instance $i (instantiate $m))
        (func $run (result (result)) (canon lift (core func $i "run")))
        (instance $cli (export "run" (func $run)))
        (export "wasi:cli/run@0.2.6" (instance $cli)))"#;
    let refused = check(&wat::parse_str(command).expect("parses"), None, 3).expect_err("refused").to_string();
    assert!(refused.contains("wasi:cli/environment@0.2.6, wasi:io/poll@0.2.6"), "{refused}");
    assert!(refused.contains("on the source, which builds without WASI"), "{refused}");

    let old_command = r#"(module (import "wasi_snapshot_preview1" "proc_exit" (func (param i32))) (func (export "_start")))"#;
    assert_eq!(check(&wat::parse_str(old_command).expect("parses"), None, 3), Err(CheckError::CoreModule));
}

#[test]
fn stored_policy_without_exports_falls_back() {
    let policies = Policies::new(Options::default()).expect("engines");
    let component = b"\0asm\x0d\0\x01\0".to_vec();
    let digest = digest_of(&component);
    assert!(policies.prepare(digest, component.into()).is_err());
    assert!(matches!(first_use(&policies, digest, &subject("/a"), &candidates()), Verdict::Fault(_)));
    assert_eq!(policies.counters().placement_fallback(Cause::Broken), 1);
}

/// Checks the first word of each page of 4 KiB and then overwrites it, both in the initial memory and in grown memory.
const DIRTIES_MEMORY: &str = "(drop (memory.grow (i32.const 8)))
    (local.set $at (i32.const 8192))
    (loop $pages
      (if (i32.ne (i32.load (local.get $at)) (i32.eq (local.get $at) (i32.const 1048576))) (then unreachable))
      (i32.store (local.get $at) (i32.const -1))
      (local.set $at (i32.add (local.get $at) (i32.const STRIDE)))
      (br_if $pages (i32.lt_u (local.get $at) (i32.shl (memory.size) (i32.const 16)))))";

/// Nodes would diverge if a placement saw anything of the one before it.
#[test]
fn each_placement_starts_with_the_initial_memory() {
    let policies = policies();
    // Written pages within and beyond the amount that is reset in place, adjacent and scattered.
    for stride in [4096, 8192, 16 * 65536 - 8192] {
        let code = DIRTIES_MEMORY.replace("STRIDE", &stride.to_string());
        let place = "(param i64 i32 i32 i32 i32 i64 i32 i32 i32 i32) (result i32)";
        let module = module(Entry::Route, Deed::Panic, When::Provoked)
            .replace(r#"(export "memory") 1)"#, r#"(export "memory") 40) (data (i32.const 1048576) "\01")"#)
            .replace(place, &format!("{place} (local $at i32) {code}"));
        assert!(module.contains("$pages") && module.contains("40)"));

        let digest = with(&policies, component(&world().expect("the WIT"), &module).expect("made"));
        for _ in 0..20 {
            let verdict = first_use(&policies, digest, &subject("/a"), &candidates());
            assert_eq!(verdict, Verdict::Node(NodeId(1), "".into()), "{stride}");
        }
    }
}
