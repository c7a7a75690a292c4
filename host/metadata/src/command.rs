//! Log entries, commands and their outcomes.
//!
//! Commands other than `CreateStream` identify a stream by id and epoch, never by name, so that a delayed
//! duplicate cannot affect a successor. Timestamps are carried in the command.

use crate::access::{AccessCommand, MAX_TOKENS, TokenId};
use crate::archive::ArchiveFloor;
use crate::auto_rebalance::AutoRebalance;
use crate::closing::{CloseOptions, CloseReasons, CommitExtension, Renewal};
use crate::decision::{Config, Decision, DecisionExtension, PlacementCause, Settings, Trigger};
use crate::defaults::Defaults;
use crate::extension::{extension, is_default};
use crate::model::*;
use crate::pin::PinCommand;
use crate::records::Needs;
use crate::subscription::command::{Subscribe, Subscribed, SubscriptionError};
use crate::wal_store::WalStore;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    /// Starts a session. This is the only entry that a process may propose without one.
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
    /// The proposer. All commands are rejected unless it is its node's registered session.
    pub session: Session,
    /// The batch number, starting at 1. A session has one batch in flight at a time.
    pub number: u64,
    /// The proposer's wall clock. Used only for the audit trail.
    pub at_ms: u64,
    /// At most 256.
    pub commands: Vec<Command>,
}

/// Starts a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// The node and the start time of its process.
    pub session: Session,
    /// A random process id that distinguishes two processes with the same epoch.
    pub nonce: u128,
    /// The evicted or sealed session that this one continues. It must be the highest epoch ever recorded for
    /// the node. `None` at process start.
    pub continues: Option<Epoch>,
    /// The node's registration details.
    pub info: NodeInfo,
    /// Fields added at version 23.
    #[serde(default, skip_serializing_if = "is_default")]
    pub added: RegisterExtension,
}

extension! {
    /// The fields of [`Register`] that need cluster version 23.
    #[derive(Eq)]
    pub struct RegisterExtension {
        /// No running process has vouched that this state is the latest, so later appends need new offsets.
        1 => pub renews_offsets: bool,
    }
}

