//! Verdicts in clusters that are too large or too unlucky for the simulation's scenarios.

use super::*;
use crate::health::{Outage, Report, StoreSample, TICK};
use headwater_node_metadata::Epoch;

fn session(node: u64) -> Session {
    Session { node: NodeId(node), epoch: Epoch(1) }
}

/// Node 1 leads, and requests are refused on the `broken` links.
fn cluster(size: u64, broken: &[(u64, u64)]) -> Facts {
    let node = |id| {
        let outage = Outage { lasted: Duration::ZERO, is_refused: true };
        let outages = broken.iter().filter(|(from, _)| *from == id).map(|(_, to)| (session(*to), outage));
        let report = Some(Report { outages: outages.collect(), ..Report::default() });
        (session(id), NodeFacts { report, takes_streams: true, ..NodeFacts::default() })
    };
    Facts { leader: session(1), nodes: (1..=size).map(node).collect() }
}

fn after(seconds: u32, facts: &Facts) -> Verdict {
    let mut judge = Judge::default();
    (0..=seconds * 10).fold(Verdict::default(), |_, tick| judge.step(facts, TICK * tick, true))
}

fn graded(verdict: &Verdict) -> Option<(u64, Grade)> {
    verdict.change.map(|(session, grade, _)| (session.node.0, grade))
}

#[test]
fn a_refusal_needs_a_witness_or_time() {
    assert_eq!(after(0, &cluster(3, &[(1, 3), (2, 3)])).condemned, [session(3)].into());
    assert_eq!(after(0, &cluster(3, &[(1, 3)])), Verdict::default());
    assert_eq!(after(2, &cluster(3, &[(1, 3)])).condemned, [session(3)].into());
}

#[test]
fn a_leader_with_the_most_broken_links_suspects_itself() {
    for broken in [[(1, 4), (1, 5)], [(2, 1), (3, 1)]] {
        let resigns = Verdict { is_leader_suspect: true, should_resign: true, ..Verdict::default() };
        assert_eq!(after(10, &cluster(7, &broken)), resigns);
    }
}

#[test]
fn one_node_is_blamed_for_all_its_links() {
    let facts = cluster(5, &[(2, 3), (2, 4), (5, 2)]);
    assert_eq!(facts.faults().len(), 1);
    assert_eq!(graded(&after(1, &facts)), Some((2, Grade::Doubtful)));
    assert_eq!(graded(&after(2, &facts)), Some((2, Grade::Unfit)));
}

#[test]
fn the_last_node_that_takes_streams_stays() {
    let mut facts = cluster(3, &[(2, 3)]);
    facts.nodes.iter_mut().for_each(|(session, node)| node.takes_streams = session.node.0 == 3);
    assert_eq!(after(10, &facts), Verdict::default());
}

#[test]
fn a_store_is_slow_only_beside_a_quick_majority() {
    for (millis, expected) in [
        ([20, 20, 2_000], Some((3, Grade::Unfit))),
        ([2, 2, 400], None),
        ([300, 300, 1_000], None),
        ([20, 2_000, 2_000], None),
        ([2_000; 3], None),
    ] {
        let mut facts = cluster(3, &[]);
        for (node, latency) in facts.nodes.values_mut().zip(millis.map(Duration::from_millis)) {
            node.report.as_mut().unwrap().store =
                Some(StoreSample { latency: Some(latency), ..Default::default() });
        }
        assert_eq!(graded(&after(60, &facts)), expected, "{millis:?}");
    }
}

#[test]
fn a_node_that_alone_cannot_write_is_evicted_even_if_it_cannot_be_set_aside() {
    let stalled = StoreSample { latency: None, stalled: STORE_FAILS };
    let quick = StoreSample { latency: Some(Duration::from_millis(20)), stalled: Duration::ZERO };
    for (first, seconds, is_condemned) in [(quick, 9, false), (quick, 10, true), (stalled, 60, false)] {
        let mut facts = cluster(2, &[]);
        for (node, sample) in facts.nodes.values_mut().zip([first, stalled]) {
            node.report.as_mut().unwrap().store = Some(sample);
        }
        let condemned = BTreeSet::from_iter(is_condemned.then_some(session(2)));
        assert_eq!(after(seconds, &facts), Verdict { condemned, ..Verdict::default() });
    }
}
