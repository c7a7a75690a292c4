//! Appends: memory first, then one step under the stream's lock (`open.rs`), then the wait for the log.
//!
//! No metadata command is on this path once the stream is open. An answer that follows from records
//! that are not durable yet waits until they are.

use super::Inner;
use super::api::{Append, Appended, StreamError};
use super::open::{Ended, OpenStream, Phase, Published, Submitted};
use super::tail::may_be_early;
use headwater_env::{add, count, fail_point};
use headwater_metadata::{Position, StreamId};
use headwater_node_protocol::limits::MAX_BODY;
use headwater_store::{Permit, WalError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// The requests of a producer overtake each other, since they take different connections and different ways: one
/// that comes too early is not refused before the missing ones had so long to come.
const EARLY: Duration = Duration::from_millis(200);

/// The most bytes that one append may have, as it is stored: JSON of many short messages is half as long again as
/// the body.
pub(super) const APPEND_LIMIT: u64 = 2 * MAX_BODY as u64;

/// What a record costs beside its bytes, about.
const OVERHEAD: usize = 256;

impl Inner {
    pub(super) async fn append(
        self: &Arc<Self>,
        id: StreamId,
        append: Append,
    ) -> Result<Appended, StreamError> {
        let until = self.deadline();
        let mut patience = None;
        loop {
            let in_use = self.open(id).await?;
            let stream = in_use.stream();
            let (permit, memory) = self.reserve(&append, until).await?;
            // It may have taken a while to get the memory.
            if self.is_expired(stream) {
                continue;
            }
            match stream.submit(&append, permit, memory, &self.wal, self.now(), self.latest_ms()) {
                Ok(Submitted::Logged { ticket, admitted }) => {
                    fail_point!("stream.append.submitted");
                    let ticket = self.env.timeout(self.left(until), ticket).await;
                    self.logged(ticket)?;
                    count(&self.counters.appends);
                    add(&self.counters.append_bytes, admitted.bytes.len() as u64);
                    let producer = append.producer.as_ref().map(|p| (p.epoch, p.seq));
                    return Ok(Appended {
                        tail: admitted.end(),
                        eof: admitted.eof,
                        duplicate: false,
                        producer,
                    });
                }
                Ok(Submitted::Duplicate(appended)) => {
                    self.durable(stream, appended.tail, appended.eof, until).await?;
                    count(&self.counters.duplicates);
                    return Ok(appended);
                }
                Ok(Submitted::NotServing) => {
                    let stream = stream.clone();
                    drop(in_use);
                    self.wait_phase(&stream, until).await?;
                }
                Err(refusal) => {
                    if may_be_early(&refusal) && self.waits_for_earlier(stream, &append, &mut patience).await
                    {
                        continue;
                    }
                    count(&self.counters.refused);
                    return Err(self.refuse(stream, refusal, until).await?);
                }
            }
        }
    }

    /// Whether it is worth judging an append again that came before others of its producer. Waits for those.
    async fn waits_for_earlier(
        &self,
        stream: &OpenStream,
        append: &Append,
        patience: &mut Option<Duration>,
    ) -> bool {
        let (Some(producer), now) = (&append.producer, self.env.clock.monotonic()) else { return false };
        let end = *patience.get_or_insert_with(|| {
            count(&self.counters.early);
            now + EARLY
        });
        let left = end.saturating_sub(now);
        if !left.is_zero() {
            Box::pin(stream.next_taken(producer, &self.env, left)).await;
        }
        !left.is_zero()
    }

    /// Memory for the record, in the log and until it is committed. Waits while the node is behind.
    async fn reserve(
        &self,
        append: &Append,
        until: Duration,
    ) -> Result<(Permit, OwnedSemaphorePermit), StreamError> {
        let len = append.body.as_ref().map_or(0, |bytes| bytes.len());
        if len as u64 > APPEND_LIMIT {
            return Err(StreamError::TooLarge { limit: APPEND_LIMIT });
        }
        let names =
            append.producer.as_ref().map_or(0, |p| p.id.len()) + append.seq.as_ref().map_or(0, String::len);
        let size = len + names + OVERHEAD;
        let amount = u32::try_from(size.min(self.options.uncommitted_bytes)).unwrap_or(u32::MAX);
        let both = async {
            let memory =
                self.memory.clone().acquire_many_owned(amount).await.map_err(|_| StreamError::Fenced)?;
            let permit = self.wal.reserve(size).await.map_err(|error| self.wal_error(error))?;
            Ok((permit, memory))
        };
        match self.env.timeout(self.left(until), both).await {
            Some(result) => result,
            None => {
                count(&self.counters.backpressure);
                Err(StreamError::unavailable(
                    "too much waits to be committed: the shared store is slow, or the cluster has no quorum",
                ))
            }
        }
    }

    /// What became of a record that was handed to the log.
    fn logged(&self, ticket: Option<Result<impl Sized, WalError>>) -> Result<(), StreamError> {
        match ticket {
            Some(Ok(_)) => Ok(()),
            // A successor may have found it in the log, sealed or not.
            Some(Err(error)) => Err(StreamError::OutcomeUnknown(match self.wal_error(error) {
                StreamError::Fenced => {
                    "this node was fenced, and another one has its streams or will have them"
                }
                _ => "the node is stopping",
            })),
            None => Err(StreamError::OutcomeUnknown("the store does not answer")),
        }
    }

    fn wal_error(&self, error: WalError) -> StreamError {
        match error {
            WalError::Fenced { .. } | WalError::Failed(_) => {
                self.end_session();
                StreamError::Fenced
            }
            WalError::TooLarge { limit, .. } => StreamError::TooLarge { limit: limit as u64 },
            WalError::Shutdown => StreamError::unavailable("the node is stopping"),
        }
    }

    /// Waits until the stream is durable up to `tail`, and its closing when `eof`.
    async fn durable(
        &self,
        stream: &OpenStream,
        tail: Position,
        eof: bool,
        until: Duration,
    ) -> Result<(), StreamError> {
        let reached = |p: &Published| p.durable >= tail && (p.eof || !eof);
        let mut watch = stream.watch();
        let seen = watch.wait_for(|p| reached(p) || matches!(p.phase, Phase::Ended(_)));
        match self.env.timeout(self.left(until), seen).await {
            Some(Ok(p)) if reached(&p) => Ok(()),
            Some(Ok(p)) if p.phase == Phase::Ended(Ended::Deleted) => Err(self.deleted(stream.id)),
            Some(_) => Err(StreamError::Fenced),
            None => Err(StreamError::unavailable("the store does not answer")),
        }
    }

    /// A refusal is given only when the state that it follows from is durable and known to be the newest,
    /// unless it follows from the request alone.
    async fn refuse(
        &self,
        stream: &OpenStream,
        refusal: StreamError,
        until: Duration,
    ) -> Result<StreamError, StreamError> {
        let by_request = matches!(
            &refusal,
            StreamError::ContentTypeMissing
                | StreamError::EmptyBody
                | StreamError::InvalidBody(_)
                | StreamError::TooLarge { .. }
        );
        if !by_request {
            let closed = matches!(refusal, StreamError::Closed { .. });
            self.durable(stream, stream.assigned(), closed, until).await?;
            self.prove_for(stream).await?;
        }
        Ok(refusal)
    }
}
