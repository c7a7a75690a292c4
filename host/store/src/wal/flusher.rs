//! The WAL's group commit task: batches queued records, pipelines uploads and acknowledges in order.
//!
//! Records that arrive while all upload slots are busy, or while the pacer holds them, form the next group.
//! If object N ends the session, everything from N on fails. Objects below N precede any seal and may still be
//! acknowledged.
//!
//! Nothing can overtake a write in progress. So a huge record that has delayed small ones is followed by a pause
//! in which only small records are written.

use super::format::{self, extents};
use super::pacer::Pacer;
use super::queue::QueuedRecord;
use super::writer::{Durable, Permit, Responder, Shared};
use super::{Extent, Record, WalError};
use crate::memory::budget::SMALL;
use headwater_node_env::serial::WaitMode;
use headwater_node_env::{BoxFuture, add, fail_point, raise};
use headwater_node_metadata::WalSeq;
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
/// Only a larger record causes a pause, so that batching producers keep their throughput.
const HUGE_RECORD: usize = 1 << 20;
/// A write that takes at most this many times as long as the fastest one causes no pause.
const TOLERATED_SLOWDOWN: u32 = 8;
/// The length of a pause, as a multiple of the write that caused it. Most small records then meet no huge one.
const PAUSE_FACTOR: u32 = 2;
const MAX_PAUSE: Duration = Duration::from_millis(500);

type Write = BoxFuture<'static, Result<(), WalError>>;

/// An upload in flight.
struct Upload {
    seq: WalSeq,
    /// Monotonic.
    started: Duration,
    records: Arc<Vec<Record>>,
    extents: Arc<[Extent]>,
    /// Who waits for each record, and its memory.
    waiters: Vec<(Responder, Permit)>,
    proof_waiters: Vec<Responder>,
    /// `None` once it has finished.
    write: Option<Write>,
}

impl Upload {
    fn into_responders(self) -> impl Iterator<Item = Responder> {
        self.waiters.into_iter().map(|(responder, _)| responder).chain(self.proof_waiters)
    }
}

struct Flusher {
    shared: Arc<Shared>,
    max_in_flight: usize,
    group_bytes: usize,
    next: WalSeq,
    pending: VecDeque<Upload>,
    /// Extents of the newest object.
    newest: Option<Arc<[Extent]>>,
    pacer: Pacer,
    /// The hedges that the pacer knows of.
    hedges: u64,
    /// Consecutive groups with a single record.
    single_groups: u64,
    /// Records in the newest group.
    newest_len: usize,
    /// The shortest time that a group has taken.
    fastest: Duration,
    /// The monotonic time until which large records wait.
    paused_until: Duration,
}

enum Step {
    Upload {
        includes_large: bool,
        /// Monotonic.
        now: Duration,
    },
    /// Wait for an upload, a wakeup or the timeout.
    Wait(Option<Duration>),
    Stop,
}

/// Runs until the session is over, or the log is shut down or abandoned.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut flusher = Flusher::new(shared);
    loop {
        match flusher.next_step() {
            Step::Upload { includes_large, now } => flusher.start_upload(includes_large, now),
            Step::Wait(timeout) => flusher.wait(timeout).await,
            // Dropping the flusher aborts the remaining uploads.
            Step::Stop => return,
        }
    }
}

impl Flusher {
    fn new(shared: Arc<Shared>) -> Flusher {
        let interval = shared.settings.interval;
        let max_in_flight = if shared.log.overlaps() {
            shared.settings.in_flight.unwrap_or_else(|| shared.log.in_flight()).max(1)
        } else {
            1
        };

        Flusher {
            max_in_flight,
            group_bytes: shared.settings.object_bytes.min(shared.log.group_bytes()),
            next: WalSeq(shared.durable.load(Ordering::Acquire)),
            pending: VecDeque::new(),
            newest: None,
            pacer: if shared.log.overlaps() { Pacer::new(interval) } else { Pacer::serial(interval) },
            hedges: shared.log.hedges(),
            single_groups: 0,
            newest_len: 0,
            fastest: Duration::MAX,
            paused_until: Duration::ZERO,
            shared,
        }
    }

