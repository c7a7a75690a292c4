//! Deletes from the store what nothing refers to: objects that the log unlinked, leftovers of recovered
//! sessions, and of probes. What a live session leaves is its own affair (`stream/leftovers.rs`).
//!
//! Two-phase: unlinked by a command, deleted here after a while (a reader that began before may still
//! need the bytes), then forgotten by a command. One node, the leader, deletes; a second one would do
//! no harm.

use crate::Controller;
use headwater_metadata::{Command, ObjectKey, Retired, Session, View};
use headwater_node_stream::Streams;
use headwater_node_stream::relocate::Lost;
use headwater_store::{collect as store, recover};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
/// An unlinked object stays for this long: reads that began before end in this time.
const GRACE: Duration = Duration::from_secs(60);
/// Objects in one command.
const PART: usize = 500;
/// A probe that takes so long has died.
const PROBE: Duration = Duration::from_secs(600);

/// Collects for ever.
pub async fn run(controller: Arc<Controller>) {
    let mut seen: BTreeMap<ObjectKey, Duration> = BTreeMap::new();
    let mut sessions = Sessions::default();
    let (mut probes, mut probed) = (BTreeSet::new(), Duration::ZERO);
    loop {
        controller.env.clock.sleep(INTERVAL).await;
        let now = controller.env.clock.monotonic();
        if !controller.metadata.status().is_leader {
            seen.clear();
            continue;
        }
        // One at a time: what was left when a recovery was cut short, or came late, is in no hurry.
        let view = controller.metadata.view();
        let ended = view.all_retired().filter(|ended| ended.recovered).map(|ended| ended.session);
        if let Some(session) = sessions.next(ended)
            && leftovers(&controller, session).await
        {
            sessions.clean.insert(session);
        }
        if now >= probed + PROBE {
            probed = now;
            store::delete_probes(&controller.store, &mut probes).await;
        }
        // Without a pause: a busy cluster deletes more streams than one command has room for.
        while collect(&controller, &mut seen).await {}
    }
}

/// Copies out of objects that few streams still need, for ever. Beside the deleting, which makes the room that this may
/// wait for.
pub async fn relocate(controller: Arc<Controller>, streams: Streams) {
    let mut lost = Lost::default();
    loop {
        controller.env.clock.sleep(GRACE).await;
        if controller.metadata.status().is_leader {
            streams.relocate(&mut lost).await;
        }
    }
}

/// Deletes unlinked objects whose time has come, as many as fit into one command. True when there may be more.
async fn collect(controller: &Controller, seen: &mut BTreeMap<ObjectKey, Duration>) -> bool {
    let (view, now) = (controller.metadata.view(), controller.env.clock.monotonic());
    seen.retain(|object, _| !view.refers_to(*object));
    for object in view.unlinked() {
        seen.entry(object).or_insert(now);
    }
    let ripe = |since: &Duration| now.saturating_sub(*since) >= GRACE;
    let due: Vec<ObjectKey> =
        seen.iter().filter(|(_, since)| ripe(since)).map(|(object, _)| *object).take(PART).collect();
    // What is deleted is gone: not on the strength of a state that no other node has.
    if due.is_empty() || controller.metadata.barrier().await.is_err() || !note_reached(controller).await {
        return false;
    }
    let objects = store::delete(&controller.store, &due).await;
    for object in &objects {
        seen.remove(object);
    }
    let deleted = objects.len();
    tracing::debug!(deleted, "deleted objects that nothing refers to");
    if let Err(why) = controller.metadata.propose(Command::Forget { objects }).await {
        tracing::debug!(%why, "deleted objects are not forgotten yet");
        return false;
    }
    deleted == PART
}

/// Waits until an ended session of this very process is recovered, and deletes what it left: what it had in
/// hand when it ended, a put that a pause held up, may have come after others had found nothing more.
pub async fn after(controller: Arc<Controller>, session: Session) {
    let recovered = |ended: &Retired| ended.recovered;
    controller.metadata.wait_for(|view| view.retired(session).is_some_and(recovered)).await;
    controller.env.clock.sleep(INTERVAL).await;
    leftovers(&controller, session).await;
}

/// Ended sessions in turn, until each has left nothing.
#[derive(Default)]
struct Sessions {
    clean: BTreeSet<Session>,
    last: Option<Session>,
}

impl Sessions {
    /// The next one to look after, beginning behind the last: one that cannot be cleaned holds up no other.
    fn next(&mut self, ended: impl Iterator<Item = Session>) -> Option<Session> {
        let dirty: Vec<Session> = ended.filter(|session| !self.clean.contains(session)).collect();
        let behind = dirty.iter().find(|session| Some(**session) > self.last);
        self.last = behind.or(dirty.first()).copied();
        self.last
    }
}

/// Deletes what a recovered session left in the store without any reference; true when there was nothing.
/// Its entries can no longer apply, so references only become fewer.
pub async fn leftovers(controller: &Controller, session: Session) -> bool {
    if controller.metadata.barrier().await.is_err() {
        return false;
    }
    let view = controller.metadata.view();
    let Some(ended) = view.retired(session).filter(|ended| ended.recovered) else { return false };
    if !note_reached(controller).await {
        return false;
    }
    store::delete_unfinished(&controller.store, session).await;
    let log = delete_log(controller, &view, ended).await;
    match store::orphans(&controller.store, session, |object| view.accounts_for(object)).await {
        Ok(orphans) if orphans.is_empty() => log,
        Ok(orphans) => {
            let deleted = store::delete(&controller.store, &orphans).await.len();
            tracing::info!(%session, deleted, found = orphans.len(), "deleted leftovers of an ended session");
            false
        }
        Err(why) => {
            tracing::warn!(%session, %why, "leftovers of an ended session could not be listed");
            false
        }
    }
}

async fn note_reached(controller: &Controller) -> bool {
    headwater_node_stream::note_reached(&controller.metadata, &controller.store).await
}

/// Deletes what is left of the log of a recovered session, unless it has the only copy of something; true when there
/// is nothing left to do.
async fn delete_log(controller: &Controller, view: &View, ended: &Retired) -> bool {
    match view.keeps_log(ended) {
        true => ended.unexplained,
        false => recover::delete_rest(&controller.store, ended.session, ended.wal).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_metadata::{Epoch, NodeId};

    #[test]
    fn a_session_that_cannot_be_cleaned_holds_up_no_other() {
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
