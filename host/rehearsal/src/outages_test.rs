//! The cost and the figures of outages on 30 nodes in three zones.

use super::*;
use crate::sample;
use headwater_node_metadata::decision::{PlaceRequest, Settings, Verdict};
use headwater_node_metadata::testing::{Cluster, session};
use headwater_node_metadata::{Command, Digest, Entry, least_ratio, sha256, version};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const NODES: u64 = 30;
const STREAMS: u64 = 600;

/// Decides like the native rule, and counts its calls.
#[derive(Default)]
struct Counting(AtomicU64);

impl Placement for Counting {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        self.0.fetch_add(1, Relaxed);
        Verdict::Node(least_ratio::choose(request.candidates).unwrap(), "".into())
    }

    headwater_node_metadata::plain_placement!();

    fn engine(&self) -> Digest {
        Digest::BUILTIN
    }
}

/// A view whose nodes have equally many streams under an enforced policy.
fn view() -> View {
    let mut cluster = Cluster::default();
    for node in 1..=NODES {
        cluster.register(session(node, 10));
        let labels = Some([("zone".to_owned(), (node % 3).to_string())].into());
        let label = Command::SetNode { node: NodeId(node), slots: None, labels, draining: None };
        cluster.propose(session(node, 10), label);
    }
    cluster.apply(Entry::Upgrade(version::V15));
    for number in 0..STREAMS {
        cluster.open_stream(session(1 + number % NODES, 10), &format!("/{number}"));
    }
    let put = Command::PutPolicy {
        name: "p".into(),
        version: "1".into(),
        needs: Needs::default(),
        component: b"p".as_slice().into(),
    };
    cluster.propose(session(1, 10), put);
    cluster.state.with_policy(sha256(b"p"), Settings { can_refuse: true, ..Settings::default() })
}

/// The streams of each outage's busiest survivor, over steps of `step_size` streams.
fn busiest(policy: &Counting, step_size: usize) -> Vec<u64> {
    let view = view();
    let cases = sample::cases(&view, &[], &[]);
    assert_eq!(cases.len() as u64, STREAMS);
    let mut totals = vec![BTreeMap::<u64, u64>::new(); NODES as usize + 3];
    for (step, part) in cases.chunks(step_size).enumerate() {
        let mut outages = Outages::new(policy, &view, &view, OutageOptions::default(), &cases);
        for case in &cases[..step * step_size] {
            outages.assume(case);
        }
        for case in part {
            assert!(outages.try_stream(case, NodeId(1)).is_none());
        }
        for (total, report) in totals.iter_mut().zip(outages.finish().0) {
            for survivor in report.survivors {
                *total.entry(survivor.node).or_default() += survivor.streams;
            }
        }
    }
    totals.iter().map(|total| *total.values().max().unwrap()).collect()
}

#[test]
fn all_outages_take_three_calls_per_stream_and_steps_do_not_change_the_shares() {
    // A node's 20 streams go to 20 of 29 survivors, and a zone's 200 to all 20.
    let expected = [vec![21; NODES as usize], vec![30; 3]].concat();
    for step_size in [STREAMS as usize, 50] {
        let policy = Counting::default();
        assert_eq!(busiest(&policy, step_size), expected);
        assert_eq!(policy.0.load(Relaxed), 3 * STREAMS);
    }
}
