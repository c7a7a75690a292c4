//! Named addresses.

use super::*;
use crate::addresses::MAX_ADDRESSES;

fn advertise(count: usize) -> Command {
    Command::Advertise {
        addresses: (0..count).map(|n| (format!("net-{n}"), format!("http://n{n}"))).collect(),
    }
}

#[test]
fn addresses_survive_snapshots_but_not_sessions() {
    assert_eq!(advertise(1).since(), version::V15);
    let mut cluster = Cluster::default();
    let one = session(1, 100);
    cluster.entry(&Entry::Upgrade(version::V15));
    applied(cluster.register(registration(1, 100)));
    applied(cluster.propose(one, advertise(2)));
    redundant(cluster.propose(one, advertise(2)));
    assert!(matches!(rejected(cluster.propose(one, advertise(MAX_ADDRESSES + 1))), Rejection::TooLarge(_)));

    cluster.state = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
    assert_eq!(cluster.state.addresses(NodeId(1)).unwrap()["net-1"], "http://n1");

    applied(cluster.register(registration(1, 200)));
    assert!(matches!(rejected(cluster.propose(one, advertise(1))), Rejection::NotRegistered { .. }));
    assert_eq!(cluster.state.addresses(NodeId(1)), None);
}
