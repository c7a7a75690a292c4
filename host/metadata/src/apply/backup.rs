//! Turns a copy of a cluster's state into a backup, and a backup into the state of a new cluster.
//!
//! Both run offline and never through the log.

use super::lineages::is_appendable;
use super::sessions;
use crate::command::StreamRun;
use crate::digest::Table;
use crate::model::*;
use crate::state::State;
use std::borrow::Cow;
use std::io;

/// More ids than the source of a backup can be expected to use afterwards.
const MIN_ID_GAP: u64 = 1 << 40;
const PAGE_STREAMS: usize = if cfg!(test) { 2 } else { 10_000 };

impl State {
    /// Commits `tails` and removes all sessions, so that the state depends on no WAL. Each run must start at
    /// the end of its stream.
    pub fn detach(&mut self, tails: &[StreamRun], now_ms: u64) {
        tails.iter().for_each(|tail| self.add_run(tail));
        // A backup copies only the objects of existing streams.
        for id in Vec::from_iter(self.discarded.map().keys().copied()) {
            self.drop_discarded(id, usize::MAX);
        }

        for session in Vec::from_iter(self.live.map().keys().copied()) {
            // Evicting a registered session cannot fail.
            let _ = sessions::evict(self, self.index, session, RetiredBy::Evicted);
        }
        for (session, streams) in self.derived.open.clone() {
            for id in streams {
                self.change_stream(id, |stream| {
                    stream.ownership = Ownership::Released(session.node);
                    stream.transfer = None;
                    stream.touched_ms = stream.touched_ms.max(now_ms);
                });
            }
        }

        for id in Vec::from_iter(self.subscriptions.map().keys().copied()) {
            self.change_subscription(id, &[], |subscription| subscription.wake = None);
        }

        self.retired = Table::new();
        self.wal_stores = Table::new();
        self.wal_servers = Table::new();
        self.lease_bounds = Table::new();
        self.health = Table::new();
        self.derived.unrecovered.clear();

        for object in Vec::from_iter(self.unlinked()) {
            self.unlinked.remove(&object);
        }
        // The destination of a backup is not erased.
        self.erasure.last = None;
        self.clear_pins();
    }

    /// Invalidates the offsets and worker tokens that the source issued after this state. Earlier offsets stay
    /// valid. `random` separates clusters that are restored from backups of the same source.
    pub fn branch(&mut self, random: u64) -> io::Result<()> {
        self.skip_ids(random);
        self.start_lineages(is_appendable)
    }

    /// Passes over the ids and wake generations that entries after this state may have used.
    pub fn skip_ids(&mut self, random: u64) {
        let gap = MIN_ID_GAP + random % MIN_ID_GAP;
        self.next_stream.0 += gap;
        self.next_subscription.0 += gap;
        for id in Vec::from_iter(self.subscriptions.map().keys().copied()) {
            self.change_subscription(id, &[], |subscription| subscription.generation += gap);
        }
    }

    /// Starts a new offset lineage in each selected stream. Only [spilling](State::spill) can fail.
    pub(super) fn start_lineages(&mut self, is_selected: impl Fn(&Stream) -> bool) -> io::Result<()> {
        self.change_streams(is_selected, |state, stream| {
            state.start_lineage(stream.id);
            // Workers may have acknowledged records that were only in a lost WAL.
            state.rewind_followers(stream.id);
        })
    }

    /// Calls `change` for each selected stream, with a bounded number of them in memory.
    pub(super) fn change_streams(
        &mut self,
        is_selected: impl Fn(&Stream) -> bool,
        change: impl Fn(&mut State, &Stream),
    ) -> io::Result<()> {
        let mut first = StreamId(0);
        loop {
            let selected = self.streams.scan_from(first).filter(|stream| is_selected(stream));
            let page = Vec::from_iter(selected.take(PAGE_STREAMS).map(Cow::into_owned));
            let Some(last) = page.last() else { return Ok(()) };
            first = StreamId(last.id.0 + 1);

            for stream in &page {
                change(self, stream);
            }
            self.trim_cache();
            self.spill()?;
        }
    }
}
