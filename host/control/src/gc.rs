//! Garbage collection of unlinked objects, orphans of recovered sessions and stale probes. Live sessions
//! collect their own orphans.
//!
//! A command unlinks an object, this module deletes it after a grace period for reads in progress, and
//! another command forgets it. Only the leader collects, but concurrent collectors are safe.

use crate::Controller;
use headwater_metadata::{Command, ObjectKey, Retired, Session, View, WalStore};
use headwater_node_stream::Streams;
use headwater_node_stream::relocate::LostObjects;
use headwater_store::{collect as store, recover};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
/// How long an unlinked object is kept, so that earlier reads can finish.
pub const GRACE_PERIOD: Duration = Duration::from_secs(60);
/// Maximum objects per command.
pub const BATCH_SIZE: usize = 500;
/// A probe object older than this is abandoned.
const PROBE_MAX_AGE: Duration = Duration::from_secs(600);
/// A failing WAL store delays garbage collection in the main store by at most this.
const WAL_STORE_TIMEOUT: Duration = Duration::from_secs(60);

/// Collects garbage until cancelled.
pub async fn run(controller: Arc<Controller>) {
    let mut seen: BTreeMap<ObjectKey, Duration> = BTreeMap::new();
    let mut sessions = Sessions::default();
    let (mut probes, mut wal_probes, mut probed) = (BTreeSet::new(), BTreeSet::new(), Duration::ZERO);
    loop {
        controller.env.clock.sleep(INTERVAL).await;
        let now = controller.env.clock.monotonic();
        if !controller.metadata.status().is_leader {
            seen.clear();
            continue;
        }
        // One session per round: the remains of interrupted recoveries and late uploads are not urgent.
        let view = controller.metadata.view();
        sessions.clean.retain(|session| view.retired(*session).is_some());
        let ended = view.all_retired().filter(|ended| ended.recovered).map(|ended| ended.session);
        if let Some(session) = sessions.next(ended)
            && delete_orphans(&controller, session).await
        {
            sessions.clean.insert(session);
        }
        if now >= probed + PROBE_MAX_AGE {
            probed = now;
            store::delete_probes(&controller.stores.main, &mut probes).await;
            if let Some((_, wal_store)) = controller.stores.separate() {
                let delete = store::delete_probes(wal_store, &mut wal_probes);
                controller.env.timeout(WAL_STORE_TIMEOUT, delete).await;
            }
        }
        // No delay between batches, because a busy cluster produces more than one batch per interval.
        while collect(&controller, &mut seen).await {}
    }
}

/// Relocates sparse objects until cancelled. Runs separately from deletion, because it may wait for space
/// that deletion frees.
pub async fn relocate(controller: Arc<Controller>, streams: Streams) {
    let mut lost = LostObjects::default();
    loop {
        controller.env.clock.sleep(GRACE_PERIOD).await;
        if controller.metadata.status().is_leader {
            streams.relocate(&mut lost).await;
        }
    }
}

/// Deletes one batch of unlinked objects past their grace period. Returns true if there may be more.
async fn collect(controller: &Controller, seen: &mut BTreeMap<ObjectKey, Duration>) -> bool {
    let (view, now) = (controller.metadata.view(), controller.env.clock.monotonic());
    seen.retain(|object, _| !view.refers_to(*object));
    for object in view.unlinked() {
        seen.entry(object).or_insert(now);
    }
    let is_due = |since: &Duration| now.saturating_sub(*since) >= GRACE_PERIOD;
    let due: Vec<ObjectKey> =
        seen.iter().filter(|(_, since)| is_due(since)).map(|(object, _)| *object).take(BATCH_SIZE).collect();
    let deleted = delete_unlinked(controller, &due).await;
    for object in &deleted {
        seen.remove(object);
    }
    deleted.len() == BATCH_SIZE
}

/// Deletes and forgets objects that a view has unlinked. Returns those for which both succeeded.
pub async fn delete_unlinked(controller: &Controller, objects: &[ObjectKey]) -> Vec<ObjectKey> {
    // Deletion is irreversible, so do not act on state that no other node has.
    if objects.is_empty() || controller.metadata.barrier().await.is_err() || !note_reached(controller).await {
        return Vec::new();
    }
    let objects = store::delete(&controller.stores.main, objects).await;
    tracing::debug!(deleted = objects.len(), "deleted unreferenced objects");
    if let Err(why) = controller.metadata.propose(Command::Forget { objects: objects.clone() }).await {
        tracing::debug!(%why, "failed to remove deleted objects from the metadata");
        return Vec::new();
    }
    objects
}

