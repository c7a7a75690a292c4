//! Opens streams: one opener per stream at a time, whoever asks; an open whose askers left is kept.
//!
//! `step.rs` says what to do next, this does it until the stream serves, another node has it, or time
//! is up.

use super::api::StreamError;
use super::checkpoint::Writers;
use super::expiry::known_touch;
use super::open::{Ended, OpenStream, Phase};
use super::step::{Step, next};
use super::uses::InUse;
use super::{Inner, log};
use bytes::Bytes;
use headwater_env::{count, fail_point};
use headwater_metadata::{
    Answer, Command, Digest, Node, NodeId, Outcome, Rejection, Stream, StreamEpoch, StreamId, View,
};
use headwater_raft::ProposeError;
use headwater_store::layout;
use headwater_store::object::{self, ReadError};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// So many nodes are named in a refusal.
const SHOWN: usize = 20;
/// One stream in so long is closed because it cannot be loaded. While the store gives nothing, the metadata log would
/// get two entries for each that is asked for, again and again.
const GIVE_BACK: Duration = Duration::from_secs(5);

type Opening = watch::Receiver<Option<Result<(), StreamError>>>;

/// The streams that are being opened.
#[derive(Default)]
pub struct Openers(Mutex<BTreeMap<StreamId, Opening>>);

impl Inner {
    /// The stream, open and serving here; opened first when it is this node's to open.
    pub(super) async fn open(self: &Arc<Self>, id: StreamId) -> Result<InUse, StreamError> {
        let until = self.deadline();
        loop {
            self.check()?;
            match self.living(id, until).await? {
                Some(stream) => return Ok(stream),
                None => self.open_once(id, until).await?,
            }
        }
    }

    /// The stream if it is open here, serves, and has not ended by itself. That it has is said only when the
    /// stream is known to be this session's: another owner may have seen it used since.
    pub(super) async fn living(
        self: &Arc<Self>,
        id: StreamId,
        until: Duration,
    ) -> Result<Option<InUse>, StreamError> {
        while let Some(in_use) = self.serving(id, until).await? {
            let stream = in_use.stream().clone();
            if !self.is_expired(&stream) {
                return Ok(Some(in_use));
            }
            drop(in_use);
            let proven = self.prove_for(&stream).await;
            self.check()?;
            // Otherwise somebody else has begun to delete it: what comes of that is the answer.
            if stream.published().phase == Phase::Serving {
                proven?;
                self.expire_open(&stream);
                return Err(StreamError::NotFound);
            }
        }
        Ok(None)
    }

    /// The stream if it is open here and serves; waits while it is between two states.
    pub(super) async fn serving(
        self: &Arc<Self>,
        id: StreamId,
        until: Duration,
    ) -> Result<Option<InUse>, StreamError> {
        while let Some(stream) = self.registry.get(id) {
            let in_use = InUse::new(stream.clone(), self.env.clock.clone());
            match stream.published().phase {
                Phase::Serving => return Ok(Some(in_use)),
                Phase::Flushing | Phase::Handed => {
                    drop(in_use);
                    self.wait_phase(&stream, until).await?;
                }
                Phase::Ended(Ended::Fenced) => return Err(StreamError::Fenced),
                Phase::Ended(_) => self.registry.remove(&stream),
            }
        }
        Ok(None)
    }

    /// Waits until the stream serves again or has ended.
    pub(super) async fn wait_phase(&self, stream: &OpenStream, until: Duration) -> Result<(), StreamError> {
        let mut watch = stream.watch();
        let settled = watch.wait_for(|p| !matches!(p.phase, Phase::Flushing | Phase::Handed));
        match self.env.timeout(self.left(until), settled).await {
            Some(_) => Ok(()),
            None => Err(StreamError::unavailable("the stream is being let go")),
        }
    }

    /// When a request that begins now gives up, monotonic.
    pub(super) fn deadline(&self) -> Duration {
        self.env.clock.monotonic() + self.options.wait
    }

