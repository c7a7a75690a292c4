//! Metrics of what grows with a cluster's age, and of the background work that keeps it small.

use super::Scrape;
use crate::AdminState;

pub(crate) fn collect(scrape: &mut Scrape, state: &AdminState) {
    let AdminState { env, metadata, controller, .. } = state;
    let view = metadata.view();
    let now = env.clock.monotonic();
    let now_ms = env.now_ms();
    let (erasure_age, _) = controller.erasures.age(&view, now_ms);
    let collection_age = controller.collection.current(now).map_or(0, |(age, _)| age.as_secs());
    let snapshot_age = view.archive_snapshot_ms().map_or(0, |at_ms| now_ms.saturating_sub(at_ms) / 1_000);

    for (name, help, value) in [
        ("headwater_runs", "Contiguous pieces of streams in data objects.", view.run_count()),
        ("headwater_data_objects", "Data objects that streams refer to.", view.object_count()),
        (
            "headwater_metadata_bytes",
            "The size of this node's metadata on disk, or 0 before its first snapshot.",
            metadata.snapshot_bytes(),
        ),
        (
            "headwater_erasure_age_seconds",
            "Time since the last successful erasure began, or else the age of the oldest data.",
            erasure_age.as_secs(),
        ),
        (
            "headwater_erasure_deadline_seconds",
            "The time within which deleted data must be erased.",
            view.erasure_deadline().as_secs(),
        ),
        (
            "headwater_gc_age_seconds",
            "On the leader, time since garbage collection last succeeded, or 0 if its last round did.",
            collection_age,
        ),
        (
            "headwater_archive_snapshot_age_seconds",
            "Time since the archive's last snapshot at cluster version 18, or 0. An idle cluster needs no new one.",
            snapshot_age,
        ),
        (
            "headwater_archive_snapshot_failing",
            "On the leader, 1 while a snapshot of the archive is due and cannot be written.",
            metadata.archive_snapshot_outage().current(now).is_some().into(),
        ),
    ] {
        scrape.gauge(name, help).set(value);
    }

    let help = "Reads of the metadata from the local disk, which its cache could not serve.";
    scrape.counter("headwater_metadata_reads_total", help).set(metadata.engine_reads());

    let free = metadata.disk_space().map_or(0, |(free, _)| free);
    scrape
        .gauge("headwater_data_disk_free_bytes", "Free space for the data directory, or 0 if unknown.")
        .set(free);
}
