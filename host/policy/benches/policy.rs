//! Compares the cost of a decision in a component and in native code. `cargo bench -p headwater-node-policy`.

use bytes::Bytes;
use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use headwater_guest_build::hostile::{Deed, Entry, When, component, hostile, module, world};
use headwater_node_metadata::decision::Settings;
use headwater_node_metadata::testing::first_use;
use headwater_node_metadata::{Candidate, NodeId, StreamId, Subject};
use headwater_node_policy::{
    Operation, Options, Ownership, Policies, RouteRequest, builtin, digest_of, native_route,
};
use headwater_policy_sdk::v3 as sdk;
use std::collections::BTreeMap;
use std::hint::black_box;

fn policies() -> Policies {
    let policies = Policies::new(Options::default()).expect("engines");
    policies.prepare(builtin().0, Bytes::from_static(builtin().1)).expect("compiles");
    policies.activate(builtin().0, &Settings::default()).expect("ready");
    policies
}

fn route(c: &mut Criterion) {
    let policies = policies();
    let here = NodeId(1);
    let owned = Ownership::Opened(NodeId(2));
    let mut group = c.benchmark_group("route");
    group.bench_function("cached", |b| {
        b.iter(|| {
            policies
                .route(RouteRequest::new(black_box(here), Operation::Append, black_box(owned), None), |_| {
                    true
                })
        })
    });
    group.bench_function("native", |b| b.iter(|| native_route(black_box(here), black_box(owned))));
    group.finish();
    let counts = policies.counters();
    assert_eq!(counts.fallbacks(), 0, "no call fell back");
    // Zero if a filter selected only other benchmarks.
    assert!(counts.routing_instances <= 1, "one warm instance served every call");
}

fn place(c: &mut Criterion) {
    let policies = policies();
    let subject = Subject {
        id: StreamId(1),
        name: "/orders/eu/2024".into(),
        content_type: "application/json".into(),
        proposer: NodeId(1),
        proposer_labels: BTreeMap::new(),
        labels: Default::default(),
    };

    let mut group = c.benchmark_group("place");
    for size in [3_u64, 100, 1000] {
        let candidates: Vec<_> = (1..=size)
            .map(|id| Candidate {
                id: NodeId(id),
                slots: 1 + (id % 4) as u32,
                assigned: id * 7919 % 100,
                labels: BTreeMap::new(),
                load: None,
            })
            .collect();
        group.bench_with_input(BenchmarkId::new("component", size), &candidates, |b, candidates| {
            b.iter(|| first_use(&policies, builtin().0, &subject, black_box(candidates)))
        });

        let plain: Vec<_> = candidates
            .iter()
            .map(|c| sdk::Candidate {
                id: c.id.0,
                slots: c.slots,
                assigned: c.assigned,
                labels: Vec::new(),
                load: None,
            })
            .collect();
        group.bench_with_input(BenchmarkId::new("native", size), &plain, |b, plain| {
            b.iter(|| sdk::least_ratio(black_box(plain)))
        });
    }
    group.finish();

    assert_eq!(policies.counters().fallbacks(), 0, "no call fell back");
}

/// The slowest policy that fuel allows: it chases pointers across pages, missing every cache, until its fuel
/// runs out. It does so for streams under `/boom` and on nodes with id 3 or higher.
fn pointers(entry: Entry) -> Vec<u8> {
    // Building the list uses about half of the fuel, which leaves the rest for following it.
    let pages: u32 = if entry == Entry::Place { 1 << 13 } else { 1 << 11 };
    const STEP: u32 = 4096 + 64;
    let next = format!("(i32.add (i32.const 65536) (i32.mul (local.get 2) (i32.const {STEP})))");
    let list = format!(
        "(local.set 2 (i32.const 0))
         (if (i32.eq (memory.size) (i32.const 1)) (then (drop (memory.grow (i32.const {})))))
         (loop $more (i32.store {next} (block (result i32)
             (local.set 2 (i32.and (i32.const {}) (i32.add (i32.const 1013904223)
                 (i32.mul (local.get 2) (i32.const 1664525)))))
             {next}))
           (br_if $more (local.get 2)))",
        pages * STEP / 65536 + 1,
        pages - 1
    );
    let loads = format!("{}(local.get 2){}", "(i32.load ".repeat(1000), ")".repeat(1000));
    let follow = format!(
        "(local.set 2 (i32.const 65536)) (loop $on (local.set 2 {loads}) (br_if $on (local.get 2))) unreachable"
    );
    let text = module(entry, Deed::Divide, When::Provoked);
    let text = text.replace("(drop (i32.div_u (i32.const 1) (i32.const 0)))", &format!("{list} {follow}"));
    component(&world().expect("the world"), &text).expect("made")
}

fn worst(c: &mut Criterion) {
    let policies = policies();
    let with = |component: Vec<u8>| {
        let digest = digest_of(&component);
        policies.prepare(digest, component.into()).expect("compiles");
        digest
    };
    let subject = Subject {
        id: StreamId(1),
        name: "/boom".into(),
        content_type: "text/plain".into(),
        proposer: NodeId(1),
        proposer_labels: BTreeMap::new(),
        labels: Default::default(),
    };
    let candidate = Candidate { id: NodeId(1), slots: 1, assigned: 0, labels: BTreeMap::new(), load: None };

    let mut group = c.benchmark_group("worst");
    group.sample_size(10);
    let loops = |entry| hostile(entry, Deed::Loop, When::Provoked).expect("made");
    for (name, make) in [("loop", &loops as &dyn Fn(Entry) -> Vec<u8>), ("memory", &pointers)] {
        let digest = with(make(Entry::Place));
        group.bench_function(BenchmarkId::new("place", name), |b| {
            b.iter(|| first_use(&policies, digest, &subject, std::slice::from_ref(&candidate)))
        });

        policies.activate(with(make(Entry::Route)), &Settings::default()).expect("ready");
        group.bench_function(BenchmarkId::new("route", name), |b| {
            b.iter(|| {
                // Alternate with a successful call, so that the policy is not suspended.
                policies.route(
                    RouteRequest::new(NodeId(1), Operation::Append, Ownership::Unplaced, None),
                    |_| true,
                );
                policies
                    .route(RouteRequest::new(NodeId(3), Operation::Append, Ownership::Unplaced, None), |_| {
                        true
                    })
            })
        });
    }
    group.finish();
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .sample_size(20)
        .warm_up_time(std::time::Duration::from_millis(200))
        .measurement_time(std::time::Duration::from_millis(700));
    targets = route, place, worst
}
criterion_main!(benches);
