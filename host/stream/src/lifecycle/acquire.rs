//! Acquires stream ownership by executing `step` decisions until the stream is serving, another node owns it,
//! or the deadline passes.
//!
//! Concurrent requests share one opener per stream, which completes even if they are cancelled.

use crate::api::StreamError;
use crate::lifecycle::expiry::recorded_touch;
use crate::lifecycle::place::should_reopen_here;
use crate::lifecycle::step::{Step, may_revive, next};
use crate::open::{Ended, OpenStream, Phase};
use crate::registry::OpenSlot;
use crate::usage::InUse;
use crate::write::layers::Layers;
use crate::{Inner, log};
use bytes::Bytes;
use futures_util::future::{OptionFuture, join, try_join_all};
use headwater_node_env::{BoxFuture, count, fail_point, limit_disk_reads};
use headwater_node_metadata::decision::PlacementCause;
use headwater_node_metadata::{
    Checkpoint, Command, Outcome, Rejection, Renewal, Stream, StreamEpoch, StreamId, View,
};
use headwater_node_raft::{NotArchived, ProposeError};
use headwater_node_store::layout;
use headwater_node_store::object::ReadError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Minimum interval between releases of streams that failed to load. During a store outage, every request
/// would otherwise add two metadata log entries.
const UNLOADABLE_RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// A restore adopts records at this epoch without knowing the `Open`. Only one session can have written them.
const FIRST_EPOCH: StreamEpoch = StreamEpoch(1);

type Opening = watch::Receiver<Option<Result<(), StreamError>>>;

/// The streams that are being opened.
#[derive(Default)]
pub(crate) struct Openers(Mutex<BTreeMap<StreamId, Opening>>);

impl Openers {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

/// Why a stream is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A client needs it.
    Serve,
    /// Its close timer has run out. Balancing it would only delay the close until another node's sweep.
    Close,
}

impl Inner {
    /// Returns the serving stream, opening it first if this node may.
    pub(crate) async fn open(self: &Arc<Self>, id: StreamId) -> Result<InUse, StreamError> {
        let deadline = self.deadline();
        loop {
            self.check_session()?;
            match self.unexpired(id, deadline).await? {
                Some(stream) => return Ok(stream),
                None => self.open_once(id, deadline).await?,
            }
        }
    }

    /// Returns the stream if it is serving locally and unexpired. Expiry is reported only after confirming
    /// ownership, because another owner may have renewed it, and only by a fresh view, which may have a hold or
    /// another TTL.
    pub(crate) async fn unexpired(
        self: &Arc<Self>,
        id: StreamId,
        deadline: Duration,
    ) -> Result<Option<InUse>, StreamError> {
        while let Some(in_use) = self.serving(id, deadline).await? {
            let stream = in_use.stream().clone();
            if !self.is_expired(&stream) {
                return Ok(Some(in_use));
            }

            drop(in_use);
            let mut proven = self.confirm_ownership(&stream).await;
            if proven.is_ok() {
                proven = self.barrier().await;
            }
            self.check_session()?;
            // In any other phase a deletion has already started, and its outcome decides.
            if stream.published().phase == Phase::Serving && self.is_expired(&stream) {
                proven?;
                self.expire_open(&stream);
                return Err(StreamError::NotFound);
            }
        }
        Ok(None)
    }

    /// Returns the stream if it is serving locally. Waits out a release or deletion in progress.
    pub(crate) async fn serving(
        self: &Arc<Self>,
        id: StreamId,
        deadline: Duration,
    ) -> Result<Option<InUse>, StreamError> {
        while let Some(stream) = self.registry.get(id) {
            let in_use = InUse::new(stream.clone(), self.env.clock.clone());
            match stream.published().phase {
                Phase::Serving => return Ok(Some(in_use)),
                Phase::Flushing | Phase::Releasing => {
                    drop(in_use);
                    self.wait_phase(&stream, deadline).await?;
                }
                Phase::Ended(Ended::Fenced) => return Err(StreamError::Fenced),
                Phase::Ended(_) => self.registry.remove(&stream),
            }
        }
        Ok(None)
    }

    /// Waits until the stream serves again or has ended.
    pub(crate) async fn wait_phase(
        &self,
        stream: &OpenStream,
        deadline: Duration,
    ) -> Result<(), StreamError> {
        let mut watch = stream.watch();
        let settled = watch.wait_for(|p| !matches!(p.phase, Phase::Flushing | Phase::Releasing));
        match self.env.timeout_at(deadline, settled).await {
            Some(_) => Ok(()),
            None => Err(StreamError::unavailable("the stream is being released")),
        }
    }

