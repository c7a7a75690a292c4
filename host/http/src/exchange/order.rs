//! Keeps the entries of one stream in order, while they share writes of the WAL.
//!
//! An entry starts once its predecessor has its place in the stream, or has failed. The WAL of one session then keeps
//! the order. Before an entry takes any other path, such as to another node, it waits for all earlier ones to finish,
//! because those may have to be sent again.

use headwater_node_metadata::Session;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The session whose WAL has the earlier entries, if they may be unfinished.
type Ahead = Option<Session>;

/// An entry's ties to the previous and the next entry of its stream.
#[derive(Default)]
pub(crate) struct Link {
    start: Option<oneshot::Receiver<Ahead>>,
    /// Cancelled once all earlier entries have finished.
    earlier: Option<CancellationToken>,
    start_next: Option<oneshot::Sender<Ahead>>,
    finished: Option<DropGuard>,
}

/// What the request of a running entry needs of its [`Link`]. Dropping it starts the next entry.
pub(crate) struct Turn {
    ahead: Ahead,
    earlier: Option<CancellationToken>,
    start_next: Mutex<Option<oneshot::Sender<Ahead>>>,
}

/// Returns a link for each entry, given the names of their streams.
pub(crate) fn link<'a>(names: impl Iterator<Item = &'a String>) -> Vec<Link> {
    let mut links: Vec<Link> = Vec::new();
    let mut latest = BTreeMap::new();
    for (index, name) in names.enumerate() {
        let mut link = Link::default();
        if let Some(previous) = latest.insert(name, index) {
            let (start_next, start) = oneshot::channel();
            let finished = CancellationToken::new();
            link.start = Some(start);
            link.earlier = Some(finished.clone());
            links[previous].start_next = Some(start_next);
            links[previous].finished = Some(finished.drop_guard());
        }
        links.push(link);
    }
    links
}

impl Link {
    /// Returns `None` for the only entry of a stream.
    pub(crate) async fn wait_to_start(&mut self) -> Option<Box<Turn>> {
        if self.start.is_none() && self.start_next.is_none() {
            return None;
        }
        let ahead = match self.start.take() {
            Some(start) => start.await.unwrap_or_default(),
            None => None,
        };
        let start_next = Mutex::new(self.start_next.take());
        Some(Box::new(Turn { ahead, earlier: self.earlier.clone(), start_next }))
    }

    /// Waits for the earlier entries, so that the results are in order too.
    pub(crate) async fn finish(self) {
        if let Some(earlier) = &self.earlier {
            earlier.cancelled().await;
        }
    }
}

impl Turn {
    /// Whether the entry can be appended in this session without overtaking an earlier one.
    pub(crate) fn can_follow_in(&self, session: Session) -> bool {
        self.ahead.is_none_or(|ahead| ahead == session)
    }

    /// Waits until all earlier entries have finished.
    pub(crate) async fn wait_for_earlier(&self) {
        if let Some(earlier) = &self.earlier {
            earlier.cancelled().await;
        }
    }

    /// Starts the next entry, because this one has its place in the WAL of `session`.
    pub(crate) fn placed(&self, session: Session) {
        self.start_next(Some(session));
    }

    fn start_next(&self, ahead: Ahead) {
        if let Some(start_next) = self.start_next.lock().take() {
            // The receiver is gone only if the whole batch is.
            let _ = start_next.send(ahead);
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.start_next(self.ahead);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use headwater_node_metadata::{Epoch, NodeId};
    use std::pin::pin;

    fn session(epoch: u64) -> Session {
        Session { node: NodeId(1), epoch: Epoch(epoch) }
    }

    #[test]
    fn an_entry_follows_at_once_only_in_the_same_session() {
        let names = ["a", "b", "a", "a"].map(str::to_owned);
        let Ok([mut first, mut other, mut second, mut third]) = <[Link; 4]>::try_from(link(names.iter()))
        else {
            panic!("an entry has no link");
        };
        assert!(other.wait_to_start().now_or_never().unwrap().is_none());

        let first_turn = first.wait_to_start().now_or_never().flatten().unwrap();
        let second_turn = {
            let mut started = pin!(second.wait_to_start());
            assert!(started.as_mut().now_or_never().is_none());
            first_turn.placed(session(1));
            started.now_or_never().flatten().unwrap()
        };

        // The second entry fails while the first is unfinished.
        drop(second_turn);
        let mut second_finished = pin!(second.finish());
        assert!(second_finished.as_mut().now_or_never().is_none());

        let third_turn = third.wait_to_start().now_or_never().flatten().unwrap();
        assert!(third_turn.can_follow_in(session(1)) && !third_turn.can_follow_in(session(2)));
        assert!(third_turn.wait_for_earlier().now_or_never().is_none());

        first.finish().now_or_never().unwrap();
        second_finished.now_or_never().unwrap();
        assert!(third_turn.wait_for_earlier().now_or_never().is_some());
    }
}
