//! The WAL's group commit task: batches queued records, pipelines uploads and acknowledges in order.
//!
//! There is no timer. Records that arrive while all upload slots are busy form the next group. If object N
//! ends the session, everything from N on fails. Objects below N precede any seal and may still be
//! acknowledged.

use super::format::{self, extents};
use super::writer::{Durable, Permit, Responder, Shared};
use super::{Extent, Record, WalError};
use headwater_env::{add, fail_point, raise};
use headwater_metadata::WalSeq;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::task::{AbortHandle, JoinSet};

/// An upload in flight.
struct Upload {
    seq: WalSeq,
    records: Arc<[Record]>,
    extents: Arc<[Extent]>,
    responders: Vec<Responder>,
    proof_waiters: Vec<Responder>,
    _memory: Vec<Permit>,
    done: bool,
    task: AbortHandle,
}

struct Flusher {
    shared: Arc<Shared>,
    next: WalSeq,
    pending: VecDeque<Upload>,
    uploads: JoinSet<(WalSeq, Result<(), WalError>)>,
    /// Extents of the newest object.
    newest: Option<Arc<[Extent]>>,
    stopped: bool,
}

/// Runs until the session is over, or the log is shut down or abandoned.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut flusher = Flusher {
        shared: shared.clone(),
        next: WalSeq(0),
        pending: VecDeque::new(),
        uploads: JoinSet::new(),
        newest: None,
        stopped: false,
    };
    let in_flight = match shared.log.overlaps() {
        true => shared.options.in_flight.unwrap_or_else(|| shared.log.in_flight()).max(1),
        false => 1,
    };
    loop {
        while !flusher.stopped && flusher.pending.len() < in_flight && flusher.start_upload() {}
        let (idle, closing, abandoned) = {
            let queue = shared.queue.lock();
            flusher.stopped |= queue.ended.is_some();
            (queue.records.is_empty() && queue.proof_waiters.is_empty(), queue.closing, queue.abandoned)
        };
        if abandoned || flusher.stopped && flusher.pending.is_empty() {
            break;
        }
        if closing && idle && flusher.pending.is_empty() {
            break;
        }
        tokio::select! {
            biased;
            Some(joined) = flusher.uploads.join_next() => flusher.finish_upload(joined),
            () = shared.wake.notified() => {}
        }
    }
    // Dropping the flusher aborts the remaining uploads.
}

impl Flusher {
    /// Starts the next upload. Returns false if nothing is queued.
    fn start_upload(&mut self) -> bool {
        let (mut records, mut responders, mut memory) = (Vec::new(), Vec::new(), Vec::new());
        let mut bytes = 0;
        let proof_waiters = {
            let mut queue = self.shared.queue.lock();
            while let Some(first) = queue.records.front() {
                let size = first.record.size();
                if bytes > 0 && bytes + size > self.shared.options.object_bytes {
                    break;
                }
                bytes += size;
                if let Some(waiting) = queue.records.pop_front() {
                    records.push(waiting.record);
                    responders.push(waiting.responder);
                    memory.push(waiting.permit);
                }
            }
            std::mem::take(&mut queue.proof_waiters)
        };
        if records.is_empty() && proof_waiters.is_empty() {
            return false;
        }
        let seq = self.next;
        self.next = WalSeq(seq.0 + 1);
        let records: Arc<[Record]> = records.into();
        let extents: Arc<[Extent]> = extents(&records).into();
        let before = self.newest.replace(extents.clone());
        let (shared, group) = (self.shared.clone(), records.clone());
        let durable = WalSeq(shared.durable.load(Ordering::Acquire));
        let task = self.uploads.spawn(async move {
            let (session, nonce) = (shared.session, shared.nonce);
            let parts = format::encode(session, nonce, seq, durable, before.as_deref(), &group);
            fail_point!("store.wal.before_put");
            // Planted bug: see tests/simulation/planted.rs.
            fail_point!("bug.ack_before_put", {
                tokio::spawn(async move { shared.log.write(seq, parts).await });
                return (seq, Ok(()));
            });
            let written = shared.log.write(seq, parts).await;
            fail_point!("store.wal.after_put");
            (seq, written)
        });
        let counters = &self.shared.counters;
        add(&counters.overlapping, u64::from(!self.pending.is_empty()));
        self.pending.push_back(Upload {
            seq,
            records,
            extents,
            responders,
            proof_waiters,
            _memory: memory,
            done: false,
            task,
        });
        raise(&counters.in_flight_max, self.pending.len() as u64);
        true
    }

    /// Handles a finished upload.
    fn finish_upload(&mut self, joined: Result<(WalSeq, Result<(), WalError>), tokio::task::JoinError>) {
        match joined {
            Ok((seq, Ok(()))) => {
                if let Some(upload) = self.pending.iter_mut().find(|upload| upload.seq == seq) {
                    upload.done = true;
                }
                self.acknowledge();
            }
            Ok((seq, Err(error))) => self.end(seq, error),
            Err(error) if error.is_cancelled() => {}
            Err(error) => {
                // We do not know which upload panicked, so fail all unacknowledged ones.
                let first = self.pending.front().map_or(self.next, |upload| upload.seq);
                self.end(first, WalError::Failed(format!("an upload panicked: {error}").into()));
            }
        }
    }

    /// Acknowledges the contiguous prefix of finished uploads.
    fn acknowledge(&mut self) {
        while self.pending.front().is_some_and(|upload| upload.done) {
            let Some(upload) = self.pending.pop_front() else { return };
            let counters = &self.shared.counters;
            let bytes = upload.records.iter().map(|record| record.bytes.len() as u64).sum();
            add(&counters.objects, 1);
            add(&counters.records, upload.records.len() as u64);
            add(&counters.bytes, bytes);
            add(&counters.empty, u64::from(upload.records.is_empty()));
            add(&counters.proofs, upload.proof_waiters.len() as u64);
            raise(&counters.largest_group, upload.records.len() as u64);
            self.shared.sink.durable(upload.seq, &upload.records);
            let durable = Durable { seq: upload.seq, bytes, extents: upload.extents.to_vec() };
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
        self.stopped = true;
        while self.pending.back().is_some_and(|upload| upload.seq >= from) {
            let Some(upload) = self.pending.pop_back() else { break };
            upload.task.abort();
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
