//! Setting nodes aside, and lease bounds.

use super::*;
use crate::health::{Evidence, Grade};
use std::time::Duration;

fn two_nodes() -> Cluster {
    two_nodes_at(version::V17)
}

fn two_nodes_at(version: u32) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.entry(&Entry::Upgrade(version));
    for node in [1, 2] {
        applied(cluster.register(registration(node, 100)));
    }
    cluster
}

fn grade(cluster: &mut Cluster, grade: Grade) -> Outcome {
    let command = Command::SetHealth { session: session(2, 100), grade, evidence: Evidence::LaggingLog };
    assert_eq!(command.since(), version::V17);
    cluster.propose(session(1, 100), command)
}

/// Whether node 2 takes streams, and whether it gives them away.
fn role(cluster: &Cluster) -> (bool, bool) {
    let node = cluster.state.node(NodeId(2)).unwrap();
    (node.takes_streams(), node.empties())
}

#[test]
fn each_relapse_doubles_the_steady_period() {
    let mut cluster = two_nodes();
    for seconds in [15, 30, 60, 120, 240, 480, 960, 960] {
        applied(grade(&mut cluster, Grade::Doubtful));
        assert_eq!(role(&cluster), (false, false));
        applied(grade(&mut cluster, Grade::Unfit));
        redundant(grade(&mut cluster, Grade::Unfit));
        assert_eq!(role(&cluster), (false, true));
        assert_eq!(cluster.state.set_aside(NodeId(2)).unwrap().steady_period().as_secs(), seconds);
        applied(grade(&mut cluster, Grade::Healthy));
        assert_eq!((role(&cluster), cluster.state.set_aside(NodeId(2))), ((true, false), None));
    }
}

#[test]
fn a_grade_survives_an_eviction_but_not_a_restart() {
    let mut cluster = two_nodes();
    let two = session(2, 100);
    let bound = Duration::from_millis(500);
    applied(cluster.propose(two, Command::BoundLease { bound }));
    applied(grade(&mut cluster, Grade::Unfit));
    applied(cluster.evict(session(1, 100), two));
    applied(cluster.register(Register { continues: Some(two.epoch), ..registration(2, 200) }));
    assert_eq!(rejected(grade(&mut cluster, Grade::Healthy)), Rejection::NoSession(two));

    cluster.state = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
    assert_eq!((role(&cluster), cluster.state.lease_bound(two)), ((false, true), Some(bound)));

    applied(cluster.register(registration(2, 300)));
    assert_eq!((role(&cluster), cluster.state.set_aside(NodeId(2))), ((true, false), None));
}

#[test]
fn a_grade_for_crashes_survives_a_crash_but_not_a_shutdown() {
    let mut cluster = two_nodes_at(version::V18);
    let evidence = Evidence::Crashing { uptime_ms: 60_000 };
    let command = Command::SetHealth { session: session(2, 100), grade: Grade::Doubtful, evidence };
    assert_eq!(command.since(), version::V18);
    applied(cluster.propose(session(1, 100), command));

    applied(cluster.register(registration(2, 200)));
    assert_eq!(role(&cluster), (false, false));
    assert_eq!(cluster.state.set_aside(NodeId(2)).unwrap().steady_period().as_secs(), 120);

    applied(cluster.propose(session(2, 200), Command::Evict { session: session(2, 200), silent: false }));
    applied(cluster.register(registration(2, 300)));
    assert_eq!(role(&cluster), (true, false));
}
