//! Log entries, commands and their outcomes.
//!
//! Commands other than `CreateStream` identify a stream by id and epoch, never by name, so that a delayed
//! duplicate cannot affect a successor. Timestamps are carried in the command.

use crate::access::{AccessCommand, MAX_TOKENS, TokenId};
use crate::archive::ArchiveFloor;
use crate::auto_rebalance::AutoRebalance;
use crate::decision::{Config, Decision, Settings, Trigger};
use crate::model::*;
use crate::pin::PinCommand;
use crate::records::Needs;
use crate::subscribe::{Subscribe, Subscribed, SubscriptionError};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What one entry of the replicated log carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    /// The start of a session. The only thing that a process may propose before it has one.
    Register(Register),
    /// Commands of one session.
    Batch(Batch),
    /// Evicts a session whose lease expired after missed heartbeats. Valid only under the leader that decided
    /// it; no other leader appends it.
    Silent(Session),
    /// Raises the cluster version, unless a registered session does not support it.
    Upgrade(u32),
}

/// Commands of one session, numbered so that a retry gets the cached outcomes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Who proposes. Everything is rejected unless it is the registered session of its node.
    pub session: Session,
    /// From 1, one in flight at a time.
    pub number: u64,
    /// The proposer's wall clock. Used only for the audit trail.
    pub at_ms: u64,
    /// At most 256.
    pub commands: Vec<Command>,
}

/// Starts a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// The node and the start of this process.
    pub session: Session,
    /// Random number of the process: tells two processes with one epoch apart.
    pub nonce: u128,
    /// The session that this one continues after it was evicted or sealed; it must be the highest
    /// epoch ever recorded for the node. `None` at a process start.
    pub continues: Option<Epoch>,
    /// The node's registration details.
    pub info: NodeInfo,
}

