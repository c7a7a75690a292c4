//! The batching, idempotent producer.

use crate::batch::{BATCH_BYTES, Batch, Record};
use crate::protocol::{PRODUCER_EPOCH, PRODUCER_ID, PRODUCER_SEQ, is_json};
use crate::{Error, ErrorKind, Result, Stream};
use http::{StatusCode, header};
use std::collections::VecDeque;
use std::fmt;
use tokio::sync::watch;

/// Batches that wait behind the one in flight, by default.
const MAX_QUEUED: usize = 4;

/// Appends records in order and exactly once, across retries and failovers.
///
/// A background task sends one batch at a time. Records that arrive meanwhile form the next batch, of up to
/// 512 KiB, so an idle producer adds no delay. Call [`flush`](Producer::flush) to know that records are durable:
/// a dropped producer keeps sending its queue, but nobody learns the outcome.
///
/// A producer stops for good when a batch is rejected or the
/// [reconnect timeout](crate::Builder::reconnect_timeout) passes. The first [`stored`](Producer::stored) records
/// are then durable. The next batch may have been stored as a whole, and no later one was sent.
pub struct Producer {
    state: watch::Sender<State>,
    json: bool,
    max_queued: usize,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Batch>,
    accepted: u64,
    stored: u64,
    next_offset: Option<String>,
    error: Option<Error>,
    dropped: bool,
}

impl Producer {
    pub(crate) fn start(stream: Stream, content_type: String, name: Option<(String, u64)>) -> Producer {
        let producer = Producer {
            state: watch::Sender::new(State::default()),
            json: is_json(&content_type),
            max_queued: MAX_QUEUED,
        };
        let is_named = name.is_some();
        let (id, epoch) = name.unwrap_or_default();
        tokio::spawn(
            Sender { state: producer.state.clone(), stream, content_type, id, epoch, is_named }.run(),
        );
        producer
    }

    /// Sets the approximate size of the queue.
    #[doc(hidden)]
    #[must_use]
    pub fn with_buffer(mut self, bytes: usize) -> Producer {
        self.max_queued = (bytes / BATCH_BYTES).max(1);
        self
    }

    /// Queues a record of up to 32 MiB. Waits only while the queue is full. This is cancel safe.
    ///
    /// On a JSON stream, a record is one message, even if it is an array. An
    /// [invalid](ErrorKind::InvalidInput) record is rejected here and does not stop the producer.
    pub async fn send(&self, record: impl AsRef<[u8]>) -> Result<()> {
        let record = Record::new(record.as_ref(), self.json)?;
        loop {
            let mut outcome = Ok(false);
            self.state.send_if_modified(|state| {
                let was_empty = state.queue.is_empty();
                outcome = state.try_push(&record, self.max_queued);
                // Only an idle sender waits for a record.
                was_empty
            });
            if outcome? {
                return Ok(());
            }
            wait(&self.state, |state| state.queue.len() < self.max_queued || state.error.is_some()).await;
        }
    }

    /// Waits until all records queued so far are durable. Returns an offset at or after their end, or `None` if
    /// there were none.
    pub async fn flush(&self) -> Result<Option<String>> {
        let accepted = self.state.borrow().accepted;
        wait(&self.state, |state| state.stored >= accepted || state.error.is_some()).await;
        let state = self.state.borrow();
        match &state.error {
            Some(error) if state.stored < accepted => Err(error.clone()),
            _ => Ok(state.next_offset.clone()),
        }
    }

    /// The number of records that are known to be durable.
    pub fn stored(&self) -> u64 {
        self.state.borrow().stored
    }

    /// Resolves when the producer has stopped. Select on it while waiting for input.
    pub async fn failed(&self) -> Error {
        wait(&self.state, |state| state.error.is_some()).await;
        self.state.borrow().error.clone().expect("an error is never cleared")
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.state.send_modify(|state| state.dropped = true);
    }
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").field("stored", &self.stored()).finish_non_exhaustive()
    }
}

impl State {
    /// Returns `false` if the queue is full.
    fn try_push(&mut self, record: &Record<'_>, max_queued: usize) -> Result<bool> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        if !self.queue.back_mut().is_some_and(|batch| batch.try_add(record)) {
            if self.queue.len() >= max_queued {
                return Ok(false);
            }
            self.queue.push_back(Batch::new(record));
        }
        self.accepted += 1;
        Ok(true)
    }
}

async fn wait(state: &watch::Sender<State>, condition: impl FnMut(&State) -> bool) {
    // The channel cannot close while `state` is borrowed.
    let _ = state.subscribe().wait_for(condition).await;
}

/// The background task of a producer.
struct Sender {
    state: watch::Sender<State>,
    stream: Stream,
    content_type: String,
    id: String,
    epoch: u64,
    is_named: bool,
}

impl Sender {
    async fn run(mut self) {
        for seq in 0.. {
            wait(&self.state, |state| !state.queue.is_empty() || state.dropped).await;
            let mut next = None;
            self.state.send_modify(|state| next = state.queue.pop_front());
            let Some(batch) = next else { return };
            if seq == 0 && !self.is_named {
                // Drawn only now, so that earlier copies of the process are different producers.
                self.id = format!("headwater-{:032x}", self.stream.session.env.entropy.u128());
            }

            let records = batch.records;
            match self.append(batch, seq).await {
                Ok(offset) => self.state.send_modify(|state| {
                    state.stored += records;
                    state.next_offset = Some(offset);
                }),
                Err(error) => return self.state.send_modify(|state| state.error = Some(error)),
            }
        }
    }

    async fn append(&self, batch: Batch, seq: u64) -> Result<String> {
        let mut request = self.stream.post(&self.stream.path);
        (request.idempotent, request.unattended, request.body) = (true, true, batch.into_body().into());
        request.header(header::CONTENT_TYPE, &self.content_type)?;
        request.header(PRODUCER_ID, &self.id)?;
        request.header(PRODUCER_EPOCH, &self.epoch.to_string())?;
        request.header(PRODUCER_SEQ, &seq.to_string())?;
        let response = self.stream.session.send(&request).await?;
        // The server would silently drop the records of a producer that restarts with its old epoch.
        let is_behind = response.header(&PRODUCER_SEQ).and_then(|it| it.parse::<u64>().ok()) > Some(seq);
        let is_duplicate = response.status == StatusCode::NO_CONTENT;
        if self.is_named && is_duplicate && (is_behind || !response.repeated) {
            let message = format!("producer `{}` has already used epoch {}", self.id, self.epoch);
            return Err(Error::new(ErrorKind::Fenced, message).hint("start it with a higher epoch"));
        }
        if is_behind {
            let message =
                format!("cannot append to {}: a copy of this process uses the producer", self.stream.path);
            return Err(Error::new(ErrorKind::Fenced, message).hint("start a new producer"));
        }
        response.next_offset()
    }
}

/// A task that is cancelled, because its runtime shuts down, must not leave callers waiting.
impl Drop for Sender {
    fn drop(&mut self) {
        self.state.send_modify(|state| {
            state
                .error
                .get_or_insert_with(|| Error::new(ErrorKind::Interrupted, "the producer's task has ended"));
        });
    }
}
