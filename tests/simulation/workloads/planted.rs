//! Shows that the seeded workloads and their checkers find real bugs.
//!
//! Each bug sits in the product code behind a `bug.*` fail point, so the shipped binary does not have
//! it. The workloads are those that `seeds.rs` runs, where the same seeds pass.

use super::chaos::{Options, wal_of};
use super::seeds::{
    ANY_NODE, AVAILABILITY, CHAOS, CONSTRAINTS, DATABASE_FAILOVER, DISASTER, WAL_STORES, WRONG_STORE,
    Workload,
};
use crate::harness::Wal;

const LOST_APPEND: &str = "acknowledged and lost";

/// Searches ten seeds for a run in which the checker reports `violation`. `first_seed` only saves time: it
/// is one whose faults are known to expose the bug.
fn assert_found(workload: Workload, bug: &'static str, wal: Wal, first_seed: u64, violation: &str) {
    for seed in (first_seed..).filter(|seed| wal_of(*seed) == wal).take(10) {
        let Err(error) = (workload.simulate)(seed, Options { trace: false, bug: Some(bug) }).result else {
            continue;
        };
        let report = format!("{error:#}");
        if let Some(line) = report.lines().find(|line| line.contains(violation)) {
            println!("seed {seed} found {bug}: {line}");
            return;
        }
        println!("seed {seed} failed for another reason: {report}");
    }
    panic!("no seed found {bug}");
}

#[test]
fn finds_an_acknowledgement_before_the_wal_object_is_stored() {
    assert_found(CHAOS, "bug.ack_before_put", Wal::Objects, 3, LOST_APPEND);
}

#[test]
fn finds_an_acknowledgement_before_the_wal_file_is_synced() {
    assert_found(CHAOS, "bug.ack_before_sync", Wal::Files, 30, LOST_APPEND);
}

#[test]
fn finds_a_pointer_to_an_object_that_is_not_stored() {
    assert_found(CHAOS, "bug.skip_upload", Wal::Files, 2, "424 Failed Dependency");
}

#[test]
fn finds_a_skipped_seal_of_the_object_wal() {
    assert_found(CHAOS, "bug.skip_seal", Wal::Objects, 3, LOST_APPEND);
}

#[test]
fn finds_a_skipped_seal_of_the_file_wal() {
    assert_found(CHAOS, "bug.skip_seal", Wal::Files, 2, LOST_APPEND);
}

/// The new owner rejects the producer's next sequence number.
#[test]
fn finds_producer_state_dropped_on_transfer() {
    assert_found(CHAOS, "bug.drop_producers", Wal::Objects, 5, r#""producer-expected-seq": "0""#);
}

#[test]
fn finds_a_tail_confirmed_before_the_reader_arrived() {
    assert_found(ANY_NODE, "bug.stale_tail", Wal::Objects, 1, "a read was up to date at");
}

#[test]
fn finds_a_takeover_before_the_lease_has_ended() {
    assert_found(AVAILABILITY, "bug.skip_lease_wait", Wal::Files, 4, "a stale read was up to date");
}

#[test]
#[ignore = "long"]
fn finds_a_create_acknowledged_before_it_is_archived() {
    assert_found(DISASTER, "bug.skip_archive", Wal::Objects, 15, "acknowledged and lost: the stream");
}

#[test]
fn finds_a_delete_acknowledged_before_it_is_archived() {
    assert_found(DISASTER, "bug.skip_archive", Wal::Files, 48, "deleted and back");
}

#[test]
fn finds_a_first_open_that_restore_does_not_adopt() {
    assert_found(WAL_STORES, "bug.skip_adoption", Wal::Objects, 7, "acknowledged and lost: an append");
}

#[test]
fn finds_recent_segments_that_restore_ignores() {
    assert_found(
        WAL_STORES,
        "bug.skip_recent_segment",
        Wal::Objects,
        23,
        "acknowledged and lost: the stream",
    );
}

#[test]
fn finds_a_stream_reopened_against_the_policy() {
    assert_found(CONSTRAINTS, "bug.revive_unchecked", Wal::Objects, 7, "violates");
}

#[test]
fn finds_a_node_on_the_wrong_store() {
    assert_found(WRONG_STORE, "bug.skip_store_check", Wal::Objects, 1, "serves from the wrong store");
}

#[test]
fn finds_a_retry_that_lands_on_a_promoted_replica() {
    assert_found(DATABASE_FAILOVER, "bug.skip_pin", Wal::Files, 2, "the metadata archive is incomplete");
}
