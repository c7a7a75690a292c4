//! Records for nodes, sessions, policies and the policy audit trail.
//!
//! Plain data, stored in `state.rs`. `entry_hash.rs` assigns each field to a digest.

use crate::command::Outcome;
use crate::extension::{extension, is_default};
use crate::health::Grade;
use crate::model::*;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A node that registered at least once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Its id.
    pub id: NodeId,
    /// The highest epoch ever recorded for it. Never decreases.
    pub highest: Epoch,
    /// Its registered session; `None` after an eviction.
    pub live: Option<Arc<Live>>,
    /// Capacity weight. Set by the first registration, and changed only by an operator.
    pub slots: u32,
    /// Labels. Set by the first registration, and changed only by an operator.
    pub labels: Arc<BTreeMap<String, String>>,
    /// Whether an operator is draining it: it accepts no new streams and transfers those it has.
    pub draining: bool,
}

impl Node {
    /// Its registered session.
    pub fn session(&self) -> Option<Session> {
        self.live.as_ref().map(|live| live.session)
    }

    /// Its `zone` label, or else the one that its running process was started with. Empty if there is neither.
    pub fn zone(&self) -> &str {
        let from_flag = self.live.as_ref().and_then(|live| live.info.labels.get("zone"));
        self.labels.get("zone").filter(|zone| !zone.is_empty()).or(from_flag).map_or("", String::as_str)
    }

    /// Whether it can be assigned streams: registered, not draining, leaving or set aside, and with at least one slot.
    pub fn takes_streams(&self) -> bool {
        self.live.as_ref().is_some_and(|live| live.added.grade == Grade::Healthy)
            && !self.empties()
            && self.slots > 0
    }

    /// Whether its streams must move away, because it is draining, shutting down or unfit.
    pub fn empties(&self) -> bool {
        self.draining
            || self.live.as_ref().is_some_and(|live| live.leaving || live.added.grade == Grade::Unfit)
    }
}

/// A registered session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Live {
    /// The session.
    pub session: Session,
    /// The random process id.
    pub nonce: u128,
    /// The registration details. The effective slots and labels are those of the [`Node`].
    pub info: NodeInfo,
    /// Log index of its `Register`.
    pub registered_index: u64,
    /// Digest of the whole `Register`, to recognise a retry.
    pub(crate) registration: Digest,
    /// Whether it has announced its shutdown.
    pub leaving: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) added: LiveExtension,
}

extension! {
    /// Fields added after version 14.
    #[derive(Eq)]
    pub(crate) struct LiveExtension {
        /// A copy of the node's grade, so that a [`Node`] alone says whether it takes streams.
        1 => pub grade: Grade,
    }
}

/// The session state that changes with each of its entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// All WAL records below this sequence number are committed.
    pub trim: WalSeq,
    /// Number of its last entry; 0 before the first.
    pub number: u64,
    /// The outcomes of its last entry.
    pub last: Option<Arc<LastEntry>>,
}

/// A session's last entry, cached so that a retry is not applied twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastEntry {
    /// Digest of the entry.
    pub entry: Digest,
    /// One outcome per command.
    pub answers: Vec<CachedOutcome>,
}

/// A cached outcome, tagged with the digest that covers it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CachedOutcome {
    /// Depends only on fencing state.
    Fencing(Outcome),
    /// Depends on where streams are placed.
    Placement(Outcome),
}

impl CachedOutcome {
    /// The outcome.
    pub fn outcome(&self) -> &Outcome {
        let (CachedOutcome::Fencing(outcome) | CachedOutcome::Placement(outcome)) = self;
        outcome
    }
}

/// A session that ended. It is never registered again, even after this record is pruned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retired {
    /// The session.
    pub session: Session,
    /// Why it ended.
    pub why: RetiredBy,
    /// Replaced, but its node did not recover it in time: its streams no longer count as placed there.
    pub disowned: bool,
    /// Its WAL was sealed and replayed, and it has no open streams left.
    pub recovered: bool,
    /// The log index at which it ended.
    pub retired_index: u64,
    /// The random process id, which its WAL objects and seals contain.
    pub nonce: u128,
    /// Format of the session's write-ahead log.
    pub wal: WalFormat,
    /// The data-directory lock that it held.
    pub lock: LockIdentity,
    /// Its eviction timeout, which bounds how long its last lease can remain valid.
    pub evict_after: Duration,
    /// The trim point, where sealing starts probing. Also the last entry's number and outcomes, until
    /// recovery.
    pub progress: Progress,
    /// Streams that lost records in its WAL.
    pub lost: Vec<StreamId>,
    /// Its WAL has records that the state cannot account for.
    pub unexplained: bool,
    /// Fields added after version 22.
    #[serde(default, skip_serializing_if = "is_default")]
    pub added: RetiredExtension,
}

