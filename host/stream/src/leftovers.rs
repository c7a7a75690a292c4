//! Objects of this very session that nothing refers to: a create that came second, a commit that was
//! refused in part, joined runs that came too late.
//!
//! Whoever writes an object for a command holds it ([`InHand`]) until the command has had its say. What the
//! metadata does not know a moment later is deleted. What is missed (a put that arrived after its caller
//! had given up) goes when the session has ended.

use super::Inner;
use super::log::note_reached;
use headwater_env::add;
use headwater_metadata::{Command, ObjectKey};
use headwater_store::collect;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// So often it is looked.
const EVERY: Duration = Duration::from_secs(20);

/// Objects whose command has had its say.
#[derive(Default)]
pub(super) struct Leftovers(Mutex<BTreeSet<ObjectKey>>);

/// Objects that a command is about to name. Once this is dropped, none will that is not proposed yet.
pub(super) struct InHand<'a> {
    leftovers: &'a Leftovers,
    objects: Vec<ObjectKey>,
}

impl Drop for InHand<'_> {
    fn drop(&mut self) {
        self.leftovers.0.lock().extend(self.objects.drain(..));
    }
}

impl Inner {
    /// To be held from before the objects are stored until a command that names them has an outcome, or
    /// its proposer does not wait for one any more.
    pub(super) fn in_hand(&self, objects: impl IntoIterator<Item = ObjectKey>) -> InHand<'_> {
        InHand { leftovers: &self.leftovers, objects: objects.into_iter().collect() }
    }

    pub(super) async fn leftovers_loop(self: Arc<Self>) {
        let mut over = self.over.subscribe();
        // An older copy of the metadata knows nothing of this session and its log.
        note_reached(&*self.log, &self.store).await;
        loop {
            tokio::select! {
                biased;
                _ = over.wait_for(|over| *over) => return,
                () = self.env.clock.sleep(EVERY) => {}
            }
            // What the log could not delete when it was cut.
            self.cut_log().await;
            self.delete_leftovers().await;
        }
    }

    async fn delete_leftovers(&self) {
        let mut left = std::mem::take(&mut *self.leftovers.0.lock());
        let forget_known = |left: &mut BTreeSet<ObjectKey>| {
            let view = self.log.view();
            left.retain(|object| !view.accounts_for(*object));
        };
        forget_known(&mut left);
        if left.is_empty() {
            return;
        }
        // Some callers left before their command had an outcome. A session's commands apply in order: when
        // a later one has an outcome, theirs have too.
        if self.settle(Command::Forget { objects: Vec::new() }).await.is_err() {
            return;
        }
        forget_known(&mut left);
        let gone = collect::delete(&self.store, &Vec::from_iter(left.iter().copied())).await;
        add(&self.counters.leftovers_deleted, gone.len() as u64);
        left.retain(|object| !gone.contains(object));
        self.leftovers.0.lock().extend(left);
    }
}
