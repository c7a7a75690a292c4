//! The WAL's group commit task: batches queued records, pipelines uploads and acknowledges in order.
//!
//! Records that arrive while all upload slots are busy, or before the interval has passed, form the next group.
//! If object N ends the session, everything from N on fails. Objects below N precede any seal and may still be
//! acknowledged.

use super::format::{self, extents};
use super::writer::{Durable, Permit, QueuedRecord, Responder, Shared};
use super::{Extent, Record, WalError};
use headwater_env::serial::WaitMode;
use headwater_env::{BoxFuture, add, fail_point, raise};
use headwater_metadata::WalSeq;
use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::JoinSet;

/// This many consecutive groups of one record indicate a sequential writer, whose throughput is set by latency.
const SEQUENTIAL_GROUPS: u64 = 4;
/// A file WAL's group of at least this many records indicates a busy node.
const BUSY_GROUP: usize = 16;
/// How often a busy node lets other tasks add records before it starts the next group.
const GATHER_ROUNDS: usize = 4;

type Write = BoxFuture<'static, Result<(), WalError>>;

/// An upload in flight.
struct Upload {
    seq: WalSeq,
    records: Arc<Vec<Record>>,
    extents: Arc<[Extent]>,
    responders: Vec<Responder>,
    proof_waiters: Vec<Responder>,
    _memory: Vec<Permit>,
    /// `None` once it has finished.
    write: Option<Write>,
}

struct Flusher {
    shared: Arc<Shared>,
    max_in_flight: usize,
    group_bytes: usize,
    next: WalSeq,
    pending: VecDeque<Upload>,
    /// Extents of the newest object.
    newest: Option<Arc<[Extent]>>,
    /// The monotonic time at which the interval ends.
    not_before: Duration,
    /// Consecutive groups with a single record.
    single_groups: u64,
    /// Records in the newest group.
    newest_len: usize,
}

enum Step {
    Upload,
    /// Wait for an upload, a wakeup or the timeout.
    Wait(Option<Duration>),
    Stop,
}

/// Runs until the session is over, or the log is shut down or abandoned.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut flusher = Flusher {
        shared: shared.clone(),
        max_in_flight: match shared.log.overlaps() {
            true => shared.settings.in_flight.unwrap_or_else(|| shared.log.in_flight()).max(1),
            false => 1,
        },
        group_bytes: shared.settings.object_bytes.min(shared.log.group_bytes()),
        next: WalSeq(shared.durable.load(Ordering::Acquire)),
        pending: VecDeque::new(),
        newest: None,
        not_before: Duration::ZERO,
        single_groups: 0,
        newest_len: 0,
    };
    loop {
        match flusher.next_step() {
            Step::Upload => flusher.start_upload(),
            Step::Wait(timeout) => flusher.wait(timeout).await,
            // Dropping the flusher aborts the remaining uploads.
            Step::Stop => return,
        }
    }
}

/// Runs a write in its own task, which is aborted if the returned future is dropped.
fn spawn(write: Write) -> Write {
    let mut task = JoinSet::new();
    task.spawn(write);
    Box::pin(async move {
        let joined = task.join_next().await.expect("the set has one task");
        joined.unwrap_or_else(|error| Err(WalError::Failed(format!("WAL upload failed: {error}").into())))
    })
}

/// Yields while the queue grows. A flush takes as much CPU time as several appends, so a busy node gains from
/// fewer and larger groups.
async fn gather(shared: &Shared) {
    for _ in 0..GATHER_ROUNDS {
        let before = shared.queue.lock().bytes;
        tokio::task::yield_now().await;
        if shared.queue.lock().bytes == before {
            return;
        }
    }
}

impl Flusher {
    /// Decides what to do next, and tells submitters when to wake the flusher.
    fn next_step(&self) -> Step {
        let delay = self.not_before.saturating_sub(self.shared.clock.monotonic());
        let mut queue = self.shared.queue.lock();
        queue.wake_at = None;
        // The queue of a WAL that has ended is empty.
        let idle = queue.records.is_empty() && queue.proof_waiters.is_empty();
        let stopping = queue.closing || queue.ended.is_some();
        if queue.abandoned || stopping && idle && self.pending.is_empty() {
            Step::Stop
        } else if self.pending.len() >= self.max_in_flight {
            Step::Wait(None)
        } else if idle {
            queue.wake_at = Some(0);
            Step::Wait(None)
        } else if delay.is_zero() || stopping || queue.is_urgent || queue.bytes >= self.group_bytes {
            Step::Upload
        } else {
            queue.wake_at = Some(self.group_bytes);
            Step::Wait(Some(delay))
        }
    }