    /// Joins or spawns the stream's opener task, which outlives cancelled callers.
    pub(crate) fn open_once(
        self: &Arc<Self>,
        id: StreamId,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(self.join_opener(id, deadline))
    }

    async fn join_opener(self: &Arc<Self>, id: StreamId, deadline: Duration) -> Result<(), StreamError> {
        let mut opening = self.start_opener(id, None, Purpose::Serve);
        match self.env.timeout_at(deadline, opening.wait_for(Option::is_some)).await {
            Some(Ok(result)) => result.clone().unwrap_or(Ok(())),
            Some(Err(_)) => Err(StreamError::unavailable("the stream could not be opened")),
            None => Err(StreamError::unavailable("timed out opening the stream")),
        }
    }

    /// Spawns the stream's opener, unless it is running.
    pub(crate) fn start_opener(
        self: &Arc<Self>,
        id: StreamId,
        slot: Option<OpenSlot>,
        purpose: Purpose,
    ) -> Opening {
        let mut openers = self.openers.0.lock();
        // Replace an opener that exited without a result.
        if let Some(opening) = openers.get(&id).filter(|o| o.borrow().is_some() || o.has_changed().is_ok()) {
            return opening.clone();
        }

        let (sender, opening) = watch::channel(None);
        openers.insert(id, opening.clone());
        let inner = self.clone();
        tokio::spawn(headwater_node_raft::in_request(async move {
            let result = limit_disk_reads(pin!(inner.opener(id, slot, purpose)), || true).await;
            inner.openers.0.lock().remove(&id);
            sender.send_replace(Some(result));
        }));
        opening
    }

    /// Executes steps until the stream is loaded, or cannot be served here.
    async fn opener(
        self: &Arc<Self>,
        id: StreamId,
        mut slot: Option<OpenSlot>,
        purpose: Purpose,
    ) -> Result<(), StreamError> {
        let deadline = self.deadline();
        let mut fresh = false;
        loop {
            self.check_session()?;
            if self.registry.get(id).is_some() {
                return Ok(());
            }

            let mut views = self.log.views();
            views.borrow_and_update();
            let view = self.log.view();
            let places = self.opens_with_placement(&view, id);
            let step = match view.stream(id) {
                Some(stream) if places => Step::Open(stream.epoch),
                _ => self.next_step(&view, id, purpose),
            };
            // Under an enforced policy, the command must carry the constraints that the step was checked against.
            let open = view.open_command(id, view.stream(id).map_or(StreamEpoch(0), |stream| stream.epoch));
            drop(view);

            match step {
                Step::Absent | Step::Deleted | Step::Damaged(_) if !fresh => {
                    self.barrier().await?;
                    fresh = true;
                }
                // A create may have opened it, whose outcome no other member has confirmed yet.
                Step::Load(FIRST_EPOCH) if slot.is_none() && !fresh => {
                    self.barrier().await?;
                    fresh = true;
                }
                Step::Absent => return Err(StreamError::NotFound),
                Step::Deleted => return Err(StreamError::Deleted),
                Step::Moved(node) => return Err(StreamError::Moved(node)),
                Step::Damaged(at) => return Err(StreamError::Damaged { at }),
                Step::Load(epoch) => return self.load(id, epoch).await,
                Step::WaitForTransfer => {
                    self.next_view(&mut views, deadline, "stream transfer is in progress").await?;
                }
                Step::WaitForRecovery(_) => {
                    self.next_view(&mut views, deadline, "the stream's last owner is being recovered")
                        .await?;
                }
                Step::Place => {
                    self.propose_place(id, PlacementCause::Unknown).await?;
                }
                Step::Open(_) => {
                    if *self.stopping.borrow() {
                        return Err(StreamError::unavailable("the node is stopping"));
                    }
                    if slot.is_none() {
                        slot = Some(self.evictor.reserve_slot(self, deadline).await?);
                    }
                    self.attempt_open(id, open, places, deadline).await?;
                }
            }
        }
    }

    /// Like [`next`], with the two cases in which this node opens a stream that the policy has not given it.
    fn next_step(&self, view: &View, id: StreamId, purpose: Purpose) -> Step {
        let step = next(view, id, self.session);
        let Some(stream) = view.stream(id) else { return step };
        let opens_here = match step {
            Step::Place => purpose == Purpose::Close && may_revive(view, stream, self.me()),
            Step::Moved(_) => should_reopen_here(self.log.as_ref(), view, stream, self.me()),
            _ => false,
        };
        if opens_here { Step::Open(stream.epoch) } else { step }
    }

