//! Opens the streams whose close timers have run out without an owner, because only an owner can close them.
//!
//! Every node scans the index of due streams and takes its share, so a placement policy needs no exception.

use crate::Inner;
use crate::api::StreamError;
use crate::lifecycle::acquire::Purpose;
use crate::open::Phase;
use headwater_node_metadata::{Effective, NodeId, StreamId, View};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

const INTERVAL: Duration = Duration::from_secs(2);
/// The interval after a failure. A stream that the policy refuses costs a log entry in each pass.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The entries of the index that are read at once.
const PAGE: usize = 256;
/// The most streams that are kept open for their close.
const MAX_CONCURRENCY: usize = 1024;
/// How long each is kept open.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

impl Inner {
    /// Never returns.
    pub(super) async fn sweep_due_streams(self: &Arc<Self>) {
        let mut delay = INTERVAL;
        loop {
            self.env.clock.sleep(delay).await;
            delay = if self.is_down() || self.sweep_pass().await { INTERVAL } else { RETRY_INTERVAL };
        }
    }

    /// Returns false if a stream could not be opened.
    async fn sweep_pass(self: &Arc<Self>) -> bool {
        let Some(now_ms) = self.earliest_ms() else { return true };
        // Requests need most of the open streams.
        let concurrency = (self.settings.max_open / 4).clamp(1, MAX_CONCURRENCY);
        let mut opens = JoinSet::new();
        let mut are_all_open = true;
        let mut ids = self.unloaded_timers();
        let mut cursor = None;
        loop {
            for id in ids {
                if opens.len() >= concurrency {
                    are_all_open &= matches!(opens.join_next().await, Some(Ok(true)));
                }
                opens.spawn(self.clone().open_for_close(id));
            }
            let Some((page, last)) = self.due_page(now_ms, cursor) else { break };
            ids = page;
            cursor = Some(last);
            tokio::task::yield_now().await;
        }
        while let Some(result) = opens.join_next().await {
            are_all_open &= matches!(result, Ok(true));
        }
        are_all_open
    }

    /// This node's share of the next due streams, and the last key of the page.
    fn due_page(
        &self,
        now_ms: u64,
        after: Option<(u64, StreamId)>,
    ) -> Option<(Vec<StreamId>, (u64, StreamId))> {
        let view = self.log.view();
        let page = Vec::from_iter(view.due_for_close(now_ms, after).take(PAGE));
        let last = *page.last()?;
        if self.is_down() {
            return None;
        }
        let nodes = Vec::from_iter(view.sessions().map(|live| live.session.node));
        let mut ids = Vec::from_iter(page.into_iter().map(|(_, id)| id));
        ids.retain(|id| responsible_node(&view, *id, &nodes) == Some(self.me()));
        Some((ids, last))
    }

    /// The streams with a timer that this session owns but has failed to load. They are in no index.
    fn unloaded_timers(&self) -> Vec<StreamId> {
        let view = self.log.view();
        if view.open_count(self.session) <= self.registry.len() as u64 {
            return Vec::new();
        }
        let unloaded = view.open_in(self.session).filter(|id| !self.registry.contains(*id));
        unloaded.filter(|id| view.close_after(*id).is_some()).collect()
    }

    /// Opens or places a stream. Returns false if that has failed.
    async fn open_for_close(self: Arc<Self>, id: StreamId) -> bool {
        self.start_opener(id, None, Purpose::Close);
        let mut in_use = match self.open(id).await {
            Ok(in_use) => in_use,
            Err(StreamError::Moved(_) | StreamError::NotFound | StreamError::Deleted) => return true,
            Err(error) => {
                tracing::debug!(stream = %id, %error, "cannot open a stream whose close timer has run out; will retry");
                return false;
            }
        };
        in_use.set_passive();
        // Keep the following opens from evicting it before its close.
        let stream = in_use.stream();
        let deadline = self.env.clock.monotonic() + CLOSE_TIMEOUT;
        let available_since = self.closer.outages.lock().available_since;
        if stream.timer.as_ref().is_some_and(|timer| timer.due(available_since) < deadline) {
            let mut watch = stream.watch();
            let closed = watch.wait_for(|seen| seen.eof || seen.phase != Phase::Serving);
            self.env.timeout_at(deadline, closed).await;
        }
        true
    }
}

/// The node that a stream is assigned to. The other streams are divided among the registered `nodes`.
fn responsible_node(view: &View, id: StreamId, nodes: &[NodeId]) -> Option<NodeId> {
    let stream = view.peek_stream(id)?;
    match view.effective(&stream) {
        Effective::Placed(node) => Some(node),
        Effective::Transferring(transfer) => Some(transfer.target),
        _ => nodes.get(id.0.checked_rem(nodes.len() as u64)? as usize).copied(),
    }
}