    async fn wait(&mut self, timeout: Option<Duration>) {
        let shared = self.shared.clone();
        let expired = async {
            match timeout {
                Some(timeout) => shared.clock.sleep(timeout).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            (seq, result) = poll_fn(|cx| self.poll_uploads(cx)) => match result {
                Ok(()) => {
                    self.acknowledge();
                    if self.newest_len >= BUSY_GROUP && !shared.log.overlaps() {
                        gather(&shared).await;
                    }
                }
                Err(error) => self.end(seq, error),
            },
            () = shared.wake.notified() => {}
            () = expired => {}
        }
    }

    fn poll_uploads(&mut self, cx: &mut Context<'_>) -> Poll<(WalSeq, Result<(), WalError>)> {
        for upload in &mut self.pending {
            if let Some(Poll::Ready(result)) = upload.write.as_mut().map(|write| write.as_mut().poll(cx)) {
                upload.write = None;
                return Poll::Ready((upload.seq, result));
            }
        }
        Poll::Pending
    }

    /// Dequeues the records and proofs of the next group.
    fn take_group(&self) -> (Vec<QueuedRecord>, Vec<Responder>) {
        let mut queue = self.shared.queue.lock();
        let (mut count, mut bytes) = (0, 0);
        for size in queue.records.iter().map(|queued| queued.record.size()) {
            if count > 0 && bytes + size > self.group_bytes {
                break;
            }
            count += 1;
            bytes += size;
        }
        queue.bytes -= bytes;
        queue.is_urgent &= count < queue.records.len();
        (queue.records.drain(..count).collect(), std::mem::take(&mut queue.proof_waiters))
    }

    fn start_upload(&mut self) {
        let (group, proof_waiters) = self.take_group();
        if group.is_empty() && proof_waiters.is_empty() {
            return; // A concurrent proof found a seal.
        }
        let (records, responders, memory): (Vec<_>, Vec<_>, Vec<_>) =
            group.into_iter().map(|queued| (queued.record, queued.responder, queued.permit)).collect();
        let seq = self.next;
        self.next = WalSeq(seq.0 + 1);
        self.shared.started.store(self.next.0, Ordering::Relaxed);
        self.not_before = self.shared.clock.monotonic() + self.shared.settings.interval;
        self.single_groups = if records.len() == 1 { self.single_groups + 1 } else { 0 };
        self.newest_len = records.len();
        let records = Arc::new(records);
        let extents: Arc<[Extent]> = extents(&records).into();
        let before = self.newest.replace(extents.clone());
        let write = self.write(seq, before, records.clone());
        // Overlapping uploads are encoded and signed in parallel.
        let write = Some(if self.shared.log.overlaps() { spawn(write) } else { write });
        let counters = &self.shared.counters;
        add(&counters.overlapping, u64::from(!self.pending.is_empty()));
        self.pending.push_back(Upload {
            seq,
            records,
            extents,
            responders,
            proof_waiters,
            _memory: memory,
            write,
        });
        raise(&counters.in_flight_max, self.pending.len() as u64);
    }

    fn write(&self, seq: WalSeq, before: Option<Arc<[Extent]>>, records: Arc<Vec<Record>>) -> Write {
        let shared = self.shared.clone();
        let durable = WalSeq(shared.durable.load(Ordering::Acquire));
        let version = *shared.version.lock();
        let mode = if self.single_groups >= SEQUENTIAL_GROUPS { WaitMode::Spin } else { WaitMode::Park };
        Box::pin(async move {
            let (session, nonce) = (shared.session, shared.nonce);
            let parts = format::encode_as(version, session, nonce, seq, durable, before.as_deref(), &records);
            fail_point!("store.wal.before_put");
            // Planted bug: see tests/simulation/workloads/planted.rs.
            fail_point!("bug.ack_before_put", {
                tokio::spawn(async move { shared.log.write(seq, parts, mode).await });
                return Ok(());
            });
            let written = shared.log.write(seq, parts, mode).await;
            fail_point!("store.wal.after_put");
            written
        })
    }

    /// Acknowledges the contiguous prefix of finished uploads.
    fn acknowledge(&mut self) {
        while let Some(upload) = self.pending.pop_front_if(|upload| upload.write.is_none()) {
            let counters = &self.shared.counters;
            let bytes = upload.records.iter().map(|record| record.bytes.len() as u64).sum();
            add(&counters.objects, 1);
            add(&counters.records, upload.records.len() as u64);
            add(&counters.bytes, bytes);
            add(&counters.empty, u64::from(upload.records.is_empty()));
            add(&counters.proofs, upload.proof_waiters.len() as u64);
            raise(&counters.largest_group, upload.records.len() as u64);
            self.shared.sink.durable(upload.seq, &upload.records);
            let durable = Durable { seq: upload.seq, bytes, extents: upload.extents };
            self.shared.ledger.lock().push_back(durable);
            self.shared.durable.store(upload.seq.0 + 1, Ordering::Release);
            for responder in upload.responders.into_iter().chain(upload.proof_waiters) {
                // The receiver may have been dropped.
                let _ = responder.send(Ok(upload.seq));
            }
        }
    }

    /// Ends the session and fails every upload at or after `from`.
    fn end(&mut self, from: WalSeq, error: WalError) {
        while let Some(upload) = self.pending.pop_back_if(|upload| upload.seq >= from) {
            reject(&self.shared, upload.responders.into_iter().chain(upload.proof_waiters), &error);
        }
        finish(&self.shared, error);
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        let closed = {
            let queue = self.shared.queue.lock();
            queue.closing || queue.abandoned
        };
        let error = if closed { WalError::Shutdown } else { WalError::Failed("flusher task exited".into()) };
        for upload in self.pending.drain(..) {
            reject(&self.shared, upload.responders.into_iter().chain(upload.proof_waiters), &error);
        }
        finish(&self.shared, error);
    }
}

/// Stops accepting records. The first error is kept as the reason.
pub(super) fn finish(shared: &Shared, error: WalError) {
    let (waiting, proof_waiters, error) = {
        let mut queue = shared.queue.lock();
        let error = queue.ended.get_or_insert(error).clone();
        queue.bytes = 0;
        (std::mem::take(&mut queue.records), std::mem::take(&mut queue.proof_waiters), error)
    };
    reject(shared, waiting.into_iter().map(|waiting| waiting.responder).chain(proof_waiters), &error);
    shared.memory.close();
    shared.ended.send_if_modified(|ended| {
        let first = ended.is_none();
        ended.get_or_insert(error);
        first
    });
}

fn reject(shared: &Shared, responders: impl Iterator<Item = Responder>, error: &WalError) {
    for responder in responders {
        add(&shared.counters.refused, 1);
        // The receiver may have been dropped.
        let _ = responder.send(Err(error.clone()));
    }
}