extension! {
    /// Fields added after version 22.
    #[derive(Eq)]
    pub struct RetiredExtension {
        /// The leader evicted it for missed heartbeats, and it had not begun to shut down.
        1 => pub crashed: bool,
        /// When it was recovered after a crash, by the proposer's wall clock. An eviction has no time.
        2 => pub recovered_ms: Option<u64>,
    }
}

impl Retired {
    /// Whether streams that are open in it count as placed on its node, not as released.
    pub fn keeps_streams(&self) -> bool {
        self.why == RetiredBy::Replaced && !self.disowned
    }
}

/// A policy in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// SHA-256 of the component.
    pub digest: Digest,
    /// A human-readable name, which resolves to the newest policy that has it.
    pub name: Arc<str>,
    /// The version that the component reports.
    pub version: Arc<str>,
    /// The optional inputs that it requests.
    pub needs: Needs,
    /// Log index of the last `PutPolicy` with it.
    pub put_index: u64,
    /// The number of faults within a minute on any one node that triggers an automatic rollback.
    pub fault_limit: Option<u32>,
    /// The component.
    pub component: Bytes,
}

/// The inputs that a policy requests in addition to node ids, slots and stream counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Needs {
    /// Node labels.
    pub labels: bool,
    /// Load reports.
    pub load: bool,
}

/// The last report of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reported {
    /// The reported load.
    pub load: Load,
    /// Streams placed on the node since the report. `load` does not include them.
    pub placed_since: u64,
}

/// The active policy and its deployment state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Active {
    /// The policy; `Digest::BUILTIN` is the built-in rule.
    pub policy: Digest,
    /// The log index of the activation.
    pub index: u64,
    /// The rollback stack, oldest first. A policy appears once for each of its settings.
    pub before: Arc<[Digest]>,
    /// The shadow policy, which is evaluated alongside it without effect.
    pub shadow: Option<Digest>,
    /// The recent failure score. See [`Active::is_suspended`].
    pub failing: u64,
}

/// Consecutive failed placements after which a policy is suspended.
const SUSPEND_AFTER_FAILURES: u64 = 16;
/// A suspended policy is probed once per this many placements. It also takes this many successes to offset a
/// failure, so a higher failure rate leads to suspension.
const PROBE_INTERVAL: u64 = 64;
/// Failure score at which a policy is suspended.
const SUSPEND_SCORE: u64 = SUSPEND_AFTER_FAILURES * PROBE_INTERVAL;

impl Active {
    /// Whether the next placement skips the policy. Every node pays for each failure, so a failing policy is
    /// only probed until it succeeds.
    pub fn is_suspended(&self) -> bool {
        let since = self.failing.checked_sub(SUSPEND_SCORE);
        since.is_some_and(|since| !(since + SUSPEND_AFTER_FAILURES).is_multiple_of(PROBE_INTERVAL))
    }

    /// Updates the failure score after a placement.
    pub(crate) fn record_placement(&mut self, failed: bool) {
        self.failing = match (failed, self.failing < SUSPEND_SCORE) {
            (true, true) => (self.failing + PROBE_INTERVAL).min(SUSPEND_SCORE),
            (true, false) => self.failing + 1,
            (false, true) => self.failing.saturating_sub(1),
            // One success is not enough: the next failure suspends it again.
            (false, false) => SUSPEND_SCORE - PROBE_INTERVAL,
        };
    }

    /// What a rollback activates.
    pub fn previous(&self) -> Option<Digest> {
        self.before.last().copied()
    }
}

impl Default for Active {
    fn default() -> Self {
        Active { policy: Digest::BUILTIN, index: 0, before: [].into(), shadow: None, failing: 0 }
    }
}

/// An entry in the policy audit trail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    /// Log index.
    pub index: u64,
    /// When it was proposed, by the wall clock of that node.
    pub at_ms: u64,
    /// The proposing session.
    pub by: Session,
    /// The kind of change.
    pub change: PolicyChange,
    /// The affected policy.
    pub policy: Digest,
    /// The policy's name, if it has one.
    pub name: Arc<str>,
    /// The reason for a rejection, or for a rollback on probation. Empty for other changes.
    pub why: Arc<str>,
    /// Fields of later versions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub added: AuditExtension,
}

extension! {
    /// The added fields of an [`Audit`].
    #[derive(Eq)]
    pub struct AuditExtension {
        /// The stored token with which the change was made, from cluster version 23.
        1 => pub author: Option<crate::access::Author>,
    }
}

/// The kind of a policy change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyChange {
    /// `PutPolicy`.
    Put,
    /// `RefusePolicy`: the component was rejected.
    Refused,
    /// `ActivatePolicy`.
    Activated,
    /// `RemovePolicy`.
    Removed,
    /// `ResetPlacement`.
    Reset,
    /// `LimitFaults`: the new fault limit, if any.
    Limited(Option<u32>),
    /// `RollBackPolicy`: the previous policy was restored after this many faults, or for another reason if 0.
    RolledBack(u64),
    /// `ShadowPolicy`: the policy became the shadow.
    ShadowBegun,
    /// The policy stopped being the shadow.
    ShadowEnded,
}
