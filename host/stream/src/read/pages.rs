//! Keeps the read-ahead of a reader that takes a stream page by page, as SSE responses and most clients do.
//!
//! A read that stops at its limit leaves a bookmark. A read that starts at a bookmark fetches beyond its own end, and
//! leaves those fetches in the next bookmark. So a client that wants only one page causes no extra requests.

use super::objects::RangeReader;
use headwater_node_env::Env;
use headwater_node_metadata::{Position, StreamId};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// How long a bookmark waits for the next read.
const LIFETIME: Duration = Duration::from_secs(5);
const MAX_BOOKMARKS: usize = 256;

/// Where recent reads stopped.
pub(crate) struct Bookmarks {
    env: Env,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Oldest first.
    bookmarks: VecDeque<Bookmark>,
    is_expiring: bool,
}

pub(super) struct Bookmark {
    place: (StreamId, Position),
    expires: Duration,
    /// Its fetches count as read memory.
    pub reader: Option<Box<RangeReader>>,
}

impl Bookmarks {
    pub(crate) fn new(env: Env) -> Arc<Bookmarks> {
        Arc::new(Bookmarks { env, state: Mutex::default() })
    }

    pub(super) fn take(&self, id: StreamId, at: Position) -> Option<Bookmark> {
        let bookmarks = &mut self.state.lock().bookmarks;
        bookmarks.remove(bookmarks.iter().position(|bookmark| bookmark.place == (id, at))?)
    }

    pub(super) fn leave(self: &Arc<Self>, id: StreamId, at: Position, reader: Option<Box<RangeReader>>) {
        let mut state = self.state.lock();
        if state.bookmarks.len() == MAX_BOOKMARKS {
            state.bookmarks.pop_front();
        }

        let expires = self.env.clock.monotonic() + LIFETIME;
        state.bookmarks.push_back(Bookmark { place: (id, at), expires, reader });
        if !std::mem::replace(&mut state.is_expiring, true) {
            tokio::spawn(self.clone().expire());
        }
    }

    async fn expire(self: Arc<Self>) {
        while let Some(delay) = self.remove_expired() {
            self.env.clock.sleep(delay).await;
        }
    }

    /// Returns the time until the next bookmark expires.
    fn remove_expired(&self) -> Option<Duration> {
        let now = self.env.clock.monotonic();
        let mut state = self.state.lock();
        state.bookmarks.retain(|bookmark| bookmark.expires > now);
        state.is_expiring = !state.bookmarks.is_empty();
        state.bookmarks.front().map(|bookmark| bookmark.expires - now)
    }
}