/// One change of the cluster's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Changes what an operator may set on a node.
    SetNode {
        /// The node.
        node: NodeId,
        /// New capacity weight.
        slots: Option<u32>,
        /// New labels, replacing all.
        labels: Option<BTreeMap<String, String>>,
        /// Whether it takes nothing new.
        draining: Option<bool>,
    },
    /// Evicts a session.
    Evict {
        /// The session that is meant; another epoch of the node is not touched.
        session: Session,
        /// Evicted for missed heartbeats. Only in logs written by earlier versions: see [`Entry::Silent`].
        silent: bool,
    },
    /// A replaced session that its node does not recover: its streams no longer count as placed on that
    /// node, and close when they are recovered.
    Disown {
        /// The session that is meant.
        session: Session,
    },
    /// Registers a stream; with a body it is created, filled and perhaps closed in one step.
    CreateStream(CreateStream),
    /// Deletes a stream. Only its owner may while it is open.
    DeleteStream {
        /// The stream.
        stream: StreamId,
        /// Its epoch as the proposer knows it.
        epoch: StreamEpoch,
    },
    /// Chooses a node for a stream that has none.
    Place {
        /// The stream.
        stream: StreamId,
    },
    /// Opens a stream for the proposing session.
    Open {
        /// The stream.
        stream: StreamId,
        /// The epoch that the proposer expects; opening adds one.
        epoch: StreamEpoch,
    },
    /// Releases an open stream that is fully flushed.
    Close {
        /// The stream.
        stream: StreamId,
        /// Its epoch.
        epoch: StreamEpoch,
        /// The tail; the committed end must equal it.
        end: Position,
        /// Last touch, milliseconds since 1970.
        touched_ms: u64,
    },
    /// Records that bytes moved from the proposer's write-ahead log into data objects.
    ///
    /// All runs of one object belong in one command: an object that nothing refers to any more may be
    /// deleted at once, and a run in it is refused from then on. After a refused run of a stream, what
    /// follows of that stream in the same command is refused too.
    Commit {
        /// What was written, per stream.
        runs: Vec<StreamRun>,
        /// Everything below this number of the log is covered, if every run is applied.
        trim: WalSeq,
    },
    /// Requests a stream transfer.
    Transfer {
        /// The stream.
        stream: StreamId,
        /// Its epoch as the proposer knows it.
        epoch: StreamEpoch,
        /// Where to.
        target: NodeId,
    },
    /// Ends a pending transfer whose stream is closed.
    CompleteTransfer {
        /// The stream.
        stream: StreamId,
        /// The epoch that the source closed at.
        epoch: StreamEpoch,
    },
    /// Withdraws a pending transfer.
    CancelTransfer {
        /// The stream.
        stream: StreamId,
        /// Its epoch as the proposer knows it.
        epoch: StreamEpoch,
    },
    /// Releases the streams of a retired session whose WAL was sealed and replayed. Sent in parts, each with
    /// its own objects; the last is rejected while a stream is still open in the session.
    RecoverSession {
        /// The retired session.
        session: Session,
        /// Recovered data per stream, with `run: None` if there is none. A stream with several runs has one
        /// item per run, in order; the last releases it and says whether it is damaged.
        streams: Vec<Recovered>,
        /// No more parts follow: marks the session recovered.
        last: bool,
    },
    /// Puts one run in the place of several with the same bytes (compaction).
    Replace {
        /// The stream.
        stream: StreamId,
        /// Its epoch.
        epoch: StreamEpoch,
        /// The new run; runs that it covers exactly are replaced.
        run: Run,
    },
    /// Says that bytes which were in one object are in another now. Whoever owns the streams: their contents stay
    /// what they are.
    Relocate {
        /// Runs and checkpoints. Those that are not there any more, or not as they were, are left out.
        moved: Vec<Moved>,
    },
    /// Drops what a stream has before a position, which is one where an append ended. Anybody may propose
    /// it: it can only repeat what was decided.
    Trim {
        /// The stream.
        stream: StreamId,
        /// First position to keep, at most the committed end.
        start: Position,
    },
    /// Sets how much of a stream is kept.
    SetRetention {
        /// The stream.
        stream: StreamId,
        /// The limits; none keeps everything.
        retention: Retention,
    },
    /// Objects that were unlinked and are now deleted from the store.
    Forget {
        /// Their keys.
        objects: Vec<ObjectKey>,
    },
    /// An operator accepts the loss in a damaged stream, which then accepts appends at its end.
    AcceptLoss {
        /// The stream.
        stream: StreamId,
        /// Its epoch.
        epoch: StreamEpoch,
        /// Time of that: the start of a new TTL window, milliseconds since 1970.
        now_ms: u64,
    },
    /// Adds a policy.
    PutPolicy {
        /// A name for people; the newest one of a name is found by it.
        name: Arc<str>,
        /// The version that the component says it has.
        version: Arc<str>,
        /// What the component asks to be shown of the nodes.
        needs: Needs,
        /// The component. Its SHA-256 names it.
        component: Bytes,
    },
    /// Makes a policy decide, from this log index on.
    ActivatePolicy {
        /// SHA-256 of the component.
        policy: Digest,
        /// Only if the one that decides now has done so since this index; of several at the same time one counts.
        after: Option<u64>,
    },
    /// Sets how often a policy may fail within a minute on any one node before it is rolled back.
    LimitFaults {
        /// SHA-256 of the component.
        policy: Digest,
        /// `None`: as often as it likes.
        faults: Option<u32>,
    },
    /// Takes an activation back: the policy before decides again. Somebody asks for it, or the active one has
    /// passed its limit on the proposing node.
    RollBackPolicy {
        /// SHA-256 of the component.
        policy: Digest,
        /// Log index since when it decides; a later activation is not touched.
        index: u64,
        /// How often it failed; 0 when somebody asks.
        faults: u64,
    },
    /// Evaluates a policy alongside the active one, without effect.
    ShadowPolicy {
        /// SHA-256 of the component; `None` ends it.
        policy: Option<Digest>,
    },
    /// Removes a policy that is not active.
    RemovePolicy {
        /// SHA-256 of the component.
        policy: Digest,
    },
    /// Reports the proposing node's load. Used only for placement.
    Report {
        /// The reported load.
        load: Load,
    },
    /// Records a rejected component in the audit trail.
    RefusePolicy {
        /// The name that it should have had.
        name: Arc<str>,
        /// The component.
        policy: Digest,
        /// Why, for people.
        why: Arc<str>,
    },
    /// Puts all that depends on placement decisions back to what follows from the fencing half.
    ResetPlacement,
    /// The proposing session is about to end: it takes nothing new and gives away what it has, like a
    /// draining node. The node's next session knows nothing of it.
    Leave,
    /// Something about subscriptions.
    Subscribe(Subscribe),
    /// Releases a stream and marks it damaged, because its checkpoint is lost. Nothing was logged for it at
    /// this epoch.
    GiveUp {
        /// The stream.
        stream: StreamId,
        /// Its epoch.
        epoch: StreamEpoch,
    },
    /// The log of a retired session has records that this state cannot explain: it stays in the store for good.
    KeepLog {
        /// The session.
        session: Session,
    },
    /// Tells archive writers that lower segment numbers are about to be deleted.
    PruneArchive(ArchiveFloor),
    /// Suspends or resumes deletion for a backup.
    Pin(PinCommand),
    /// Ends a node's session and rejects its registrations. The leader then removes its Raft members.
    RemoveNode {
        /// The node.
        node: NodeId,
    },
    /// Lets a removed node join and register again.
    ReadmitNode {
        /// The node.
        node: NodeId,
    },
    /// Drops the records of recovered sessions that have no garbage left in the store.
    PruneSessions {
        /// The sessions. Those whose record is still needed are skipped.
        sessions: Vec<Session>,
    },
    /// `ActivatePolicy` with settings.
    ActivateConfigured {
        /// The policy.
        policy: Digest,
        /// Its settings.
        settings: Settings,
        /// Applies only if the current activation has this log index.
        after: Option<u64>,
    },
    /// `ShadowPolicy` with a configuration.
    ShadowConfigured {
        /// The policy.
        policy: Digest,
        /// Its configuration.
        config: Config,
    },
    /// `Place` with the proposer's decision.
    PlaceDecided {
        /// The stream.
        stream: StreamId,
        /// The proposer's `State::constraints_index`.
        basis: u64,
        /// The decision.
        decision: Decision,
    },
    /// `Open` by a node that the policy permits.
    OpenChecked {
        /// The stream.
        stream: StreamId,
        /// Its epoch.
        epoch: StreamEpoch,
        /// The proposer's `State::constraints_index`.
        basis: u64,
    },
    /// `Transfer` to a node that the policy permits or an operator forces.
    TransferChecked {
        /// The stream.
        stream: StreamId,
        /// Its epoch.
        epoch: StreamEpoch,
        /// The next owner.
        target: NodeId,
        /// The proposer's `State::constraints_index`.
        basis: u64,
        /// Why the stream moves.
        trigger: Trigger,
        /// Why this target was chosen.
        reason: Arc<str>,
    },
    /// Sets the named client addresses of the proposer's session.
    Advertise {
        /// Base URLs by name.
        addresses: BTreeMap<String, String>,
    },
    /// Configures automatic rebalancing.
    SetAutoRebalance(AutoRebalance),
    /// `Replace` for many streams at once, so that their new runs can share an object.
    Merge {
        /// The new runs. Those that do not cover two or more current runs exactly are skipped.
        runs: Vec<(StreamId, StreamEpoch, Run)>,
    },
    /// Changes the access tokens or the keys of signed URLs.
    Access(AccessCommand),
}

