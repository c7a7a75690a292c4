//! A base that has lost rows stops the state before an object is taken for garbage.

use super::*;
use crate::digest::Sum;
use crate::objects::References;
use crate::storage::key::Tag;
use crate::storage::{Changes, MemorySink, Sink, catch_failure};
use crate::version::{LATEST, V18, V19, V20};

const OWNER: Session = Session { node: NodeId(1), epoch: Epoch(100) };

/// The number of objects that makes a state too large for a check of all rows in each batch.
const LARGE: u64 = 6;

/// A state in which each pair of streams shares an object.
fn with_objects(version: u32, objects: u64) -> State {
    let mut cluster = Cluster::default();
    applied(cluster.entry(&Entry::Upgrade(version)).remove(0));
    let newest = NodeInfo { protocol: version::to_protocol(LATEST).into(), ..info(1, 1) };
    applied(cluster.register(Register { info: newest, ..registration(1, 100) }));
    for number in 0..objects {
        let streams = ["a", "b"].map(|name| cluster.opened(OWNER, &format!("/{name}{number}")));
        let runs = streams.map(|id| stream_run(id, 1, Some(run(OWNER, number, 0, 1))));
        applied(cluster.commit(OWNER, runs.into(), 0));
    }
    cluster.state
}

fn stored(objects: u64, damage: impl FnOnce(&mut Changes)) -> State {
    reopened(&with_objects(LATEST, objects), damage)
}

/// The state that a restart finds after a flush.
fn reopened(state: &State, damage: impl FnOnce(&mut Changes)) -> State {
    let mut changes = state.changes();
    damage(&mut changes);
    State::open(MemorySink.write(changes).expect("memory does not fail")).expect("the head is intact")
}

fn reference(number: u64) -> Vec<u8> {
    Tag::References.prefix().key(&object(OWNER, number))
}

fn lose_first_reference(changes: &mut Changes) {
    changes.rows.remove(&reference(0)).expect("it is referenced");
}

/// As an old page does, replaces a reference with one to an object that has since been deleted.
fn swap_first_reference(changes: &mut Changes) {
    changes.rows.insert(reference(0), None);
    let row = postcard::to_vec(&References { count: 2, bytes: 2 }).expect("it can be encoded");
    changes.rows.insert(reference(99), Some(row));
}

fn upgraded(mut state: State) -> State {
    applied(state.apply(state.index + 1, &Entry::Upgrade(V20), &Fake::default()).remove(0));
    state
}

/// Returns the cause.
fn expect_stop<T>(work: impl FnOnce() -> T) -> String {
    let error: snapshot::DecodeError = catch_failure(|| Ok(work())).err().expect("it stops");
    assert!(error.to_string().contains("are missing"), "{error}");
    error.to_string()
}

#[test]
#[should_panic(expected = "this is a bug")]
fn a_panic_is_not_taken_for_damage() {
    let _ = catch_failure::<(), snapshot::DecodeError>(|| panic!("index {} is out of bounds", 1));
}

#[test]
fn a_lost_reference_is_found_in_small_and_large_states() {
    for objects in [2, LARGE] {
        stored(objects, |_| ()).verify_references();
        let damaged = stored(objects, lose_first_reference);
        assert!(!damaged.accounts_for(object(OWNER, 0)));
        expect_stop(|| damaged.verify_references());
    }
}

#[test]
fn an_old_page_with_as_many_references_is_found_at_any_size_and_version() {
    for version in V18..=LATEST {
        for objects in [2, LARGE] {
            let damaged = reopened(&with_objects(version, objects), swap_first_reference);
            assert!(!damaged.accounts_for(object(OWNER, 0)));
            expect_stop(|| damaged.verify_references());
        }
    }
}

#[test]
fn the_sum_finds_an_old_page_that_appears_after_a_check_of_all_rows() {
    let from_earlier = upgraded(reopened(&with_objects(V19, LARGE), |_| ()));
    for state in [with_objects(V20, LARGE), from_earlier] {
        let intact = reopened(&state, |_| ());
        // The second call compares only the sum.
        intact.verify_references();
        intact.verify_references();

        let mut damaged = reopened(&state, swap_first_reference);
        damaged.storage.is_sum_confirmed = intact.storage.is_sum_confirmed.clone();
        let error = expect_stop(|| damaged.verify_references());
        assert!(error.contains("references to objects"), "{error}");
    }
}

#[test]
fn the_upgrade_does_not_make_an_old_page_valid() {
    let state = with_objects(V19, LARGE);
    let intact = reopened(&state, |_| ());
    intact.verify_references();
    let mut damaged = reopened(&state, swap_first_reference);
    damaged.storage.is_sum_confirmed = intact.storage.is_sum_confirmed.clone();

    let damaged = upgraded(damaged);
    expect_stop(|| damaged.verify_references());
    expect_stop(|| reopened(&damaged, |_| ()).verify_references());
}

#[test]
fn the_sum_is_absent_until_the_upgrade() {
    let earlier = with_objects(V19, 2);
    assert_eq!(earlier.derived.referenced, Sum::default());
    assert_eq!(upgraded(earlier).derived.referenced, with_objects(V20, 2).derived.referenced);
}

#[test]
fn a_shared_object_is_not_unlinked_when_its_reference_is_lost() {
    let mut damaged = stored(2, lose_first_reference);
    let delete = Command::DeleteStream { stream: StreamId(1), epoch: StreamEpoch(1) };
    expect_stop(|| damaged.apply_command(99, OWNER, 0, &delete, &Fake::default()));
    assert_eq!(damaged.unlinked().count(), 0);
}