    pub(super) fn left(&self, until: Duration) -> Duration {
        until.saturating_sub(self.env.clock.monotonic())
    }

    /// Joins the stream's opener, or becomes it, in a task of its own: an open is finished whoever leaves.
    pub(super) async fn open_once(
        self: &Arc<Self>,
        id: StreamId,
        until: Duration,
    ) -> Result<(), StreamError> {
        let mut opening = {
            let mut openers = self.openers.0.lock();
            // An opener that died without a word is replaced.
            match openers.get(&id).filter(|o| o.borrow().is_some() || o.has_changed().is_ok()) {
                Some(opening) => opening.clone(),
                None => {
                    let (answer, opening) = watch::channel(None);
                    openers.insert(id, opening.clone());
                    let inner = self.clone();
                    tokio::spawn(headwater_raft::in_request(async move {
                        let result = inner.opener(id).await;
                        inner.openers.0.lock().remove(&id);
                        answer.send_replace(Some(result));
                    }));
                    opening
                }
            }
        };
        match self.env.timeout(self.left(until), opening.wait_for(Option::is_some)).await {
            Some(Ok(result)) => result.clone().unwrap_or(Ok(())),
            Some(Err(_)) => Err(StreamError::unavailable("the stream could not be opened")),
            None => Err(StreamError::unavailable("opening the stream takes too long")),
        }
    }

    async fn opener(self: &Arc<Self>, id: StreamId) -> Result<(), StreamError> {
        let until = self.deadline();
        let (mut fresh, mut room) = (false, None);
        loop {
            self.check()?;
            if self.registry.get(id).is_some() {
                return Ok(());
            }
            let mut views = self.log.views();
            views.borrow_and_update();
            match next(&self.log.view(), id, self.session) {
                Step::Absent | Step::Deleted | Step::Damaged(_) if !fresh => {
                    self.barrier().await?;
                    fresh = true;
                }
                Step::Absent => return Err(StreamError::NotFound),
                Step::Deleted => return Err(StreamError::Deleted),
                Step::Moved(node) => return Err(StreamError::Moved(node)),
                Step::Damaged(at) => return Err(StreamError::Damaged { at }),
                Step::Load(epoch) => return self.load(id, epoch).await,
                Step::WaitForTransfer => {
                    self.next_view(&mut views, until, "the stream is moving here").await?;
                }
                Step::WaitForRecovery(_) => {
                    self.next_view(&mut views, until, "the stream's last owner is being recovered").await?;
                }
                Step::Place => {
                    self.place(id).await?;
                }
                Step::Open(epoch) => {
                    if *self.stopping.borrow() {
                        return Err(StreamError::unavailable("the node is stopping"));
                    }
                    if room.is_none() {
                        room = Some(self.make_room(until).await?);
                    }
                    let refused = self.propose_open(id, epoch).await?;
                    if refused {
                        // The own view has moved on, or will: look again, not at once.
                        self.env.clock.sleep(Duration::from_millis(5)).await;
                        if self.left(until).is_zero() {
                            return Err(StreamError::unavailable("the stream cannot be opened here now"));
                        }
                    }
                }
            }
        }
    }

