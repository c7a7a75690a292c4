//! The log's single writer. Commits all queued writes in one transaction with one fsync, then acknowledges
//! them. Any failure is reported to Raft and stops the node. Disk latency is counted, and logged when high.

use super::format::{self, COMMITTED, LOG, META, PURGED, VERSION, VOTE};
use super::{Activity, Shared};
use crate::error::Fatal;
use crate::stored;
use crate::types::{Config, LogId, Vote};
use headwater_node_env::{LogBudget, LogLimit, add, count};
use openraft::storage::IOFlushed;
use redb::{Database, ReadableTable};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// A queued write. Writes are applied in order.
pub(super) enum Write {
    Append {
        rows: Vec<(u64, Vec<u8>)>,
        flushed: IOFlushed<Config>,
    },
    Vote {
        vote: Vote,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Drops entries from this index on.
    Truncate {
        from: u64,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Drops entries up to this one.
    Purge {
        upto: LogId,
    },
    /// Forces a flush, and with it the version stamp.
    Stamp {
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Completes when all earlier writes have.
    Close {
        done: oneshot::Sender<()>,
    },
}

/// Size limit of one transaction.
const BATCH_BYTES: usize = 8 << 20;

/// Latency at which elections and proposals start to suffer.
const SLOW_BATCH: Duration = Duration::from_millis(200);

/// Writes and acknowledges one batch at a time. After a failure, every later write fails too.
pub(super) async fn run(shared: Arc<Shared>, mut queue: mpsc::Receiver<Write>) {
    let mut failure: Option<String> = None;
    let mut latency = LatencyMonitor::default();
    while let Some(first) = queue.recv().await {
        let mut batch = fill_batch(first, &mut queue);
        let result = match &failure {
            Some(why) => Err(io::Error::other(why.clone())),
            None => {
                let begun = shared.env.clock.monotonic();
                *shared.activity.lock() = Activity::WritingSince(begun);
                let (back, result) = write(&shared, batch).await;
                batch = back;
                let now = shared.env.clock.monotonic();
                *shared.activity.lock() = Activity::IdleSince(now);
                latency.record(&shared, now.saturating_sub(begun), now);
                result
            }
        };

        if let Err(error) = &result
            && failure.is_none()
        {
            // Never retry: the kernel treats the pages of a failed fsync as written.
            let (votes, entries) = contents(&batch);
            tracing::error!(%error, votes, entries, "raft log write failed; stopping this member");
            failure = Some(error.to_string());
            shared.fatal.report(Fatal::Disk(format!("raft log: {error}")));
        }
        complete(&shared, batch, &result);
    }
}

/// Adds the writes that are already queued, up to the size limit.
fn fill_batch(first: Write, queue: &mut mpsc::Receiver<Write>) -> Vec<Write> {
    let mut batch = vec![first];
    let mut bytes = 0;
    while bytes < BATCH_BYTES
        && let Ok(next) = queue.try_recv()
    {
        if let Write::Append { rows, .. } = &next {
            bytes += rows.iter().map(|(_, row)| row.len()).sum::<usize>();
        }
        batch.push(next);
    }
    batch
}

async fn write(shared: &Arc<Shared>, batch: Vec<Write>) -> (Vec<Write>, io::Result<()>) {
    let committed = shared.memory.lock().committed;
    let theirs = shared.clone();
    let work = move || {
        let db = theirs.db.lock().clone();
        let result = match db {
            Some(db) => commit(&db, &batch, committed, theirs.version.current()).map_err(|e| match e {
                redb::Error::Io(e) => e,
                e => io::Error::other(e.to_string()),
            }),
            None => Err(io::Error::other("the log is closed")),
        };
        (batch, result)
    };
    shared.env.blocking(work).await
}

fn commit(db: &Database, batch: &[Write], committed: Option<LogId>, version: u32) -> Result<(), redb::Error> {
    let transaction = db.begin_write()?;
    {
        let mut log = transaction.open_table(LOG)?;
        let mut meta = transaction.open_table(META)?;

        // In the same transaction as the rows, so that no row is newer than the stamp.
        let stamp = format::encode(VERSION.as_bytes(), &version);
        if meta.get(VERSION)?.is_none_or(|old| old.value() != stamp) {
            meta.insert(VERSION, stamp.as_slice())?;
        }

        for write in batch {
            match write {
                Write::Append { rows, .. } => {
                    for (index, row) in rows {
                        log.insert(*index, row.as_slice())?;
                    }
                }
                Write::Vote { vote, .. } => {
                    let vote = stored::Vote::from(*vote);
                    meta.insert(VOTE, format::encode(VOTE.as_bytes(), &vote).as_slice())?;
                }
                Write::Truncate { from, .. } => {
                    log.retain_in(*from.., |_, _| false)?;
                }
                Write::Purge { upto } => {
                    headwater_node_env::fail_point_blocking!("raft.log.purge");
                    log.retain_in(..=upto.index, |_, _| false)?;
                    let upto = stored::LogId::from(*upto);
                    meta.insert(PURGED, format::encode(PURGED.as_bytes(), &upto).as_slice())?;
                }
                Write::Stamp { .. } | Write::Close { .. } => {}
            }
        }

        if let Some(committed) = committed {
            // Store only a commit point that the log or the purge point covers, or it could not be replayed.
            let last = log.last()?.map(|(key, _)| key.value());
            if last >= Some(committed.index) {
                let committed = stored::LogId::from(committed);
                meta.insert(COMMITTED, format::encode(COMMITTED.as_bytes(), &committed).as_slice())?;
            }
        }
    }

    transaction.commit()?;
    Ok(())
}

fn complete(shared: &Shared, batch: Vec<Write>, result: &io::Result<()>) {
    let copy = || match result {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
    };

    for write in batch {
        match write {
            Write::Append { rows, flushed } => {
                if result.is_ok() {
                    add(&shared.counters.log_entries, rows.len() as u64);
                    if let Some((index, _)) = rows.last() {
                        shared.memory.lock().flushed(*index);
                    }
                }
                flushed.io_completed(copy());
            }
            Write::Vote { done, .. } | Write::Truncate { done, .. } | Write::Stamp { done } => {
                let _ = done.send(copy());
            }
            Write::Purge { upto } => {
                tracing::debug!(upto = upto.index, ok = result.is_ok(), "purged the log");
            }
            Write::Close { done } => {
                let _ = done.send(());
            }
        }
    }
}

/// The numbers of pending votes and entries.
fn contents(batch: &[Write]) -> (usize, usize) {
    batch.iter().fold((0, 0), |(votes, entries), write| match write {
        Write::Vote { .. } => (votes + 1, entries),
        Write::Append { rows, .. } => (votes, entries + rows.len()),
        Write::Truncate { .. } | Write::Purge { .. } | Write::Stamp { .. } | Write::Close { .. } => {
            (votes, entries)
        }
    })
}

/// Tracks disk latency.
#[derive(Default)]
struct LatencyMonitor {
    warnings: LogLimit,
    slowest: Duration,
}

impl LatencyMonitor {
    /// Records a batch that ended at monotonic time `now`.
    fn record(&mut self, shared: &Shared, took: Duration, now: Duration) {
        count(&shared.counters.log_batches);
        add(&shared.counters.log_batch_micros, u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
        if took < SLOW_BATCH {
            return;
        }

        count(&shared.counters.log_batches_slow);
        self.slowest = self.slowest.max(took);
        if self.warnings.admit(now, &[LogBudget::new("slow disk", 1)]).is_some() {
            let slowest_ms = self.slowest.as_millis();
            let slow = shared.counters.snapshot().log_batches_slow;
            tracing::warn!(
                slowest_ms,
                slow,
                "slow disk: raft log writes are delaying elections, creates and placements"
            );
            self.slowest = Duration::ZERO;
        }
    }
}
