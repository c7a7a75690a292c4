//! The append path: reserve memory, submit under the stream's lock, then wait for the WAL.
//!
//! Appending to an open stream needs no metadata command. A response that depends on pending records waits
//! until they are durable.

use crate::api::{Append, Appended, StreamError};
use crate::open::{Ended, OpenStream, Phase, Published, Submitted};
use crate::usage::InUse;
use crate::write::large::Uploader;
use crate::write::tail::may_be_early;
use crate::{Inner, Now};
use headwater_node_env::{add, boxed, count, fail_point};
use headwater_node_metadata::{Expiry, Position, StreamId};
use headwater_node_protocol::limits::MAX_BODY;
use headwater_node_store::{Permit, WalError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

const WAL_REMOVED: &str = "the node's write-ahead log was removed from the store";

/// How long an out-of-order producer request waits for its predecessors. Requests are reordered when they use
/// different connections or routes.
const REORDER_TIMEOUT: Duration = Duration::from_millis(200);

/// Maximum stored size of an append. JSON with many short messages grows by half when stored.
pub(crate) const APPEND_LIMIT: u64 = 2 * MAX_BODY as u64;

/// Approximate memory overhead of a record.
const RECORD_OVERHEAD: usize = 256;

/// What one record needs to be logged.
pub(crate) struct Reservation<'a> {
    /// Memory, held until the record is durable.
    pub wal: Permit,
    /// Memory, held until the record is committed.
    pub uncommitted: OwnedSemaphorePermit,
    /// Set if the record is to be written once.
    pub uploader: Option<&'a Uploader>,
}

impl Inner {
    /// Implements [`Streams::append`](crate::Streams::append).
    pub(crate) async fn append(
        self: &Arc<Self>,
        id: StreamId,
        append: Append,
        placed: &(dyn Fn() + Sync),
    ) -> Result<Appended, StreamError> {
        let deadline = self.deadline();
        let mut reorder_deadline = None;

        // Uncommon branches are boxed, because every request allocates and moves this future.
        loop {
            self.check_session()?;
            let in_use = match self.try_open(id) {
                Some(in_use) => in_use,
                None => boxed(|| self.open(id)).await?,
            };
            let stream = in_use.stream();

            let size = reservation_size(&append)?;
            let mut reservation = match self.try_reserve(size) {
                Some(reservation) => reservation,
                None => {
                    self.restart_timer(stream);
                    boxed(|| self.reserve(size, deadline)).await?
                }
            };

            reservation.uploader = self.uploader_for(body_len(&append));

            // The stream may have expired while we waited for memory.
            if stream.expiry() != Expiry::Never && self.is_expired(stream) {
                continue;
            }
            let cluster_ms = self.latest_ms();
            // Recovery takes a record's age from its timestamp, so a wrong clock could drop it early.
            if cluster_ms.is_none() && self.log.view().retention(id).age.is_some() {
                drop(reservation);
                boxed(|| self.wait_cluster_ms(deadline)).await?;
                continue;
            }

            let wall_ms = cluster_ms.unwrap_or_else(|| self.env.now_ms());
            let now = Now { wall_ms, monotonic: self.env.clock.monotonic() };
            match stream.submit(&append, reservation, &self.wal, &self.ledger, now, cluster_ms) {
                Ok(Submitted::Logged { ticket, start, end }) => {
                    placed();
                    fail_point!("stream.append.submitted");

                    let ticket = self.env.timeout_at(deadline, ticket).await;
                    self.restart_timer(stream);
                    self.ticket_result(ticket)?;

                    count(&self.counters.appends);
                    add(&self.counters.append_bytes, end.0 - start.0);
                    if stream.usage.has_live_reader() {
                        // The readers were woken first, but the scheduler runs the last woken task first.
                        tokio::task::yield_now().await;
                    }

                    let producer = append.producer.as_ref().map(|p| (p.epoch, p.seq));
                    return Ok(Appended { tail: end, eof: append.eof, duplicate: false, producer });
                }
                Ok(Submitted::Duplicate(appended)) => {
                    boxed(|| self.wait_durable(stream, appended.tail, appended.eof, deadline)).await?;
                    count(&self.counters.duplicates);
                    return Ok(appended);
                }
                Ok(Submitted::OverQuota(exceeded)) => {
                    // A successor may have stored this append, which would make it a duplicate.
                    boxed(|| self.confirm_ownership(stream)).await?;
                    count(&self.counters.refused);
                    return Err(exceeded.into());
                }
                Ok(Submitted::NotServing) => {
                    let stream = stream.clone();
                    drop(in_use);
                    boxed(|| self.wait_phase(&stream, deadline)).await?;
                }
                Err(rejection) => {
                    if may_be_early(&rejection)
                        && self.wait_for_predecessors(stream, &append, &mut reorder_deadline).await
                    {
                        continue;
                    }
                    count(&self.counters.refused);
                    let confirmed = boxed(|| self.confirm_rejection(stream, rejection, deadline)).await?;
                    return Err(confirmed);
                }
            }
        }
    }

    /// Returns the stream if it is already serving and unexpired.
    pub(crate) fn try_open(&self, id: StreamId) -> Option<InUse> {
        let in_use = InUse::new(self.registry.get(id)?, self.env.clock.clone());
        self.is_ready(in_use.stream()).then_some(in_use)
    }

    pub(crate) fn is_ready(&self, stream: &OpenStream) -> bool {
        stream.published().phase == Phase::Serving && !self.is_expired(stream)
    }