    /// Decides what to do next, and tells submitters when to wake the flusher.
    fn next_step(&mut self) -> Step {
        let mut queue = self.shared.queue.lock();
        queue.wake_at = None;
        queue.wake_at_submitted = None;

        // The queue of a WAL that has ended is empty.
        let idle = queue.records.is_empty() && queue.proof_waiters.is_empty();
        let stopping = queue.closing || queue.ended.is_some();
        if queue.abandoned || stopping && idle && self.pending.is_empty() {
            return Step::Stop;
        }
        if self.pending.len() >= self.max_in_flight {
            return Step::Wait(None);
        }
        if !queue.records.has_ready() && queue.proof_waiters.is_empty() {
            queue.wake_at = Some(0);
            return Step::Wait(None);
        }

        let now = self.shared.clock.monotonic();
        let is_paused = now < self.paused_until && !stopping && queue.proof_waiters.is_empty();
        let bytes = if is_paused { queue.records.fast.bytes } else { queue.records.bytes() };
        if is_paused && bytes == 0 {
            queue.wake_at = Some(0);
            return Step::Wait(Some(self.paused_until - now));
        }

        let may_wait = !stopping && !queue.is_urgent && bytes < self.group_bytes;
        let oldest_upload = self.pending.front().map(|upload| upload.started);
        match self.pacer.hold(now, queue.records.submitted, oldest_upload).filter(|_| may_wait) {
            Some(hold) => {
                queue.wake_at = Some(self.group_bytes);
                queue.wake_at_submitted = hold.submitted;
                Step::Wait(Some(hold.until - now))
            }
            None => Step::Upload { includes_large: !is_paused, now },
        }
    }

    fn start_upload(&mut self, includes_large: bool, started: Duration) {
        let (group, proof_waiters) = self.take_group(includes_large);
        if group.is_empty() && proof_waiters.is_empty() {
            return; // A concurrent proof found a seal.
        }
        let (records, waiters): (Vec<_>, Vec<_>) =
            group.into_iter().map(|queued| (queued.record, (queued.responder, queued.permit))).collect();

        let seq = self.next;
        self.next = WalSeq(seq.0 + 1);
        self.shared.started.store(self.next.0, Ordering::Relaxed);

        let hedges = self.shared.log.hedges();
        self.pacer.started(started, hedges - self.hedges);
        self.hedges = hedges;
        // Pointers come singly however many writers there are.
        let is_single = matches!(&records[..], [record] if record.pointer.is_none());
        self.single_groups = if is_single { self.single_groups + 1 } else { 0 };
        self.newest_len = records.len();

        let records = Arc::new(records);
        let extents: Arc<[Extent]> = extents(&records).into();
        let before = self.newest.replace(extents.clone());
        let write = self.write(seq, before, records.clone());
        // Overlapping uploads are encoded and signed in parallel.
        let write = Some(if self.shared.log.overlaps() { spawn(write) } else { write });

        let counters = &self.shared.counters;
        add(&counters.overlapping, u64::from(!self.pending.is_empty()));
        self.pending.push_back(Upload { seq, started, records, extents, waiters, proof_waiters, write });
        raise(&counters.in_flight_max, self.pending.len() as u64);
    }

    /// Dequeues the records and proofs of the next group.
    fn take_group(&self, includes_large: bool) -> (Vec<QueuedRecord>, Vec<Responder>) {
        let mut queue = self.shared.queue.lock();
        let group = queue.records.take(self.group_bytes, includes_large);
        queue.is_urgent &= !queue.records.is_empty();
        (group, std::mem::take(&mut queue.proof_waiters))
    }