/// What a new stream is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateStream {
    /// The URL path.
    pub name: Arc<str>,
    /// Content type.
    pub content_type: Arc<str>,
    /// When it ends by itself.
    pub expiry: Expiry,
    /// Milliseconds since 1970, at the proposer.
    pub now_ms: u64,
    /// Created closed.
    pub eof: bool,
    /// The first content, already in an object of the proposing session. Starts at 0 (or at the fork).
    pub body: Option<Run>,
    /// The stream is a fork.
    pub fork: Option<ForkOf>,
    /// How much of it is kept.
    pub retention: Retention,
}

/// The source of a fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkOf {
    /// The source.
    pub source: StreamId,
    /// Its epoch as the proposer knows it.
    pub epoch: StreamEpoch,
    /// The position, at most the source's committed end.
    pub at: Position,
}

/// Bytes that are in another object now. Both sides are alike but for the place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    /// Whose they are.
    pub stream: StreamId,
    /// Where they were.
    pub from: Piece,
    /// Where they are, in an object of the proposer.
    pub to: Piece,
}

/// What a stream has in an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Piece {
    /// Records.
    Run(Run),
    /// What its owner must remember.
    Checkpoint(Checkpoint),
}

impl Piece {
    /// Where it is.
    pub fn object(&self) -> ObjectKey {
        match self {
            Piece::Run(run) => run.object,
            Piece::Checkpoint(checkpoint) => checkpoint.object,
        }
    }

    /// How many bytes it has.
    pub fn bytes(&self) -> u64 {
        match self {
            Piece::Run(run) => run.bytes(),
            Piece::Checkpoint(checkpoint) => checkpoint.len.into(),
        }
    }
}

/// A run of a stream that the proposer has open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamRun {
    /// The stream.
    pub stream: StreamId,
    /// Its epoch.
    pub epoch: StreamEpoch,
    /// The run; `None` when only the checkpoint or the end-of-file mark changes.
    pub run: Option<Run>,
    /// The new checkpoint, as of the run's end; `None` leaves the old one.
    pub checkpoint: Option<Checkpoint>,
    /// The stream is closed for appends at the run's end.
    pub eof: bool,
}