    /// Waits for another view.
    pub(crate) async fn next_view(
        &self,
        views: &mut watch::Receiver<u64>,
        deadline: Duration,
        reason: &'static str,
    ) -> Result<(), StreamError> {
        match self.env.timeout_at(deadline, views.changed()).await {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) => Err(StreamError::unavailable("the node is stopping")),
            None => Err(StreamError::unavailable(reason)),
        }
    }

    /// Proposes `open`, together with the stream's placement if `places`. The next view shows the result.
    async fn attempt_open(
        &self,
        id: StreamId,
        open: Command,
        places: bool,
        deadline: Duration,
    ) -> Result<(), StreamError> {
        // Commands that are queued together share a log entry.
        let place = OptionFuture::from(places.then(|| self.propose_place(id, PlacementCause::Unknown)));
        let proposals = join(place, self.propose_open(id, open));
        let rejected = tokio::select! {
            biased;
            (_, rejected) = proposals => rejected?,
            never = self.archive_ahead(id) => match never {},
        };

        if rejected {
            // The local view has changed or soon will. Retry after a short delay.
            self.env.clock.sleep(Duration::from_millis(5)).await;
            if self.remaining(deadline).is_zero() {
                return Err(StreamError::unavailable("the stream cannot be opened here now"));
            }
        }
        Ok(())
    }

    /// Returns true if `Open` was rejected for a reason that a later view will show.
    async fn propose_open(&self, id: StreamId, open: Command) -> Result<bool, StreamError> {
        match self.propose(open).await? {
            Outcome::Applied(_) | Outcome::Redundant(_) => Ok(false),
            Outcome::Rejected(Rejection::NotRegistered { .. }) => Err(StreamError::Fenced),
            Outcome::Rejected(Rejection::NoStream(_)) => Err(StreamError::NotFound),
            Outcome::Rejected(Rejection::Damaged(at)) => Err(StreamError::Damaged { at }),
            Outcome::Rejected(why) => {
                tracing::debug!(stream = %id, %why, "stream open was rejected");
                Ok(true)
            }
        }
    }

    /// Loads the committed end and producer state of a stream that this session owns. Nothing has been logged
    /// at this epoch, so the committed end is the tail.
    async fn load(self: &Arc<Self>, id: StreamId, epoch: StreamEpoch) -> Result<(), StreamError> {
        let view = self.log.view();
        let Some(stream) = &view.stream(id).filter(|s| s.epoch == epoch).cloned() else {
            return Err(StreamError::unavailable("stream ownership has changed"));
        };

        let began = self.env.clock.monotonic();
        let close_reason = if stream.eof { view.close_reason(id) } else { None };
        let checkpoint = self.read_checkpoints(id, view.checkpoints(stream));
        let archived = self.archive_open(stream, view.index());
        drop(view);
        let (checkpoint, archived) = tokio::join!(checkpoint, archived);

        let decoded = match checkpoint {
            Ok(stored) => Layers::decode(&stored)
                .map_err(|error| StreamError::Store(format!("cannot decode the checkpoint: {error}").into())),
            Err(error @ ReadError::Unavailable { .. }) => Err(store_error(error)),
            Err(error) => {
                tracing::error!(stream = %id, %error, "producer checkpoint is lost; appends are rejected until an operator accepts the loss");
                return self.release_damaged(id, epoch).await;
            }
        };

        let archived = archived.map_err(|error| StreamError::Store(error.to_string().into()));
        let (writers, layers) = match archived.and(decoded) {
            Ok(decoded) => decoded,
            Err(why) => {
                if stream.transfer.is_some() || self.may_release_unloadable() {
                    self.release_unloadable(stream).await?;
                }
                return Err(why);
            }
        };
        fail_point!("stream.open.loaded");

        let timer = self.resume_timer(stream, began);
        let open =
            Arc::new(OpenStream::new(stream, writers, layers, timer, close_reason, &self.tails, self.now()));
        self.registry.insert(open.clone());
        self.schedule_visit(&open);
        count(&self.counters.opens);

        if *self.ended.borrow() {
            self.registry.end_all(Ended::Fenced);
            return Err(StreamError::Fenced);
        }
        Ok(())
    }

    /// Waits until a restore would replay this session's records of a stream that it has opened by `index`.
    async fn archive_open(&self, stream: &Stream, index: u64) -> Result<(), NotArchived> {
        let is_first = stream.epoch == FIRST_EPOCH;
        if !is_first && self.stores.separate().is_some() {
            return self.log.make_restorable(index).await;
        }
        if !is_first {
            // A restore continues after a loss in the main store. It must know this stream to mark it as damaged.
            return self.log.archive(index).await;
        }

        // Only an archived open lets a restore report the stream as damaged if the WAL is lost.
        self.log.archive_later(index);
        self.log.archive_creation(stream.offsets, self.session).await
    }

    /// Starts what [`Inner::archive_open`] will wait for, while a first open is being committed.
    async fn archive_ahead(&self, id: StreamId) -> Infallible {
        let offsets = {
            let view = self.log.view();
            let stream = view.stream(id).filter(|stream| stream.epoch < FIRST_EPOCH);
            stream.map(|stream| stream.offsets)
        };
        if let Some(offsets) = offsets {
            let _ = self.log.archive_creation(offsets, self.session).await;
        }
        std::future::pending().await
    }

    /// The stored checkpoints of a stream, oldest first.
    pub(crate) async fn read_checkpoints(
        &self,
        id: StreamId,
        mut locations: Vec<Checkpoint>,
    ) -> Result<Vec<Bytes>, ReadError> {
        while let Some(first) = locations.first() {
            let reads = Vec::from_iter(locations.iter().map(|location| self.checkpoints.read(location)));
            let error = match try_join_all(reads).await {
                Err(error) if error.is_loss() => error,
                result => return result,
            };

            // A checkpoint may have been relocated.
            if let Err(why) = self.barrier().await {
                let object = layout::data(first.object).to_string();
                return Err(ReadError::Unavailable { object, reason: why.to_string() });
            }

            let view = self.log.view();
            let current = view.stream(id).map(|stream| view.checkpoints(stream)).unwrap_or_default();
            if current == locations {
                return Err(error);
            }
            locations = current;
        }
        Ok(Vec::new())
    }

    fn may_release_unloadable(&self) -> bool {
        let now = self.env.clock.monotonic();
        let mut next = self.next_unloadable_release.lock();
        let may = now >= *next;
        if may {
            *next = now + UNLOADABLE_RELEASE_INTERVAL;
        }
        may
    }

    /// Releases a stream that temporarily cannot be loaded, so that it can still be read, transferred and
    /// deleted. Waits for the outcome, because a delayed `Release` could hit the stream after a successful
    /// load.
    async fn release_unloadable(&self, stream: &Stream) -> Result<(), StreamError> {
        // It has just failed to accept an append, so its close timer starts again.
        let renewal = self.log.view().close_after(stream.id).map(|_| Renewal::at(self.wall_ms()));
        let command = Command::release(stream.id, stream.epoch, stream.end, recorded_touch(stream), renewal);
        self.settle(command).await.map(drop)
    }

    /// Releases a stream that can never be loaded, so that it can still be read, transferred and deleted. The
    /// next view shows the result.
    async fn release_damaged(&self, id: StreamId, epoch: StreamEpoch) -> Result<(), StreamError> {
        match self.settle(Command::GiveUp { stream: id, epoch }).await? {
            Outcome::Rejected(Rejection::NotRegistered { .. }) => Err(StreamError::Fenced),
            _ => {
                count(&self.counters.damaged_streams);
                Ok(())
            }
        }
    }

    /// The monotonic deadline of a request that starts now.
    pub(crate) fn deadline(&self) -> Duration {
        self.env.clock.monotonic() + self.settings.wait
    }

    pub(crate) fn remaining(&self, deadline: Duration) -> Duration {
        deadline.saturating_sub(self.env.clock.monotonic())
    }

    /// Proposes a command once. The outcome may remain unknown.
    pub(crate) async fn propose(&self, command: Command) -> Result<Outcome, StreamError> {
        self.log.propose(command).await.map_err(propose_error)
    }

    /// Proposes a command until its outcome is known.
    pub(crate) fn settle(&self, command: Command) -> BoxFuture<'_, Result<Outcome, StreamError>> {
        Box::pin(
            async move { log::settle(self.log.as_ref(), &self.env, command).await.map_err(propose_error) },
        )
    }

    /// Waits until the local view is fresh.
    pub(crate) async fn barrier(&self) -> Result<(), StreamError> {
        count(&self.counters.barriers);
        let fresh = self.log.barrier().await;
        fresh.map_err(|_| {
            StreamError::unavailable("linearizable metadata read failed: the cluster has no quorum")
        })
    }
}

pub(crate) fn propose_error(error: ProposeError) -> StreamError {
    match error {
        ProposeError::SessionEnded(_) | ProposeError::NoSession => StreamError::Fenced,
        ProposeError::Unavailable(_) => {
            StreamError::unavailable("metadata write failed: the cluster has no quorum")
        }
        ProposeError::Unknown => StreamError::unavailable("metadata write timed out"),
        ProposeError::TooLarge { .. } => {
            StreamError::unavailable("the change is too large for the metadata log")
        }
        ProposeError::Stopped(_) => StreamError::unavailable("the node is stopping"),
    }
}

pub(crate) fn store_error(error: ReadError) -> StreamError {
    StreamError::Store(error.to_string().into())
}