    fn write(&self, seq: WalSeq, before: Option<Arc<[Extent]>>, records: Arc<Vec<Record>>) -> Write {
        let shared = self.shared.clone();
        let durable = WalSeq(shared.durable.load(Ordering::Acquire));
        let mode = if self.single_groups >= SEQUENTIAL_GROUPS { WaitMode::Spin } else { WaitMode::Park };

        Box::pin(async move {
            let session = shared.session;
            let nonce = shared.nonce;
            let parts = format::encode(session, nonce, seq, durable, before.as_deref(), &records);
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

    /// Acknowledges the contiguous prefix of finished uploads.
    fn acknowledge(&mut self) {
        while let Some(upload) = self.pending.pop_front_if(|upload| upload.write.is_none()) {
            let bytes = upload.records.iter().map(|record| record.bytes.len() as u64).sum();
            let now = self.shared.clock.monotonic();
            let submitted = self.shared.queue.lock().records.submitted;
            let latency = now.saturating_sub(upload.started);
            self.pacer.flushed(latency, bytes);
            self.pacer.acknowledged(now, latency, upload.records.len(), submitted);
            self.pause_after(&upload, bytes, now);
            self.count_group(&upload, bytes);

            let seq = upload.seq;
            let expected = self.shared.durable.load(Ordering::Relaxed);
            headwater_node_env::invariant!(
                seq.0 == expected,
                "WAL group {seq} has become durable in place of {expected}"
            );
            self.shared.sink.durable(seq, &upload.records);
            let bytes = upload.records.iter().map(Record::appended).sum();
            self.shared.ledger.lock().push_back(Durable { seq, bytes, extents: upload.extents.clone() });
            self.shared.durable.store(seq.0 + 1, Ordering::Release);

            for responder in upload.into_responders() {
                // The receiver may have been dropped.
                let _ = responder.send(Ok(seq));
            }
        }
    }

    /// Pauses large records if the group has a huge one that delayed a small record of another stream.
    fn pause_after(&mut self, upload: &Upload, bytes: u64, now: Duration) {
        let took = now.saturating_sub(upload.started);
        self.fastest = self.fastest.min(took);
        if bytes <= HUGE_RECORD as u64 || took <= self.fastest * TOLERATED_SLOWDOWN {
            return;
        }
        let Some(huge) = upload.records.iter().find(|record| record.bytes.len() > HUGE_RECORD) else {
            return;
        };

        let is_delayed = |record: &Record| record.size() <= SMALL && record.stream != huge.stream;
        let mut taken = self.pending.iter().chain([upload]).flat_map(|upload| upload.records.iter());
        if taken.any(is_delayed) || self.shared.queue.lock().records.fast.records().any(is_delayed) {
            self.paused_until = self.paused_until.max(now + (took * PAUSE_FACTOR).min(MAX_PAUSE));
        }
    }

    fn count_group(&self, upload: &Upload, bytes: u64) {
        let counters = &self.shared.counters;
        add(&counters.objects, 1);
        add(&counters.records, upload.records.len() as u64);
        add(&counters.bytes, bytes);
        add(&counters.empty, u64::from(upload.records.is_empty()));
        add(&counters.proofs, upload.proof_waiters.len() as u64);
        raise(&counters.largest_group, upload.records.len() as u64);
    }

    /// Ends the session and fails every upload at or after `from`.
    fn end(&mut self, from: WalSeq, error: WalError) {
        while let Some(upload) = self.pending.pop_back_if(|upload| upload.seq >= from) {
            reject(&self.shared, upload.into_responders(), &error);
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
            reject(&self.shared, upload.into_responders(), &error);
        }
        finish(&self.shared, error);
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
        let before = shared.queue.lock().records.bytes();
        tokio::task::yield_now().await;
        if shared.queue.lock().records.bytes() == before {
            return;
        }
    }
}

/// Stops accepting records. The first error is kept as the reason.
pub(super) fn finish(shared: &Shared, error: WalError) {
    let (waiting, proof_waiters, error) = {
        let mut queue = shared.queue.lock();
        let error = queue.ended.get_or_insert(error).clone();
        (queue.records.clear(), std::mem::take(&mut queue.proof_waiters), error)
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