/// What a recovery found for one stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovered {
    /// What was past the committed end.
    pub run: StreamRun,
    /// The WAL has a gap for this stream, so it is released as damaged.
    pub damaged: bool,
    /// Time of the recovery: the start of a new TTL window, milliseconds since 1970.
    pub now_ms: u64,
}

/// What applying a command did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The state changed.
    Applied(Answer),
    /// A repeat: nothing changed, and that is fine.
    Redundant(Answer),
    /// Nothing changed, and the proposer has to know.
    Rejected(Rejection),
}

/// The value returned by a successful command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// No value.
    Done,
    /// `CreateStream`: the stream, new or already there under the name.
    Stream(StreamId),
    /// `Place`: who had it already.
    Owner(NodeId),
    /// `Place`: who has it now.
    Placed {
        /// The node.
        node: NodeId,
        /// The policy that chose it; [`Digest::BUILTIN`] when the built-in rule did.
        by: Digest,
    },
    /// `Open`: the stream's epoch from now on.
    Opened(StreamEpoch),
    /// `PutPolicy`, `ActivatePolicy`: the policy.
    Policy(Digest),
    /// `Commit`, `RecoverSession`: the streams whose runs were rejected, and why.
    Refused(Vec<(StreamId, Rejection)>),
    /// `Subscribe`.
    Subscribed(Subscribed),
    /// `Place`: why the policy refused the stream.
    PlacementRefused(Arc<str>),
}

