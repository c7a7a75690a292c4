//! Raising the cluster version.

use super::*;
use crate::version::{V14, V15};

fn register_new_build(cluster: &mut Cluster, node: u64) -> Session {
    let register = Register { info: NodeInfo { protocol: 2, ..info(node, 1) }, ..registration(node, 200) };
    applied(cluster.register(register));
    session(node, 200)
}

fn upgrade(cluster: &mut Cluster, version: u32) -> Outcome {
    cluster.entry(&Entry::Upgrade(version)).remove(0)
}

#[test]
fn upgrade_needs_every_live_session_and_is_idempotent() {
    let mut cluster = Cluster::of(2);
    let one = register_new_build(&mut cluster, 1);
    let before = cluster.state.digests();
    assert_eq!(
        rejected(upgrade(&mut cluster, V15)),
        Rejection::OutdatedNode { node: NodeId(2), version: V15 }
    );
    assert_eq!((cluster.state.version(), cluster.state.digests()), (V14, before));

    applied(cluster.evict(one, session(2, 100)));
    let before = cluster.state.digests();
    applied(upgrade(&mut cluster, V15));
    let after = cluster.state.digests();
    assert_ne!(after.fencing, before.fencing);
    assert_eq!(after.placement, before.placement);

    redundant(upgrade(&mut cluster, V15));
    redundant(upgrade(&mut cluster, V14));
    assert_eq!((cluster.state.version(), cluster.state.digests()), (V15, after));
}

#[test]
fn retry_across_the_upgrade_gets_the_cached_outcome() {
    let mut cluster = Cluster::default();
    let session = register_new_build(&mut cluster, 1);
    let commands = vec![Command::CreateStream(create("/once"))];
    let entry = Entry::Batch(Batch { session, number: 1, at_ms: 0, commands });
    let first = cluster.entry(&entry);
    applied(first[0].clone());
    applied(upgrade(&mut cluster, V15));
    cluster.state = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
    assert_eq!(cluster.entry(&codec::decode(&codec::encode(&entry)).unwrap()), first);
}

#[test]
fn upgrade_records_which_streams_predate_it() {
    let mut cluster = Cluster::default();
    let session = register_new_build(&mut cluster, 1);
    applied(cluster.propose(session, Command::CreateStream(create("/old"))));
    applied(upgrade(&mut cluster, V15));
    applied(cluster.propose(session, Command::CreateStream(create("/new"))));
    redundant(upgrade(&mut cluster, V15));
    let mut state = snapshot::decode(&snapshot::encode(&cluster.state)).unwrap();
    assert_eq!([1, 2].map(|id| state.predates_v15(StreamId(id))), [true, false]);
    state.first_v15_stream = Some(StreamId(3));
    assert_ne!(state.digests().fencing, cluster.state.digests().fencing);
}

#[test]
fn newer_command_is_rejected_until_the_upgrade() {
    let mut cluster = Cluster::default();
    let one = register_new_build(&mut cluster, 1);
    let command = Command::RemoveNode { node: register_new_build(&mut cluster, 2).node };
    let rejection = rejected(cluster.propose(one, command.clone()));
    assert_eq!(rejection, Rejection::NeedsVersion(V15));
    assert!(rejection.to_string().contains("headwater upgrade finalize"));
    applied(upgrade(&mut cluster, V15));
    applied(cluster.propose(one, command));
}