/// Waits until an earlier session of this process is recovered, then deletes its orphans. An upload delayed
/// by a process pause may land after other nodes found the session clean.
pub async fn after(controller: Arc<Controller>, session: Session) {
    controller.metadata.wait_for(|view| is_recovered(view, session)).await;
    controller.env.clock.sleep(INTERVAL).await;
    delete_orphans(&controller, session).await;
}

fn is_recovered(view: &View, session: Session) -> bool {
    view.is_pruned(session) || view.retired(session).is_some_and(|ended| ended.recovered)
}

/// Visits retired sessions round-robin until each is clean.
#[derive(Default)]
struct Sessions {
    clean: BTreeSet<Session>,
    last: Option<Session>,
}

impl Sessions {
    /// Returns the next session after the last one visited, so that a stuck session does not block others.
    fn next(&mut self, ended: impl Iterator<Item = Session>) -> Option<Session> {
        let dirty: Vec<Session> = ended.filter(|session| !self.clean.contains(session)).collect();
        let behind = dirty.iter().find(|session| Some(**session) > self.last);
        self.last = behind.or(dirty.first()).copied();
        self.last
    }
}

/// Deletes the unreferenced objects of a recovered session. Returns true if there were none. Its commands can
/// no longer apply, so no new references can appear.
pub async fn delete_orphans(controller: &Controller, session: Session) -> bool {
    if controller.metadata.barrier().await.is_err() {
        return false;
    }
    let view = controller.metadata.view();
    if !is_recovered(&view, session) || !note_reached(controller).await {
        return false;
    }
    store::delete_unfinished(&controller.stores.main, session).await;
    let log = match view.retired(session) {
        Some(ended) => delete_log(controller, &view, ended).await,
        // Without a record there is no proof that a WAL was replayed.
        None => true,
    };
    match store::orphans(&controller.stores.main, session, |object| view.accounts_for(object)).await {
        Ok(orphans) if orphans.is_empty() => log,
        Ok(orphans) => {
            let deleted = store::delete(&controller.stores.main, &orphans).await.len();
            tracing::info!(%session, deleted, found = orphans.len(), "deleted orphan objects of a retired session");
            false
        }
        Err(why) => {
            tracing::warn!(%session, %why, "failed to list orphan objects of a retired session");
            false
        }
    }
}

async fn note_reached(controller: &Controller) -> bool {
    headwater_node_stream::note_reached(&controller.metadata, &controller.stores.main).await
}

/// Deletes the remains of a recovered WAL, unless it holds the only copy of some records. Returns true if no
/// work remains.
async fn delete_log(controller: &Controller, view: &View, ended: &Retired) -> bool {
    match view.keeps_log(ended) {
        true => ended.unexplained,
        false => match view.wal_store(ended.session) {
            None => recover::delete_rest(&controller.stores.main, ended.session, ended.wal).await,
            Some(location) => delete_separate_log(controller, view, ended, location).await,
        },
    }
}

/// Tries only once in a WAL store that no node uses any more, because it may have been switched off.
async fn delete_separate_log(
    controller: &Controller,
    view: &View,
    ended: &Retired,
    location: &WalStore,
) -> bool {
    let delete = async {
        let Ok(wal_store) = controller.stores.find_wal(Some(location)).await else { return false };
        store::delete_unfinished(&wal_store, ended.session).await;
        recover::delete_rest(&wal_store, ended.session, ended.wal).await
    };
    let is_deleted = controller.env.timeout(WAL_STORE_TIMEOUT, delete).await == Some(true);
    let mut in_use = view.sessions().filter_map(|live| view.wal_store(live.session));
    is_deleted || !in_use.any(|it| it.id == location.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_metadata::{Epoch, NodeId};

    #[test]
    fn failing_session_blocks_no_other_cleanup() {
        let all = [1, 2, 3].map(|node| Session { node: NodeId(node), epoch: Epoch(1) });
        let mut sessions = Sessions::default();
        let mut turns = |clean: &[Session]| {
            sessions.clean.extend(clean);
            sessions.next(all.into_iter())
        };
        assert_eq!([turns(&[]), turns(&[]), turns(&[])], all.map(Some));
        assert_eq!([turns(&all[1..2]), turns(&[]), turns(&[])], [all[0], all[2], all[0]].map(Some));
        assert_eq!(turns(&all), None);
    }
}