/// A change to the cluster's state.
///
/// Some operations have several variants. Build and inspect those with the functions of `variants.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Changes a node's operator settings.
    SetNode {
        /// The node.
        node: NodeId,
        /// New capacity weight.
        slots: Option<u32>,
        /// New labels, replacing all.
        labels: Option<BTreeMap<String, String>>,
        /// Whether the node is draining.
        draining: Option<bool>,
    },
    /// Evicts a session.
    Evict {
        /// The session to evict. Other epochs of the node are not affected.
        session: Session,
        /// Evicted for missed heartbeats. Only in logs written by earlier versions: see [`Entry::Silent`].
        silent: bool,
    },
    /// Marks a replaced session that its node has not recovered. Its streams no longer count as placed on
    /// that node, and are released when they are recovered.
    Disown {
        /// The replaced session.
        session: Session,
    },
    /// Registers a stream. With a body, it is created, written and optionally closed in one step.
    CreateStream(CreateStream),
    /// Deletes a stream. Only the owner may delete an open stream.
    DeleteStream {
        /// The stream.
        stream: StreamId,
        /// The expected stream epoch.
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
        /// The expected stream epoch. Opening increments it.
        epoch: StreamEpoch,
    },
    /// Releases an open stream that is fully flushed.
    #[serde(rename = "Close")]
    Release {
        /// The stream.
        stream: StreamId,
        /// Its epoch.
        epoch: StreamEpoch,
        /// The tail; the committed end must equal it.
        end: Position,
        /// The time of the last access, in Unix milliseconds.
        touched_ms: u64,
    },
    /// Records that bytes moved from the proposer's write-ahead log into data objects.
    ///
    /// All runs of an object must be in one command, because an unreferenced object may be deleted
    /// immediately and later runs in it are rejected. If a run is rejected, so are the later runs of its
    /// stream in the same command.
    Commit {
        /// The new runs, per stream.
        runs: Vec<StreamRun>,
        /// All WAL records below this sequence number are committed if every run is applied.
        trim: WalSeq,
    },
    /// Requests a stream transfer.
    Transfer {
        /// The stream.
        stream: StreamId,
        /// The expected stream epoch.
        epoch: StreamEpoch,
        /// The next owner.
        target: NodeId,
    },
    /// Ends a pending transfer whose stream is released.
    CompleteTransfer {
        /// The stream.
        stream: StreamId,
        /// The epoch at which the source released the stream.
        epoch: StreamEpoch,
    },
    /// Withdraws a pending transfer.
    CancelTransfer {
        /// The stream.
        stream: StreamId,
        /// The expected stream epoch.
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
    /// Replaces several runs with one that has the same bytes (compaction).
    Replace {
        /// The stream.
        stream: StreamId,
        /// Its epoch.
        epoch: StreamEpoch,
        /// The new run; runs that it covers exactly are replaced.
        run: Run,
    },
    /// Records that bytes were copied to other objects. It does not change stream contents, so it does not
    /// depend on ownership.
    Relocate {
        /// The runs and checkpoints. Those that no longer exist or have changed are skipped.
        moved: Vec<Moved>,
    },
    /// Drops a stream's data before a position, which is an append boundary. Any session may propose it,
    /// because it only carries out an earlier decision.
    Trim {
        /// The stream.
        stream: StreamId,
        /// First position to keep, at most the committed end.
        start: Position,
    },
    /// Sets a stream's retention limits.
    SetRetention {
        /// The stream.
        stream: StreamId,
        /// The limits. Without any, all data is kept.
        retention: Retention,
    },
    /// Drops the records of unlinked objects that have been deleted from the store.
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
        /// The current time in Unix milliseconds. It starts a new TTL window.
        now_ms: u64,
    },
    /// Adds a policy.
    PutPolicy {
        /// A human-readable name, which resolves to the newest policy that has it.
        name: Arc<str>,
        /// The version that the component reports.
        version: Arc<str>,
        /// The optional inputs that the component requests.
        needs: Needs,
        /// The component, identified by its SHA-256.
        component: Bytes,
    },
    /// Activates a policy from this log index.
    ActivatePolicy {
        /// SHA-256 of the component.
        policy: Digest,
        /// Applies only if the current activation has this log index, so that one of several concurrent
        /// activations wins.
        after: Option<u64>,
    },
    /// Sets how often a policy may fail within a minute on any one node before it is rolled back.
    LimitFaults {
        /// SHA-256 of the component.
        policy: Digest,
        /// The limit. `None` disables automatic rollback.
        faults: Option<u32>,
    },
    /// Restores the previous policy, on request or because the active one exceeded its fault limit on the
    /// proposing node.
    RollBackPolicy {
        /// SHA-256 of the component.
        policy: Digest,
        /// The log index of the activation to roll back. A later activation is not affected.
        index: u64,
        /// The number of faults, or 0 for a manual rollback.
        faults: u64,
    },
    /// Evaluates a policy alongside the active one, without effect.
    ShadowPolicy {
        /// SHA-256 of the component, or `None` to stop shadowing.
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
        /// The name under which it was submitted.
        name: Arc<str>,
        /// The component.
        policy: Digest,
        /// A human-readable reason.
        why: Arc<str>,
    },
    /// Resets all state that depends on placement decisions to values derived from the fencing state.
    ResetPlacement,
    /// Announces that the proposing session is shutting down. Like a draining node, it accepts no new streams
    /// and transfers those it has. The node's next session is not affected.
    Leave,
    /// Changes a subscription or the webhook signing keys.
    Subscribe(Subscribe),
    /// Releases a stream and marks it damaged, because its checkpoint is lost. Nothing was logged for it at
    /// this epoch.
    GiveUp {
        /// The stream.
        stream: StreamId,
        /// Its epoch.
        epoch: StreamEpoch,
    },
    /// Keeps a retired session's WAL in the store permanently, because it has records that this state cannot
    /// account for.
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
        /// The proposer's `State::basis`.
        basis: u64,
        /// The decision.
        decision: Decision,
        /// Fields added at version 16.
        #[serde(default, skip_serializing_if = "is_default")]
        added: DecisionExtension,
    },
    /// `Open` by a node that the policy permits.
    OpenChecked {
        /// The stream.
        stream: StreamId,
        /// Its epoch.
        epoch: StreamEpoch,
        /// The proposer's `State::basis`.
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
        /// The proposer's `State::basis`.
        basis: u64,
        /// Why the stream moves.
        trigger: Trigger,
        /// Why this target was chosen.
        reason: Arc<str>,
        /// Fields added at version 16.
        #[serde(default, skip_serializing_if = "is_default")]
        added: DecisionExtension,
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
    /// Records that the proposer's WAL is in a separate store. A session does so once, before it opens a stream.
    UseWalStore(WalStore),
    /// `Place` for a stream's first use by a client.
    PlaceFirst {
        /// The stream.
        stream: StreamId,
        /// The kind of request.
        cause: PlacementCause,
    },
    /// Sets the defaults of the streams that are created from now on.
    SetDefaults {
        /// A canonical path prefix.
        prefix: String,
        /// `None` removes the prefix.
        defaults: Option<Defaults>,
    },
    /// Records the database server on which a session has found its own WAL whole, or from which a successor has read
    /// it.
    SeeWalServer {
        /// The proposer, or a session that it recovers.
        session: Session,
        /// The server.
        server: crate::wal_server::WalServer,
    },
    /// Sets a node aside, or returns it to service.
    SetHealth {
        /// The node's registered session.
        session: Session,
        /// The new grade.
        grade: crate::health::Grade,
        /// Why the node is or was set aside.
        evidence: crate::health::Evidence,
    },
    /// Declares how long the proposer's lease can outlast its retirement, and allows its eviction at any time.
    BoundLease {
        /// That duration.
        bound: std::time::Duration,
    },
    /// `ActivateConfigured` with a probation. If the activation is redundant, no probation starts.
    ActivateOnProbation {
        /// The policy.
        policy: Digest,
        /// Its settings.
        settings: Settings,
        /// Applies only if the current activation has this log index.
        after: u64,
        /// The length of the probation.
        period: std::time::Duration,
    },
    /// Ends a probation, unless it has ended already.
    EndProbation {
        /// The log index of the activation.
        index: u64,
        /// Why the policy is rolled back. `None` keeps it.
        failure: Option<Arc<str>>,
    },
    /// Sets or removes a quota.
    SetQuota {
        /// The canonical prefix, without a trailing slash.
        prefix: String,
        /// Applies to each segment below the prefix instead of the prefix as a whole.
        each: bool,
        /// The new quota.
        quota: Option<crate::tenant::Quota>,
    },
    /// Drops the next runs that a trim or a deletion has left, because it had too many for one command.
    DropRuns {
        /// The stream, which may no longer exist.
        stream: StreamId,
    },
    /// `Commit` in which some checkpoints hold only the changes since earlier ones, or some closes have reasons.
    CommitLayered {
        /// The new runs, per stream.
        runs: Vec<StreamRun>,
        /// As in `Commit`.
        trim: WalSeq,
        /// For those streams, how many of their oldest checkpoints stay below the new one.
        kept: BTreeMap<StreamId, u8>,
        /// Fields added at version 20.
        #[serde(default, skip_serializing_if = "is_default")]
        added: CommitExtension,
    },
    /// Records the progress of an erasure, or sets its deadline.
    Erasure(crate::erasure::ErasureCommand),
    /// `CreateStream`, and then `PlaceFirst` for a write if the stream is new. The outcome is that of the create.
    CreatePlaced(CreateStream),
    /// `CreateStream` or `CreatePlaced` with a close timer or a close reason.
    CreateWithClosing {
        /// The stream.
        create: CreateStream,
        /// Whether it is placed too.
        is_placed: bool,
        /// Its timer and reason.
        closing: CloseOptions,
    },
    /// `Release` for a stream with a close timer, which keeps running.
    #[serde(rename = "CloseWithRenewal")]
    ReleaseWithRenewal {
        /// The stream.
        stream: StreamId,
        /// Its epoch.
        epoch: StreamEpoch,
        /// As in `Release`.
        end: Position,
        /// As in `Release`.
        touched_ms: u64,
        /// The state of the timer.
        renewal: Renewal,
    },
    /// `RecoverSession` in which some closes have reasons.
    RecoverWithReasons {
        /// The retired session.
        session: Session,
        /// As in `RecoverSession`.
        streams: Vec<Recovered>,
        /// As in `RecoverSession`.
        last: bool,
        /// For those of the streams that are closed with a reason.
        reasons: CloseReasons,
    },
    /// `CreatePlaced`, and then `Open` if the stream is new. The outcome is that of the create.
    CreateOpened {
        /// The stream.
        create: CreateStream,
        /// Its timer.
        closing: CloseOptions,
    },
    /// Records that no stream has to leave a forbidden node any more.
    EndEvacuation {
        /// The `State::evacuation_index` at which the proposer found that. Later changes of prefixes stay pending.
        basis: u64,
    },
    /// Changes the policy, its fault limit and nodes' slots and labels at once.
    ChangePlacement(Box<crate::PlacementChange>),
    /// Places or releases a hold.
    SetHold {
        /// The canonical prefix, without a trailing slash.
        prefix: String,
        /// False releases it.
        is_held: bool,
    },
    /// Replaces a stream's TTL or expiry time.
    SetTtl {
        /// The stream.
        stream: StreamId,
        /// The new TTL. With `None`, the stream does not expire.
        seconds: Option<u64>,
        /// The current time in Unix milliseconds. It starts a new TTL window.
        now_ms: u64,
    },
    /// `DeleteStream` because the stream has expired. It is rejected if the TTL has been set since.
    ExpireStream {
        /// The stream.
        stream: StreamId,
        /// The expected stream epoch.
        epoch: StreamEpoch,
        /// The expiry by which the proposer judged.
        expiry: Expiry,
        /// The last use that it knew of, in Unix milliseconds.
        touched_ms: u64,
    },
    /// Adds the proposer's counts to the totals of prefixes.
    AddUsage(crate::metering::Report),
    /// Sets and removes labels of a prefix.
    SetLabels {
        /// The prefix and its labels.
        change: crate::LabelChange,
        /// The log index of an activation whose placement ignores labels. Under it, no evacuation starts.
        ignored_by: Option<u64>,
        /// The `State::label_basis` on which the change was judged. It is rejected if that differs by now.
        basis: Option<Digest>,
    },
}

