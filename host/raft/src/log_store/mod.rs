//! The Raft log, vote and purge point, in one redb file.
//!
//! `append` makes entries readable from memory immediately and reports them durable only after fsync
//! (`writer.rs`). Entries are verified at startup (`open.rs`) and on each read. The purge point is stored in
//! the transaction that deletes the entries. A failed fsync is never retried.

mod backend;
mod format;
mod open;
mod sizes;
mod writer;

use crate::counters::Counters;
use crate::dir::DataDir;
use crate::error::DirError;
use crate::fatal::FatalCell;
use crate::types::{Config, Entry, LogId, Vote};
use futures_util::{Stream, TryStreamExt, stream};
use headwater_node_env::task::spawn_critical;
use headwater_node_env::{Env, count};
use headwater_node_transport::FormatVersion;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use redb::{Database, ReadableDatabase, ReadableTable};
use sizes::Sizes;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use writer::Write;

/// Limits of the in-memory cache of recent entries, used for replication and apply.
const RECENT_ENTRIES: usize = 1_024;
const RECENT_BYTES: usize = 3 << 20;
/// Maximum number of queued writes.
const QUEUE_CAPACITY: usize = 1_024;
/// Bytes of entries per read, for replication or apply.
const READ_BYTES: usize = 1 << 20;

/// The log store and its reader.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<Shared>,
    queue: mpsc::Sender<Write>,
}

struct Shared {
    /// `None` once closed.
    db: Mutex<Option<Arc<Database>>>,
    memory: Mutex<Memory>,
    activity: Mutex<Activity>,
    version: FormatVersion,
    env: Env,
    counters: Arc<Counters>,
    fatal: FatalCell,
}

/// What the writer is doing, with a monotonic time.
#[derive(Clone, Copy)]
pub(crate) enum Activity {
    IdleSince(Duration),
    WritingSince(Duration),
}

/// Holds all unflushed data and caches the rest.
#[derive(Default)]
struct Memory {
    vote: Option<Vote>,
    purged: Option<LogId>,
    committed: Option<LogId>,
    last: Option<LogId>,
    entries: BTreeMap<u64, SizedEntry>,
    bytes: usize,
    /// Entries up to here are on disk and may be dropped from memory.
    flushed: u64,
    /// Sizes of all entries in the log.
    sizes: Sizes,
}

/// An entry with the length of its row.
type SizedEntry = (Entry, usize);

impl LogStore {
    /// Opens the log of a data directory. Blocks, and needs a runtime context.
    pub(crate) fn open(
        dir: &mut DataDir,
        version: FormatVersion,
        counters: Arc<Counters>,
        fatal: FatalCell,
    ) -> Result<LogStore, DirError> {
        let (db, memory) = open::open(dir, &version, &counters)?;
        let shared = Arc::new(Shared {
            db: Mutex::new(Some(Arc::new(db))),
            memory: Mutex::new(memory),
            activity: Mutex::new(Activity::IdleSince(dir.env.clock.monotonic())),
            version,
            env: dir.env.clone(),
            counters,
            fatal,
        });

        let (queue, receiver) = mpsc::channel(QUEUE_CAPACITY);
        spawn_critical("log-writer", writer::run(shared.clone(), receiver));
        Ok(LogStore { shared, queue })
    }