    /// Waits for another view.
    pub(super) async fn next_view(
        &self,
        views: &mut watch::Receiver<u64>,
        until: Duration,
        reason: &'static str,
    ) -> Result<(), StreamError> {
        match self.env.timeout(self.left(until), views.changed()).await {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) => Err(StreamError::unavailable("the node is stopping")),
            None => Err(StreamError::unavailable(reason)),
        }
    }

    /// Has the stream placed; answers with the node, this or another, and the policy that chose it. Fails with
    /// `Moved` when it was elsewhere already. That it is gone, or cannot be opened yet, is for the next look at
    /// the view to say.
    pub(super) async fn place(&self, id: StreamId) -> Result<Option<(NodeId, Digest)>, StreamError> {
        // The log would name the node of the ended session, which may be gone again.
        if self.waits_for_recovery(id) {
            return Ok(None);
        }
        match self.propose(Command::Place { stream: id }).await? {
            Outcome::Applied(Answer::Placed { node, by }) => {
                count(&self.counters.places);
                Ok(Some((node, by)))
            }
            Outcome::Redundant(Answer::Owner(node)) => {
                count(&self.counters.places_redundant);
                if node == self.me() { Ok(None) } else { Err(StreamError::Moved(node)) }
            }
            Outcome::Rejected(Rejection::WaitsForRecovery(_) | Rejection::NoStream(_)) => Ok(None),
            Outcome::Rejected(Rejection::NoCandidate) => {
                Err(StreamError::NoCandidate(why_not(&self.log.view()).into()))
            }
            Outcome::Rejected(Rejection::NotRegistered { .. }) => Err(StreamError::Fenced),
            other => {
                tracing::warn!(stream = %id, ?other, "placing was refused");
                Err(StreamError::unavailable("the stream could not be placed"))
            }
        }
    }

    fn waits_for_recovery(&self, id: StreamId) -> bool {
        let view = self.log.view();
        view.stream(id).is_some_and(|stream| view.waits_for_recovery(stream).is_some())
    }

    /// True when it was refused for a reason that a later view shows.
    async fn propose_open(&self, id: StreamId, epoch: StreamEpoch) -> Result<bool, StreamError> {
        match self.propose(Command::Open { stream: id, epoch }).await? {
            Outcome::Applied(_) | Outcome::Redundant(_) => Ok(false),
            Outcome::Rejected(Rejection::NotRegistered { .. }) => Err(StreamError::Fenced),
            Outcome::Rejected(Rejection::NoStream(_)) => Err(StreamError::NotFound),
            Outcome::Rejected(Rejection::Damaged(at)) => Err(StreamError::Damaged { at }),
            Outcome::Rejected(why) => {
                tracing::debug!(stream = %id, %why, "opening was refused");
                Ok(true)
            }
        }
    }

    /// Takes in a stream that is open in this session: its committed end, and what is remembered of its
    /// writers. Nothing was logged at this epoch yet, so the committed end is the whole stream.
    async fn load(self: &Arc<Self>, id: StreamId, epoch: StreamEpoch) -> Result<(), StreamError> {
        let view = self.log.view();
        let Some(stream) = view.stream(id).filter(|s| s.epoch == epoch) else {
            return Err(StreamError::unavailable("the stream has changed hands"));
        };
        let writers = match self.checkpoint(stream).await {
            Ok(None) => Ok(Writers::default()),
            Ok(Some(stored)) => Writers::decode(&stored)
                .map_err(|error| StreamError::Store(format!("checkpoint: {error}").into())),
            Err(error @ ReadError::Unavailable { .. }) => Err(store_error(error)),
            Err(error) => {
                tracing::error!(stream = %id, %error, "what was known of a stream's writers is lost: it takes no appends until a person has accepted that");
                return self.give_up(id, epoch).await;
            }
        };
        let writers = match writers {
            Ok(writers) => writers,
            Err(why) => {
                if stream.transfer.is_some() || self.may_give_back() {
                    self.give_back(stream).await?;
                }
                return Err(why);
            }
        };
        fail_point!("stream.open.loaded");
        let open = OpenStream::new(stream, epoch, writers, &self.tails, self.now());
        self.registry.insert(Arc::new(open));
        count(&self.counters.opens);
        if *self.over.borrow() {
            self.registry.end_all(Ended::Fenced);
            return Err(StreamError::Fenced);
        }
        Ok(())
    }

    /// The stored checkpoint of a stream, if it has one.
    pub(super) async fn checkpoint(&self, stream: &Stream) -> Result<Option<Bytes>, ReadError> {
        let mut place = stream.checkpoint;
        while let Some(there) = place {
            let read = object::read_checkpoint(&self.store, &there).await;
            let Err(error) = read.as_ref().map_err(ReadError::clone) else { return read.map(Some) };
            if !error.is_loss() {
                return Err(error);
            }
            // It may have been copied elsewhere meanwhile, see `relocate.rs`.
            if let Err(why) = self.barrier().await {
                let object = layout::data(there.object).to_string();
                return Err(ReadError::Unavailable { object, reason: why.to_string() });
            }
            let now = self.log.view().stream(stream.id).and_then(|stream| stream.checkpoint);
            if now == place {
                return Err(error);
            }
            place = now;
        }
        Ok(None)
    }

    fn may_give_back(&self) -> bool {
        let now = self.env.clock.monotonic();
        let mut next = self.next_give_back.lock();
        let may = now >= *next;
        if may {
            *next = now + GIVE_BACK;
        }
        may
    }

    /// Closes a stream that cannot be loaded now, so that it can be read, moved and deleted all the same. Waits for
    /// the outcome: a late copy would close the stream under whoever has loaded it by then.
    async fn give_back(&self, stream: &Stream) -> Result<(), StreamError> {
        let (epoch, end, touched_ms) = (stream.epoch, stream.end, known_touch(stream));
        self.settle(Command::Close { stream: stream.id, epoch, end, touched_ms }).await.map(drop)
    }

    /// Lets go of a stream that can never be loaded, so that it can be read, moved and deleted. What has become
    /// of it is in the next view.
    async fn give_up(&self, id: StreamId, epoch: StreamEpoch) -> Result<(), StreamError> {
        match self.settle(Command::GiveUp { stream: id, epoch }).await? {
            Outcome::Rejected(Rejection::NotRegistered { .. }) => Err(StreamError::Fenced),
            _ => {
                count(&self.counters.damaged_streams);
                Ok(())
            }
        }
    }

    /// Proposes a command whose unknown outcome the caller may leave unknown.
    pub(super) async fn propose(&self, command: Command) -> Result<Outcome, StreamError> {
        self.log.propose(command).await.map_err(propose_error)
    }

    /// Proposes a command until its outcome is known.
    pub(super) async fn settle(&self, command: Command) -> Result<Outcome, StreamError> {
        log::settle(self.log.as_ref(), &self.env, command).await.map_err(propose_error)
    }

    /// Waits until the own view is fresh.
    pub(super) async fn barrier(&self) -> Result<(), StreamError> {
        count(&self.counters.barriers);
        let fresh = self.log.barrier().await;
        fresh.map_err(|_| {
            StreamError::unavailable("the cluster has no quorum: this cannot be answered freshly")
        })
    }
}