/// The parameters of a new stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateStream {
    /// The URL path.
    pub name: Arc<str>,
    /// Content type.
    pub content_type: Arc<str>,
    /// When the stream expires.
    pub expiry: Expiry,
    /// The proposer's wall clock, in Unix milliseconds.
    pub now_ms: u64,
    /// Whether the stream is created closed.
    pub eof: bool,
    /// The initial data, already stored in an object of the proposing session. Starts at 0 or at the fork
    /// point.
    pub body: Option<Run>,
    /// The source, if the stream is a fork.
    pub fork: Option<ForkOf>,
    /// The retention limits.
    pub retention: Retention,
}

/// The source of a fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkOf {
    /// The source.
    pub source: StreamId,
    /// The source's expected stream epoch.
    pub epoch: StreamEpoch,
    /// The position, at most the source's committed end.
    pub at: Position,
}

/// Bytes that were copied to another object. `from` and `to` differ only in their location.
///
/// From cluster version 17, consecutive moves with the same `from` may instead name the parts of a run that can still
/// be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    /// The stream that they belong to.
    pub stream: StreamId,
    /// The old location.
    pub from: Piece,
    /// The new location, in one of the proposer's objects.
    pub to: Piece,
}

/// A stream's data in an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Piece {
    /// Records.
    Run(Run),
    /// The producer state.
    Checkpoint(Checkpoint),
}