/// Why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The proposer is not the registered session of its node.
    #[error("session {session} is not registered ({why})")]
    NotRegistered {
        /// The proposer.
        session: Session,
        /// What the state knows of it.
        why: SessionState,
    },
    /// The command names a session that was never registered.
    #[error("unknown session {0}")]
    NoSession(Session),
    /// An epoch below the highest ever recorded for the node.
    #[error("epoch {offered} is below {highest}, the highest recorded for the node")]
    LowerEpoch {
        /// What was offered.
        offered: Epoch,
        /// What is recorded.
        highest: Epoch,
    },
    /// The same epoch as another process, or a session that was retired.
    #[error("epoch {0} is taken by another process or by a session that has ended")]
    EpochTaken(Epoch),
    /// A `continues` that is not the highest epoch recorded.
    #[error("a later process of the node exists, at epoch {0}")]
    LaterProcess(Epoch),
    /// A number that is not the next one, nor a repeat of the last entry.
    #[error("entry {number} is neither a repeat of the last entry ({last}) nor the next one")]
    Number {
        /// Of the entry.
        number: u64,
        /// Of the last entry of the session.
        last: u64,
    },
    /// No such node.
    #[error("node {0} is not registered")]
    NoNode(NodeId),
    /// No such stream (any more).
    #[error("stream {0} does not exist")]
    NoStream(StreamId),
    /// The name is taken, by a stream with another configuration or a deleted one that forks need.
    #[error("the name is taken by stream {0}")]
    NameTaken(StreamId),
    /// The command names another epoch of the stream.
    #[error("the stream is at epoch {actual}, not {named}")]
    StreamEpoch {
        /// In the command.
        named: StreamEpoch,
        /// In the state.
        actual: StreamEpoch,
    },
    /// Somebody else has it open.
    #[error("the stream is open in session {0}")]
    OpenElsewhere(Session),
    /// The proposer does not have it open.
    #[error("the stream is not open in session {0}")]
    NotOpen(Session),
    /// It waits for the recovery of this session.
    #[error("the stream is waiting for the recovery of session {0}")]
    WaitsForRecovery(Session),
    /// A transfer to somebody else is pending.
    #[error("a transfer to node {0} is pending")]
    TransferPending(NodeId),
    /// No transfer is pending.
    #[error("no transfer is pending")]
    NoTransfer,
    /// Source and target are the same.
    #[error("the stream is already on node {0}")]
    SameNode(NodeId),
    /// The target takes nothing: no slots, or draining.
    #[error("node {0} cannot accept streams: it has no slots or is draining")]
    NoSlots(NodeId),
    /// Nobody can take the stream.
    #[error("no node can accept streams: each has no slots, is draining or is not registered")]
    NoCandidate,
    /// A run does not continue the committed end.
    #[error("the run begins at {start}, the committed end is {end}")]
    NotContiguous {
        /// Of the run.
        start: Position,
        /// Committed.
        end: Position,
    },
    /// A close whose tail is not the committed end.
    #[error("the tail is {tail}, the committed end is {end}")]
    NotFlushed {
        /// In the command.
        tail: Position,
        /// Committed.
        end: Position,
    },
    /// A run in an object that another session wrote.
    #[error("the object was written by session {0}")]
    ForeignObject(Session),
    /// A run or its object is not well formed (empty, backwards, wrong start).
    #[error("the run is malformed")]
    MalformedRun,
    /// The object was unlinked before: it may be gone from the store.
    #[error("the object is no longer linked and may be deleted")]
    UnlinkedObject(ObjectKey),
    /// The stream is closed for appends.
    #[error("the stream is closed")]
    Eof,
    /// A fork point beyond the committed end, or before the first kept position.
    #[error("the fork point is outside the committed range {start}..{end}")]
    ForkPoint {
        /// First position kept.
        start: Position,
        /// Committed end.
        end: Position,
    },
    /// A position beyond the committed end cannot be trimmed to.
    #[error("cannot trim past the committed end {0}")]
    NotCommitted(Position),
    /// A stream with a gap takes no appends until the loss is accepted.
    #[error("the stream is damaged at {0}: accept the loss or delete it")]
    Damaged(Position),
    /// The stream is not damaged.
    #[error("the stream is not damaged")]
    NotDamaged,
    /// The session is not retired, or is unknown.
    #[error("session {0} is not retired")]
    NotRetired(Session),
    /// The last part of a recovery while streams are still open in the session.
    #[error("{0} streams are still open in the session")]
    StillOpen(u64),
    /// The replacement does not cover existing runs exactly.
    #[error("the replacement does not cover whole runs")]
    NotCovering,
    /// No such policy.
    #[error("policy {0} is not in the cluster")]
    NoPolicy(Digest),
    /// The policy decides, is asked, or is what a rollback goes back to.
    #[error("policy {0} is in use")]
    PolicyInUse(Digest),
    /// A limit was exceeded. The text is stored and hashed with the outcome, so it is part of the format.
    #[error("too large: {0}")]
    TooLarge(String),
    /// `Subscribe` has reasons of its own.
    #[error(transparent)]
    Subscription(SubscriptionError),
    /// A component has one name.
    #[error("policy {0} already exists as `{1}`: remove it first to rename it")]
    PolicyNamed(Digest, String),
    /// The command is newer than the cluster version.
    #[error(
        "this feature needs cluster version {0}: upgrade every node, then run `headwater upgrade finalize`"
    )]
    NeedsVersion(u32),
    /// A registered session does not support the requested cluster version.
    #[error("node {node} is registered by a build that does not support cluster version {version}")]
    OutdatedNode {
        /// The node.
        node: NodeId,
        /// The requested version.
        version: u32,
    },
    /// The pin expired or was released.
    #[error("pin {0:016x} does not exist")]
    NoPin(u64),
    /// An operator removed the node.
    #[error("node {0} was removed from the cluster: run `headwater readmit {0}` first")]
    NodeRemoved(NodeId),
    /// No other node has a session.
    #[error("cannot remove node {0}: it is the last registered node of the cluster")]
    LastNode(NodeId),
    /// The proposer decided on an outdated view.
    #[error("the policy or the nodes changed during the request: retry")]
    StaleDecision,
    /// An automatic rollback would lift the policy's constraints.
    #[error("automatic rollback is not allowed with `--on-failure refuse`")]
    RollbackNotAllowed,
    /// The token is not stored.
    #[error("token {0} does not exist or is already revoked")]
    NoToken(TokenId),
    /// Another token has this id.
    #[error("token id {0} is taken: retry")]
    TokenTaken(TokenId),
    /// The table of tokens is full.
    #[error("cannot store more than {MAX_TOKENS} tokens: revoke some, or use JWTs")]
    TooManyTokens,
}

/// What the state knows of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionState {
    /// Never heard of it.
    Unknown,
    /// The registered session of its node.
    Registered,
    /// Ended.
    Retired(RetiredBy),
}

impl std::fmt::Display for SessionState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            SessionState::Unknown => "unknown",
            SessionState::Registered => "registered",
            SessionState::Retired(RetiredBy::Replaced) => "replaced by a later process",
            SessionState::Retired(RetiredBy::Evicted) => "evicted",
            SessionState::Retired(RetiredBy::Silent) => "evicted for missed heartbeats",
        })
    }
}