/// Why each node takes no streams.
fn why_not(view: &View) -> String {
    let why = |node: &Node| match &node.live {
        None => "is not registered",
        Some(live) if live.leaving => "is stopping",
        Some(_) if node.draining => "is draining",
        Some(_) => "has no slots",
    };
    let nodes = view.nodes().filter(|node| !node.takes_streams()).take(SHOWN);
    let nodes: Vec<_> = nodes.map(|node| format!("node {} {}", node.id, why(node))).collect();
    nodes.join(", ")
}

pub(super) fn propose_error(error: ProposeError) -> StreamError {
    match error {
        ProposeError::SessionEnded(_) | ProposeError::NoSession => StreamError::Fenced,
        ProposeError::Unavailable(_) => {
            StreamError::unavailable("the cluster has no quorum: nothing can be changed")
        }
        ProposeError::Unknown => StreamError::unavailable("the metadata log gave no answer in time"),
        ProposeError::TooLarge { .. } => {
            StreamError::unavailable("the change is too large for the metadata log")
        }
        ProposeError::Stopped(_) => StreamError::unavailable("the node is stopping"),
    }
}

pub(super) fn store_error(error: ReadError) -> StreamError {
    if let ReadError::Damaged { .. } = error {
        tracing::error!(%error, "an object of the store is damaged: what it holds cannot be read");
    }
    StreamError::Store(error.to_string().into())
}