impl Piece {
    /// The object that contains it.
    pub fn object(&self) -> ObjectKey {
        match self {
            Piece::Run(run) => run.object,
            Piece::Checkpoint(checkpoint) => checkpoint.object,
        }
    }

    /// The size in bytes.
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

/// The result of recovering one stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovered {
    /// The data found past the committed end.
    pub run: StreamRun,
    /// The WAL has a gap for this stream, so it is released as damaged.
    pub damaged: bool,
    /// The time of the recovery in Unix milliseconds. It starts a new TTL window, and restarts a close timer.
    pub now_ms: u64,
}

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The state changed.
    Applied(Answer),
    /// The command succeeded without changing the state, as a repeated command does.
    Redundant(Answer),
    /// The command failed and changed nothing.
    Rejected(Rejection),
}

/// The value returned by a successful command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// No value.
    Done,
    /// `CreateStream`: the new stream, or the existing one with that name.
    Stream(StreamId),
    /// `Place`: the existing owner.
    Owner(NodeId),
    /// `Place`: the chosen owner.
    Placed {
        /// The node.
        node: NodeId,
        /// The policy that chose it, or [`Digest::BUILTIN`] for the built-in rule.
        by: Digest,
    },
    /// `Open`: the new stream epoch.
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
        /// The session's state.
        why: SessionState,
    },
    /// The command names a session that was never registered.
    #[error("unknown session {0}")]
    NoSession(Session),
    /// An epoch below the highest ever recorded for the node.
    #[error("epoch {offered} is below {highest}, the highest recorded for the node")]
    LowerEpoch {
        /// The epoch in the registration.
        offered: Epoch,
        /// The highest recorded epoch.
        highest: Epoch,
    },
    /// The epoch belongs to another process or to a retired session.
    #[error("epoch {0} is taken by another process or by a session that has ended")]
    EpochTaken(Epoch),
    /// A `continues` that is not the highest epoch recorded.
    #[error("a later process of the node exists, at epoch {0}")]
    LaterProcess(Epoch),
    /// The batch is neither the next one nor a retry of the last.
    #[error("entry {number} is neither a repeat of the last entry ({last}) nor the next one")]
    Number {
        /// The number of this batch.
        number: u64,
        /// The number of the session's last batch.
        last: u64,
    },
    /// No such node.
    #[error("node {0} is not registered")]
    NoNode(NodeId),
    /// The stream does not exist.
    #[error("stream {0} does not exist")]
    NoStream(StreamId),
    /// The name is taken, by a stream with another configuration or a deleted one that forks need.
    #[error("the name is taken by stream {0}")]
    NameTaken(StreamId),
    /// The command names another epoch of the stream.
    #[error("the stream is at epoch {actual}, not {named}")]
    StreamEpoch {
        /// The epoch in the command.
        named: StreamEpoch,
        /// The current epoch.
        actual: StreamEpoch,
    },
    /// Another session has the stream open.
    #[error("the stream is open in session {0}")]
    OpenElsewhere(Session),
    /// The proposer does not have the stream open.
    #[error("the stream is not open in session {0}")]
    NotOpen(Session),
    /// The stream is waiting for the recovery of this session.
    #[error("the stream is waiting for the recovery of session {0}")]
    WaitsForRecovery(Session),
    /// A transfer to another node is pending.
    #[error("a transfer to node {0} is pending")]
    TransferPending(NodeId),
    /// No transfer is pending.
    #[error("no transfer is pending")]
    NoTransfer,
    /// Source and target are the same.
    #[error("the stream is already on node {0}")]
    SameNode(NodeId),
    /// The target has no slots or is draining.
    #[error("node {0} cannot accept streams: it has no slots or is draining, or is set aside")]
    NoSlots(NodeId),
    /// No node can accept the stream.
    #[error("no node can accept streams: each has no slots, is draining or is not registered")]
    NoCandidate,
    /// A run does not continue the committed end.
    #[error("the run begins at {start}, the committed end is {end}")]
    NotContiguous {
        /// The start of the run.
        start: Position,
        /// The committed end.
        end: Position,
    },
    /// A release whose tail is not the committed end.
    #[error("the tail is {tail}, the committed end is {end}")]
    NotFlushed {
        /// The tail in the command.
        tail: Position,
        /// The committed end.
        end: Position,
    },
    /// A run in an object that another session wrote.
    #[error("the object was written by session {0}")]
    ForeignObject(Session),
    /// A run or its object is not well formed (empty, backwards, wrong start).
    #[error("the run is malformed")]
    MalformedRun,
    /// The object was unlinked and may have been deleted from the store.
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
    /// The trim position is beyond the committed end.
    #[error("cannot trim past the committed end {0}")]
    NotCommitted(Position),
    /// A stream with a gap accepts no appends until the loss is accepted.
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
    /// The policy is active, the shadow or the next rollback target.
    #[error("policy {0} is in use")]
    PolicyInUse(Digest),
    /// A limit was exceeded. The text is stored and hashed with the outcome, so it is part of the format.
    #[error("too large: {0}")]
    TooLarge(String),
    /// A `Subscribe` command was rejected.
    #[error(transparent)]
    Subscription(SubscriptionError),
    /// The component already exists under another name.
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
    /// The session already has a WAL in another store.
    #[error("session {0} cannot move its WAL to another store: restart the node")]
    WalInUse(Session),
    /// A quota leaves no room for a new stream.
    #[error(transparent)]
    QuotaExceeded(crate::tenant::QuotaExceeded),
    /// A hold forbids a deletion or a trim.
    #[error(transparent)]
    Held(crate::hold::Held),
    /// The proposer of an expiry has missed a change of the TTL.
    #[error("the stream's TTL was changed, so it has not expired")]
    Renewed,
    /// The command is malformed. The text is part of the format, as for `TooLarge`.
    #[error("{0}")]
    Invalid(String),
}

/// The state of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionState {
    /// There is no record of the session.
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
