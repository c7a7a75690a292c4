//! Shows that the chaos workload and its checker find real bugs.
//!
//! Each bug sits in the product code behind a `bug.*` fail point, so it exists only with the `faults`
//! feature. The workload is the one that `seeds.rs` runs, where the same seeds pass.

use crate::chaos::{Options, simulate, wal_of};
use crate::harness::Wal;

const LOST_APPEND: &str = "acknowledged and lost";

/// Searches ten seeds for a run in which the checker reports `violation`. `first_seed` only saves time: it
/// is one whose faults are known to expose the bug.
fn assert_found(bug: &'static str, wal: Wal, first_seed: u64, violation: &str) {
    for seed in (first_seed..).filter(|seed| wal_of(*seed) == wal).take(10) {
        let Err(error) = simulate(seed, Options { trace: false, bug: Some(bug) }).result else { continue };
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
    assert_found("bug.ack_before_put", Wal::Objects, 3, LOST_APPEND);
}

#[test]
fn finds_an_acknowledgement_before_the_wal_file_is_synced() {
    assert_found("bug.ack_before_sync", Wal::Files, 2, LOST_APPEND);
}

#[test]
fn finds_a_skipped_seal_of_the_object_wal() {
    assert_found("bug.skip_seal", Wal::Objects, 3, LOST_APPEND);
}

#[test]
fn finds_a_skipped_seal_of_the_file_wal() {
    assert_found("bug.skip_seal", Wal::Files, 2, LOST_APPEND);
}

/// The new owner rejects the producer's next sequence number.
#[test]
fn finds_producer_state_dropped_on_transfer() {
    assert_found("bug.drop_producers", Wal::Objects, 5, r#""producer-expected-seq": "0""#);
}