    /// The last purged entry.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.shared.memory.lock().purged
    }

    /// The last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.shared.memory.lock().last
    }

    /// Size in bytes of the entries in `(from, to]`.
    pub(crate) fn bytes_between(&self, from: u64, to: u64) -> u64 {
        self.shared.memory.lock().sizes.between(from, to)
    }

    /// The last index to purge so that the remaining entries up to `upto` fit in `bytes`.
    pub(crate) fn beyond(&self, upto: u64, bytes: u64) -> u64 {
        self.shared.memory.lock().sizes.beyond(upto, bytes)
    }

    /// Whether this member has neither an entry nor a vote.
    pub(crate) fn is_pristine(&self) -> bool {
        let memory = self.shared.memory.lock();
        memory.last.is_none() && memory.vote.is_none()
    }

    /// The version of new rows. Every flush stamps the log with it.
    pub(crate) fn version(&self) -> &FormatVersion {
        &self.shared.version
    }

    /// Raises the version and waits until the stamp is durable.
    pub(crate) async fn stamp(&self, version: u32) -> io::Result<()> {
        self.shared.version.raise(version);
        let (done, written) = oneshot::channel();
        self.send(Write::Stamp { done }).await?;
        written.await.map_err(|_| writer_stopped())?
    }

    pub(crate) fn activity(&self) -> Activity {
        *self.shared.activity.lock()
    }

    /// Starts a flush without waiting for it.
    pub(crate) fn test_disk(&self) {
        let (done, _) = oneshot::channel();
        // A full queue is a test in itself.
        let _ = self.queue.try_send(Write::Stamp { done });
    }

    pub(crate) fn fatal(&self) -> &FatalCell {
        &self.shared.fatal
    }

    /// Completes queued writes and closes the file.
    pub(crate) async fn close(&self) {
        let (done, closed) = oneshot::channel();
        if self.send(Write::Close { done }).await.is_ok() {
            let _ = closed.await;
        }
        let shared = self.shared.clone();
        self.shared.env.blocking(move || drop(shared.db.lock().take())).await;
    }

    /// Waits for queue space, so that a slow disk applies backpressure to Raft.
    async fn send(&self, write: Write) -> io::Result<()> {
        self.queue.send(write).await.map_err(|_| writer_stopped())
    }

    async fn read(&self, range: Range<u64>, limit: usize) -> io::Result<Vec<SizedEntry>> {
        headwater_node_env::fail_point!("raft.log.read", {
            return Err(io::Error::other("fail point raft.log.read"));
        });
        let (found, missing) = {
            let memory = self.shared.memory.lock();
            let range = range.start.max(memory.first())..range.end.min(memory.end());
            if range.is_empty() {
                return Ok(Vec::new());
            }

            let mut found: BTreeMap<u64, SizedEntry> =
                memory.entries.range(range.clone()).map(|(index, sized)| (*index, sized.clone())).collect();
            // Memory holds the newest entries, so only a prefix can be missing.
            let missing = range.start..found.first_key_value().map_or(range.end, |(index, _)| *index);
            if limit != usize::MAX && !missing.is_empty() {
                found.clear();
            }
            (found, missing)
        };

        let mut entries = Vec::new();
        if !missing.is_empty() {
            let shared = self.shared.clone();
            entries = self.shared.env.blocking(move || shared.load(missing, limit)).await?;
        }
        entries.extend(found.into_values());
        Ok(entries)
    }
}

impl RaftLogStorage<Config> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<Config>> {
        let memory = self.shared.memory.lock();
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: memory.last })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (done, written) = oneshot::channel();
        self.send(Write::Vote { vote: *vote, done }).await?;
        written.await.map_err(|_| writer_stopped())??;
        self.shared.memory.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // Written with the next flush. Losing it only causes a replay.
        self.shared.memory.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.memory.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Config>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut rows = Vec::new();
        {
            let mut memory = self.shared.memory.lock();
            for entry in entries {
                let id = entry.log_id();
                let row = format::encode_entry(self.shared.version.current(), &entry);
                memory.insert(entry, row.len());
                rows.push((id.index, row));
            }
        }
        self.send(Write::Append { rows, flushed }).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |id| id.index + 1);
        {
            let mut memory = self.shared.memory.lock();
            memory.keep(..from);
            memory.sizes.truncate(from);
            memory.last = last.or(memory.purged);
        }

        let (done, written) = oneshot::channel();
        self.send(Write::Truncate { from, done }).await?;
        written.await.map_err(|_| writer_stopped())??;

        // Only after the write: the last append may have been flushed just before its truncation.
        let mut memory = self.shared.memory.lock();
        memory.flushed = memory.flushed.min(from.saturating_sub(1));
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        {
            let mut memory = self.shared.memory.lock();
            memory.keep(upto.index + 1..);
            memory.sizes.purge(upto.index);
            memory.purged = Some(upto);
            if memory.last < Some(upto) {
                memory.last = Some(upto);
            }
        }

        count(&self.shared.counters.log_purges);
        self.send(Write::Purge { upto }).await
    }
}

