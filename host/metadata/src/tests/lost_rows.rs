//! A base that has lost rows stops the state before an object is taken for garbage.

use super::*;
use crate::storage::key::Tag;
use crate::storage::{Changes, MemorySink, Sink, catch_failure};

const OWNER: Session = Session { node: NodeId(1), epoch: Epoch(100) };

/// A flushed state in which each pair of streams shares an object.
fn stored(objects: u64, damage: impl FnOnce(&mut Changes)) -> State {
    let mut cluster = Cluster::at_version(version::LATEST);
    for number in 0..objects {
        let streams = ["a", "b"].map(|name| cluster.opened(OWNER, &format!("/{name}{number}")));
        let runs = streams.map(|id| stream_run(id, 1, Some(run(OWNER, number, 0, 1))));
        applied(cluster.commit(OWNER, runs.into(), 0));
    }
    let mut changes = cluster.state.changes();
    damage(&mut changes);
    State::open(MemorySink.write(changes).expect("memory does not fail")).expect("the head is intact")
}

fn reference(number: u64) -> Vec<u8> {
    Tag::References.prefix().key(&object(OWNER, number))
}

fn lose_first_reference(changes: &mut Changes) {
    changes.rows.remove(&reference(0)).expect("it is referenced");
}

fn expect_stop<T>(work: impl FnOnce() -> T) {
    let error: snapshot::DecodeError = catch_failure(|| Ok(work())).err().expect("it stops");
    assert!(error.to_string().contains("are missing"), "{error}");
}

#[test]
#[should_panic(expected = "this is a bug")]
fn a_panic_is_not_taken_for_damage() {
    let _ = catch_failure::<(), snapshot::DecodeError>(|| panic!("index {} is out of bounds", 1));
}

#[test]
fn a_lost_reference_is_found_in_small_and_large_states() {
    for objects in [2, 6] {
        stored(objects, |_| ()).verify_references();
        let damaged = stored(objects, lose_first_reference);
        assert!(!damaged.accounts_for(object(OWNER, 0)));
        expect_stop(|| damaged.verify_references());
    }
}

#[test]
fn an_old_page_with_as_many_references_is_found_in_a_small_state() {
    let damaged = stored(2, |changes| {
        let row = changes.rows.remove(&reference(0)).flatten();
        changes.rows.insert(reference(9), row);
    });
    expect_stop(|| damaged.verify_references());
}

#[test]
fn a_shared_object_is_not_unlinked_when_its_reference_is_lost() {
    let mut damaged = stored(2, lose_first_reference);
    let delete = Command::DeleteStream { stream: StreamId(1), epoch: StreamEpoch(1) };
    expect_stop(|| damaged.apply_command(99, OWNER, 0, &delete, &Fake::default()));
    assert_eq!(damaged.unlinked().count(), 0);
}
