//! Garbage collection of unlinked objects.
//!
//! A command unlinks an object, this module deletes it after a grace period for reads in progress, and
//! another command forgets it. Only the leader collects, but concurrent collectors are safe.

use crate::Controller;
use headwater_node_env::Outage;
use headwater_node_metadata::{Command, ObjectKey, StreamId, View};
use headwater_node_store::collect as store;
use headwater_node_stream::Streams;
use headwater_node_stream::relocate::LostObjects;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
/// How long an unlinked object is kept, so that earlier reads can finish.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(60);
/// Maximum objects per command.
const BATCH_SIZE: usize = 500;
/// Maximum objects in their grace period. Further ones wait for their turn. Each large append has an object, so this
/// also bounds the rate that retention can keep up with: about 1 GiB/s.
const MAX_WAITING: usize = 150_000;

/// The failures of the two parts of garbage collection on the leader.
#[derive(Default)]
pub struct CollectionOutages {
    deletion: Outage,
    pub(crate) listing: Outage,
}

impl CollectionOutages {
    /// How long garbage collection has been failing on this node at a monotonic time, and why.
    pub fn current(&self, now: Duration) -> Option<(Duration, String)> {
        self.deletion.current(now).max(self.listing.current(now))
    }
}

/// Unlinked objects, each with the monotonic time at which this node first saw it.
#[derive(Default)]
struct Waiting(BTreeMap<ObjectKey, Duration>);

impl Waiting {
    /// Adds the newly unlinked objects, and returns those that are past their grace period.
    fn due(&mut self, view: &View, now: Duration) -> Vec<ObjectKey> {
        let since = |object| (object, self.0.get(&object).copied().unwrap_or(now));
        self.0 = view.unlinked().take(MAX_WAITING).map(since).collect();
        let due = self.0.iter().filter(|(_, since)| now.saturating_sub(**since) >= GRACE_PERIOD);
        due.map(|(object, _)| *object).collect()
    }
}

/// Collects garbage until cancelled.
pub(crate) async fn run(controller: Arc<Controller>) {
    let Controller { env, metadata, collection, .. } = &*controller;
    let mut waiting = Waiting::default();
    loop {
        env.clock.sleep(INTERVAL).await;
        if !metadata.status().is_leader {
            waiting = Waiting::default();
            collection.deletion.end();
            collection.listing.end();
            continue;
        }
        let due = waiting.due(&metadata.view(), env.clock.monotonic());
        // A backup suspends deletion on purpose.
        match delete_unlinked(&controller, &due).await || metadata.view().is_pinned() {
            true => collection.deletion.end(),
            false => collection.deletion.fail(env.clock.monotonic(), "unused objects cannot be deleted"),
        }
    }
}

/// Relocates sparse objects and cuts the runs of forked streams, until cancelled. Runs separately from deletion,
/// because it may wait for space that deletion frees.
pub(crate) async fn relocate(controller: Arc<Controller>, streams: Streams) {
    let mut lost = LostObjects::default();
    let mut next_source = StreamId::default();
    loop {
        controller.env.clock.sleep(GRACE_PERIOD).await;
        if controller.metadata.status().is_leader {
            next_source = streams.cut_sources(next_source, &mut lost).await;
            streams.relocate(&mut lost).await;
        }
    }
}

/// Deletes and forgets objects that a view has unlinked. Returns false if some remain.
pub(crate) async fn delete_unlinked(controller: &Controller, objects: &[ObjectKey]) -> bool {
    for batch in objects.chunks(BATCH_SIZE) {
        if !delete_batch(controller, batch).await {
            return false;
        }
    }
    true
}

async fn delete_batch(controller: &Controller, batch: &[ObjectKey]) -> bool {
    // Deletion is irreversible, so do not act on state that no other node has.
    if controller.metadata.barrier().await.is_err() {
        return false;
    }
    let Some(main) = &controller.deleter.prepare().await else { return false };

    let objects = store::delete(main, batch).await;
    let deleted = objects.len();
    tracing::debug!(deleted, "deleted unreferenced objects");
    if let Err(why) = controller.metadata.propose(Command::Forget { objects }).await {
        tracing::debug!(%why, "failed to remove deleted objects from the metadata");
        return false;
    }
    deleted == batch.len()
}
