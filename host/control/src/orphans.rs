//! Deletes what ended sessions have left in the stores: their WALs, objects that no command references, and stale
//! probes. Live sessions collect their own orphans.
//!
//! Finding them takes listings, which can be long. So this runs apart from the deletion of unlinked objects.

use crate::Controller;
use headwater_node_metadata::{Retired, Session, View, WalStore};
use headwater_node_store::{Pinned, collect as store, recover};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
/// How far below a session's last referenced object a late upload is looked for. Half a page of a listing.
const LATE_UPLOADS: u64 = 500;
/// A probe object older than this is abandoned.
const PROBE_MAX_AGE: Duration = Duration::from_secs(600);
/// A failing WAL store delays the work in the main store by at most this.
const WAL_STORE_TIMEOUT: Duration = Duration::from_secs(60);

/// Collects while this node is the leader, until cancelled.
pub(crate) async fn run(controller: Arc<Controller>) {
    let mut sessions = Sessions::default();
    let mut probes = BTreeSet::new();
    let mut wal_probes = BTreeSet::new();
    let mut probed = Duration::ZERO;
    loop {
        controller.env.clock.sleep(INTERVAL).await;
        if !controller.metadata.status().is_leader {
            continue;
        }
        // One session per round: the remains of interrupted recoveries and late uploads are not urgent.
        if let Some(session) = sessions.next_in(&controller.metadata.view())
            && delete_orphans(&controller, session).await
        {
            sessions.clean.insert(session);
        }
        let now = controller.env.clock.monotonic();
        if now >= probed + PROBE_MAX_AGE {
            probed = now;
            store::delete_probes(&controller.stores.main, &mut probes).await;
            if let Some((_, wal_store)) = controller.stores.separate() {
                let delete = store::delete_probes(wal_store, &mut wal_probes);
                controller.env.timeout(WAL_STORE_TIMEOUT, delete).await;
            }
        }
    }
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
    fn next_in(&mut self, view: &View) -> Option<Session> {
        self.clean.retain(|session| view.retired(*session).is_some());
        self.next(view.all_retired().filter(|ended| ended.recovered).map(|ended| ended.session))
    }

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
pub(crate) async fn delete_orphans(controller: &Controller, session: Session) -> bool {
    if controller.metadata.barrier().await.is_err() {
        return false;
    }
    let view = controller.metadata.view();
    if !is_recovered(&view, session) {
        return false;
    }
    let Some(main) = &controller.deleter.prepare().await else { return false };

    store::delete_unfinished(main, session).await;
    let log = match view.retired(session) {
        // This WAL has the only copy of some records, and may point to objects that nothing else refers to.
        Some(ended) if view.keeps_log(ended) => return ended.unexplained,
        Some(ended) => delete_log(controller, main, &view, ended).await,
        // Without a record there is no proof that a WAL was replayed.
        None => true,
    };

    let after = listed_up_to(&view, session);
    let listed = store::orphans_after(main, session, after, |object| view.accounts_for(object)).await;
    let outage = &controller.collection.listing;
    match &listed {
        Ok(_) => outage.end(),
        Err(why) => outage.fail(controller.env.clock.monotonic(), why),
    }

    match listed {
        Ok(orphans) if orphans.is_empty() => log,
        Ok(orphans) => {
            controller.env.blocking(move || view.verify_references()).await;
            let deleted = store::delete(main, &orphans).await.len();
            tracing::info!(%session, deleted, found = orphans.len(), "deleted orphan objects of a retired session");
            false
        }
        Err(why) => {
            tracing::warn!(%session, %why, "failed to list orphan objects of a retired session");
            false
        }
    }
}

/// The number up to which a session's objects need no listing. All were listed before it was pruned, and by the first
/// erasure after it ended. Only an upload that was still in flight can have appeared since.
fn listed_up_to(view: &View, session: Session) -> Option<u64> {
    let erased = view.last_erasure()?;
    if view.retired(session).is_some_and(|ended| ended.retired_index > erased.index) {
        return None;
    }
    view.last_object(session)?.number.checked_sub(LATE_UPLOADS)
}

/// Deletes the remains of a recovered WAL. Returns true if no work remains.
async fn delete_log(controller: &Controller, main: &Pinned, view: &View, ended: &Retired) -> bool {
    match view.wal_store(ended.session) {
        None => recover::delete_rest(main, ended.session, ended.wal).await,
        Some(location) => delete_separate_log(controller, view, ended, location).await,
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
        recover::delete_rest(&wal_store.on_any_server(), ended.session, ended.wal).await
    };
    let is_deleted = controller.env.timeout(WAL_STORE_TIMEOUT, delete).await == Some(true);
    let mut in_use = view.sessions().filter_map(|live| view.wal_store(live.session));
    is_deleted || !in_use.any(|it| it.id == location.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::{Epoch, NodeId};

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
