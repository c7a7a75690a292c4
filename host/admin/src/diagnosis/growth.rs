//! The findings for what grows with a cluster's age, and for the background work that keeps it small. Pure.

use super::text::{error, roughly, warning};
use headwater_node_peer::Finding;
use headwater_node_raft::space_to_replace;
use std::time::Duration;

/// How long garbage collection or the archive's snapshots may fail before that is a problem.
const TOLERANCE: Duration = Duration::from_secs(15 * 60);

/// Room for the Raft log and for the next flushes.
const DISK_RESERVE: u64 = 256 << 20;

/// What a node knows about its size and its background work.
#[derive(Default)]
pub(crate) struct Growth {
    pub used_memory: u64,
    pub memory_limit: Option<u64>,
    /// Whether the node refuses requests for lack of memory, which has a finding of its own.
    pub is_refusing: bool,
    pub metadata_bytes: u64,
    /// The free and total bytes of the data directory's file system.
    pub disk: Option<(u64, u64)>,
    /// On the leader, how long deleted data may have remained, and what holds the erasure up.
    pub erasure: Option<(Duration, Vec<String>)>,
    pub erasure_deadline: Duration,
    /// How long each has been failing, and why.
    pub collection: Option<(Duration, String)>,
    pub archive_snapshots: Option<(Duration, String)>,
}

pub(crate) fn findings(growth: &Growth) -> Vec<Finding> {
    let lasting =
        |outage: &Option<(Duration, String)>| outage.clone().filter(|(lasted, _)| *lasted >= TOLERANCE);
    let collection = lasting(&growth.collection).map(|(lasted, cause)| {
        let message = format!("garbage collection has been failing for {}: {cause}", roughly(lasted));
        warning("gc_stalled", message, "check that the store's credentials may list and delete objects")
    });
    let archive = lasting(&growth.archive_snapshots).map(|(lasted, cause)| {
        let message = format!("the archive's snapshots have been failing for {}: {cause}", roughly(lasted));
        let remedy =
            "correct the cause in the store; until then the archive grows, and a restore takes longer";
        warning("archive_snapshot_failing", message, remedy)
    });
    [erasure(growth), collection, archive, memory(growth), disk(growth)].into_iter().flatten().collect()
}

/// An erasure is due after half the deadline.
fn erasure(growth: &Growth) -> Option<Finding> {
    let deadline = growth.erasure_deadline;
    let (age, blockers) = growth.erasure.as_ref().filter(|(age, _)| *age > deadline / 4 * 3)?;
    let mut message =
        format!("no erasure has finished for {}, and the deadline is {}", roughly(*age), roughly(deadline));
    if !blockers.is_empty() {
        message = format!("{message}: {}", blockers.join("; "));
    }
    let finding = if *age > deadline { error } else { warning };
    Some(finding("erasure_overdue", message, "run `headwater purge --wait`, which names what holds it up"))
}

fn memory(growth: &Growth) -> Option<Finding> {
    let limit = growth.memory_limit.filter(|_| !growth.is_refusing)?;
    (growth.used_memory > limit / 4 * 3).then(|| {
        let [used, limit] = [growth.used_memory, limit].map(|bytes| bytes >> 20);
        let message =
            format!("it uses {used} of its {limit} MiB of memory, and refuses new streams at 87.5%");
        warning("memory_high", message, "raise --memory-limit")
    })
}

/// A node that has fallen behind receives all of the metadata again, and keeps its own until then.
fn disk(growth: &Growth) -> Option<Finding> {
    let (free, total) = growth.disk?;
    let needed = space_to_replace(growth.metadata_bytes) + DISK_RESERVE.min(total / 10);
    (free < needed).then(|| {
        let [free, needed] = [free, needed].map(|bytes| bytes >> 20);
        let message =
            format!("its data directory has {free} MiB free and should have {needed}; a full disk stops it");
        warning("data_disk_low", message, "enlarge the volume of --data")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(growth: &Growth) -> Vec<(String, bool)> {
        findings(growth).into_iter().map(|it| (it.code, it.is_error)).collect()
    }

    #[test]
    fn an_erasure_is_a_warning_before_its_deadline_and_an_error_after_it() {
        let hours = |count: u64| Duration::from_secs(count * 3_600);
        let after = |count| Growth {
            erasure: Some((hours(count), vec!["node 2 is unreachable".into()])),
            erasure_deadline: hours(24),
            ..Growth::default()
        };
        assert_eq!(codes(&after(17)), []);
        assert_eq!(codes(&after(19)), [("erasure_overdue".into(), false)]);
        assert_eq!(codes(&after(25)), [("erasure_overdue".into(), true)]);
        assert!(findings(&after(25))[0].message.ends_with("the deadline is 24 hours: node 2 is unreachable"));
    }

    #[test]
    fn only_lasting_failures_are_reported() {
        let failing = |lasted| Growth {
            collection: Some((lasted, "denied".into())),
            archive_snapshots: Some((lasted, "too large".into())),
            ..Growth::default()
        };
        assert_eq!(codes(&failing(TOLERANCE / 2)), []);
        let expected = [("gc_stalled".into(), false), ("archive_snapshot_failing".into(), false)];
        assert_eq!(codes(&failing(TOLERANCE)), expected);
    }

    #[test]
    fn a_disk_without_room_to_replace_the_metadata_is_reported() {
        let with =
            |free| Growth { metadata_bytes: 4 << 30, disk: Some((free, 20 << 30)), ..Growth::default() };
        assert_eq!(codes(&with(11 << 30)), []);
        assert_eq!(codes(&with(6 << 30)), [("data_disk_low".into(), false)]);
    }

    #[test]
    fn memory_is_reported_before_requests_are_refused() {
        let using = |used_memory| Growth { used_memory, memory_limit: Some(1_000), ..Growth::default() };
        assert_eq!(codes(&using(750)), []);
        assert_eq!(codes(&using(751)), [("memory_high".into(), false)]);
        assert_eq!(codes(&Growth { is_refusing: true, ..using(900) }), []);
        assert_eq!(codes(&Growth { memory_limit: None, ..using(900) }), []);
    }
}
