//! Opens a new stream as soon as it is placed on this node, while its first request is still on its way.

use crate::Inner;
use crate::lifecycle::acquire::Purpose;
use crate::lifecycle::step::is_only_candidate;
use crate::registry::OpenSlot;
use headwater_node_metadata::decision::Trigger;
use headwater_node_metadata::{Effective, Node, Ownership, StreamId, View};
use std::sync::Arc;

/// No client still waits for an older placement, which a node sees when it catches up.
const MAX_AGE_MS: u64 = 2_000;

impl Inner {
    pub(crate) async fn open_ahead_loop(self: Arc<Self>) {
        let follow = async {
            let mut views = self.log.views();
            let mut seen = self.log.view().index();
            while views.changed().await.is_ok() {
                let view = self.log.view();
                if view.node(self.me()).is_some_and(Node::takes_streams) {
                    self.placed_here(&view, seen).for_each(|id| self.open_ahead(id));
                }
                seen = view.index();
            }
        };
        tokio::select! {
            biased;
            () = self.stopped() => {}
            () = follow => {}
        }
    }

    /// The streams whose first decision came after `index`, chose this node and still holds.
    fn placed_here(&self, view: &View, index: u64) -> impl Iterator<Item = StreamId> {
        let recent = view.decided_after(index).filter(|(id, event)| {
            event.decision.node == Some(self.me())
                && event.trigger == Trigger::FirstUse
                && event.at_ms.abs_diff(self.env.now_ms()) < MAX_AGE_MS
                && view.history(*id).len() == 1
        });
        recent.map(|(id, _)| id).filter(|id| {
            view.stream(*id).is_some_and(|it| !it.eof && view.effective(it) == Effective::Placed(self.me()))
        })
    }

    /// Reserves a slot if the command that creates and places a stream may also open it here.
    pub(super) fn slot_for_create(&self) -> Option<OpenSlot> {
        let view = self.log.view();
        let may_open =
            is_only_candidate(&view, self.me()) && !view.proposer_decides() && !*self.stopping.borrow();
        if may_open { self.registry.try_reserve(self.settings.max_open) } else { None }
    }

    /// Loads a stream if its create has opened it.
    pub(super) fn load_created(self: &Arc<Self>, id: StreamId, slot: OpenSlot) {
        let ownership = self.log.view().stream(id).map(|stream| stream.ownership);
        if ownership == Some(Ownership::Opened(self.session)) {
            self.start_opener(id, Some(slot), Purpose::Serve);
        }
    }

    /// Does nothing at `--max-open`: only a request may evict another stream.
    fn open_ahead(self: &Arc<Self>, id: StreamId) {
        if let Some(slot) = self.registry.try_reserve(self.settings.max_open) {
            self.start_opener(id, Some(slot), Purpose::Serve);
        }
    }
}