    /// Reserves memory for a record, both in the WAL and until commit, if it is available now.
    pub(crate) fn try_reserve(&self, size: usize) -> Option<Reservation<'_>> {
        let uncommitted = self.memory.try_acquire(self.uncommitted_permits(size), size)?;
        let wal = self.wal.try_reserve(size)?;
        Some(Reservation { wal, uncommitted, uploader: None })
    }

    /// A record larger than the whole budget is admitted alone.
    fn uncommitted_permits(&self, size: usize) -> u32 {
        u32::try_from(size.min(self.settings.uncommitted_bytes)).unwrap_or(u32::MAX)
    }

    /// Like [`Inner::try_reserve`], but waits under backpressure.
    async fn reserve(&self, size: usize, deadline: Duration) -> Result<Reservation<'_>, StreamError> {
        let amount = self.uncommitted_permits(size);
        if self.memory.available_permits() < amount as usize {
            // Only a commit frees this memory.
            self.signal.request();
        }

        let both = async {
            let uncommitted = self.memory.acquire(amount, size).await.map_err(|_| StreamError::Fenced)?;
            let wal = self.wal.reserve(size).await.map_err(|error| self.wal_error(error))?;
            Ok(Reservation { wal, uncommitted, uploader: None })
        };
        match self.env.timeout_at(deadline, both).await {
            Some(result) => result,
            None => {
                count(&self.counters.backpressure);
                self.record_outage();
                Err(StreamError::unavailable(
                    "too much uncommitted data: the shared store is slow, or the cluster has no quorum",
                ))
            }
        }
    }

    /// The time that an append spends waiting for this node does not count as silence.
    fn restart_timer(&self, stream: &OpenStream) {
        if let Some(timer) = &stream.timer {
            timer.restart(self.env.clock.monotonic());
        }
    }

    /// Converts the result of a WAL ticket. `None` is a timeout.
    fn ticket_result(&self, ticket: Option<Result<impl Sized, WalError>>) -> Result<(), StreamError> {
        match ticket {
            Some(Ok(_)) => Ok(()),
            Some(Err(WalError::Removed(_))) => Err(StreamError::OutcomeUnknown(WAL_REMOVED)),
            // A successor may still have found the record, whether or not the WAL was sealed.
            Some(Err(error)) => Err(StreamError::OutcomeUnknown(match self.wal_error(error) {
                StreamError::Fenced => "this node was fenced, and its streams fail over to another node",
                _ => "the node is stopping",
            })),
            None => Err(StreamError::OutcomeUnknown("store request timed out")),
        }
    }

    fn wal_error(&self, error: WalError) -> StreamError {
        match error {
            WalError::Fenced { .. } | WalError::Failed(_) => {
                self.end_session();
                StreamError::Fenced
            }
            WalError::TooLarge { limit, .. } => StreamError::TooLarge { limit: limit as u64 },
            WalError::Removed(_) => StreamError::unavailable(WAL_REMOVED),
            WalError::Shutdown => StreamError::unavailable("the node is stopping"),
        }
    }

    /// Waits until the stream is durable up to `tail`, including its closure if `eof`.
    async fn wait_durable(
        &self,
        stream: &OpenStream,
        tail: Position,
        eof: bool,
        deadline: Duration,
    ) -> Result<(), StreamError> {
        let reached = |p: &Published| p.durable >= tail && (p.eof || !eof);
        let mut watch = stream.watch();
        let seen = watch.wait_for(|p| reached(p) || matches!(p.phase, Phase::Ended(_)));
        match self.env.timeout_at(deadline, seen).await {
            Some(Ok(p)) if reached(&p) => Ok(()),
            Some(Ok(p)) if p.phase == Phase::Ended(Ended::Deleted) => Err(self.deleted(stream.id)),
            Some(_) => Err(StreamError::Fenced),
            None => Err(StreamError::unavailable("store request timed out")),
        }
    }

    /// Waits for the predecessors of an out-of-order append. Returns true if it should be resubmitted.
    async fn wait_for_predecessors(
        &self,
        stream: &OpenStream,
        append: &Append,
        reorder_deadline: &mut Option<Duration>,
    ) -> bool {
        let Some(producer) = &append.producer else { return false };

        let now = self.env.clock.monotonic();
        let end = *reorder_deadline.get_or_insert_with(|| {
            count(&self.counters.early);
            now + REORDER_TIMEOUT
        });

        let left = end.saturating_sub(now);
        if left.is_zero() {
            return false;
        }
        Box::pin(stream.wait_for_producer(producer, &self.env, left)).await;
        true
    }

    /// Delays a state-dependent rejection until that state is durable and known to be current.
    pub(crate) async fn confirm_rejection(
        &self,
        stream: &OpenStream,
        rejection: StreamError,
        deadline: Duration,
    ) -> Result<StreamError, StreamError> {
        let by_request = matches!(
            &rejection,
            StreamError::ContentTypeMissing
                | StreamError::EmptyBody
                | StreamError::InvalidBody(_)
                | StreamError::TooLarge { .. }
        );

        if !by_request {
            let closed = matches!(rejection, StreamError::Closed { .. });
            self.wait_durable(stream, stream.assigned(), closed, deadline).await?;
            self.confirm_ownership(stream).await?;
        }
        Ok(rejection)
    }
}

fn body_len(append: &Append) -> usize {
    append.body.as_ref().map_or(0, |bytes| bytes.len())
}

/// The memory to reserve for an append.
fn reservation_size(append: &Append) -> Result<usize, StreamError> {
    let len = body_len(append);
    if len as u64 > APPEND_LIMIT {
        return Err(StreamError::TooLarge { limit: APPEND_LIMIT });
    }

    let names =
        append.producer.as_ref().map_or(0, |p| p.id.len()) + append.seq.as_ref().map_or(0, String::len);
    Ok(len + names + RECORD_OVERHEAD)
}