impl RaftLogReader<Config> for LogStore {
    /// Reads lazily, because the unapplied entries may not fit in memory.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend {
        let range = to_range(&range);
        let pieces = stream::try_unfold((self.clone(), range.start), move |(mut log, at)| async move {
            let piece = log.limited_get_log_entries(at, range.end).await?;
            let next = piece.last().map(|entry| entry.log_id().index + 1);
            Ok::<_, io::Error>(next.map(|next| (stream::iter(piece.into_iter().map(Ok)), (log, next))))
        });
        Box::pin(pieces.try_flatten())
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let entries = self.read(to_range(&range), usize::MAX).await?;
        Ok(entries.into_iter().map(|(entry, _)| entry).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.memory.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        // Policy uploads are large, so limit the batch by size, but send at least one entry.
        let mut bytes = 0;
        let entries = self.read(start..end, READ_BYTES).await?.into_iter();
        let fit = entries.take_while(|(_, size)| {
            bytes += size;
            bytes == *size || bytes <= READ_BYTES
        });
        Ok(fit.map(|(entry, _)| entry).collect())
    }
}

impl Shared {
    fn load(&self, range: Range<u64>, limit: usize) -> io::Result<Vec<SizedEntry>> {
        let other = |e: &dyn std::fmt::Display| io::Error::other(format!("raft log: {e}"));
        let db = self.db.lock().clone().ok_or_else(|| io::Error::other("the log is closed"))?;
        let transaction = db.begin_read().map_err(|e| other(&e))?;
        let table = transaction.open_table(format::LOG).map_err(|e| other(&e))?;

        let mut entries = Vec::new();
        let mut bytes = 0;
        for row in table.range(range).map_err(|e| other(&e))? {
            let (index, value) = row.map_err(|e| other(&e))?;
            let size = value.value().len();
            bytes += size;
            if bytes > limit && !entries.is_empty() {
                break;
            }
            let entry = open::decode(index.value(), value.value()).map_err(|why| other(&why))?;
            entries.push((entry, size));
        }
        Ok(entries)
    }
}

impl Memory {
    fn insert(&mut self, entry: Entry, size: usize) {
        let id = entry.log_id();
        self.last = Some(id);
        self.sizes.push(id.index, size);
        self.bytes += size;
        if let Some((_, old)) = self.entries.insert(id.index, (entry, size)) {
            self.bytes -= old;
        }
    }

    fn flushed(&mut self, index: u64) {
        self.flushed = self.flushed.max(index);
        while (self.entries.len() > RECENT_ENTRIES || self.bytes > RECENT_BYTES)
            && let Some(oldest) = self.entries.first_entry()
            && *oldest.key() <= self.flushed
        {
            self.bytes -= oldest.remove().1;
        }
    }

    fn keep(&mut self, range: impl RangeBounds<u64>) {
        self.entries.retain(|index, _| range.contains(index));
        self.bytes = self.entries.values().map(|(_, size)| size).sum();
    }

    fn first(&self) -> u64 {
        self.purged.map_or(0, |id| id.index + 1)
    }

    fn end(&self) -> u64 {
        self.last.map_or(0, |id| id.index + 1)
    }
}

fn to_range(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

fn writer_stopped() -> io::Error {
    io::Error::other("raft log writer has stopped")
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::sim::World;
    use headwater_node_metadata::NodeId;
    use openraft::testing::log_id;
    use std::path::Path;

    #[test]
    fn cache_of_flushed_entries_is_bounded_by_bytes() {
        let mut memory = Memory::default();
        for index in 1..=20 {
            memory.insert(Entry::new_blank(log_id::<Config>(1, 1, index)), 3 << 19);
        }
        assert_eq!(memory.entries.len(), 20, "nothing is on disk");
        memory.flushed(20);
        assert!(memory.bytes <= RECENT_BYTES && memory.entries.len() == 2);
        assert_eq!(memory.sizes.between(10, 20), 30 << 19);
    }

    #[tokio::test]
    async fn truncated_entries_do_not_count_as_flushed() {
        let env = World::new(3).env("n1");
        let mut dir = DataDir::open(&env, Path::new("/data"), NodeId(1)).expect("a new directory");
        let mut log = LogStore::open(&mut dir, FormatVersion::default(), Arc::default(), FatalCell::new())
            .expect("a new log");
        let entries = (0..10).map(|index| Entry::new_blank(log_id::<Config>(1, 1, index)));
        log.append(entries, IOFlushed::noop()).await.expect("to append");
        log.truncate_after(Some(log_id::<Config>(1, 1, 5))).await.expect("to drop");
        assert_eq!(log.shared.memory.lock().flushed, 5);
    }
}
