//! Records for nodes, sessions, policies and the policy audit trail.
//!
//! Plain data, stored in `state.rs`. `entry_hash.rs` assigns each field to a digest.

use crate::command::Outcome;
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
    /// The highest epoch ever recorded for it. Never goes back.
    pub highest: Epoch,
    /// Its registered session; `None` after an eviction.
    pub live: Option<Arc<Live>>,
    /// Capacity weight: of the first registration, then as an operator set it.
    pub slots: u32,
    /// Labels: of the first registration, then as an operator set them.
    pub labels: Arc<BTreeMap<String, String>>,
    /// An operator has it drained: it takes nothing new and gives away what it has.
    pub draining: bool,
}

impl Node {
    /// Its registered session.
    pub fn session(&self) -> Option<Session> {
        self.live.as_ref().map(|live| live.session)
    }

    /// Whether it may be given streams: registered, not on its way out, at least one slot.
    pub fn takes_streams(&self) -> bool {
        self.live.is_some() && !self.empties() && self.slots > 0
    }

    /// Whether it is to be emptied: drained by an operator, or its process is about to end.
    pub fn empties(&self) -> bool {
        self.draining || self.live.as_ref().is_some_and(|live| live.leaving)
    }
}

/// A registered session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Live {
    /// The session.
    pub session: Session,
    /// Random number of the process.
    pub nonce: u128,
    /// What the node said when it registered. Slots and labels in force are the node's.
    pub info: NodeInfo,
    /// Log index of its `Register`.
    pub registered_index: u64,
    /// Names the whole `Register`, so that a repeat is recognised.
    pub(crate) registration: Digest,
    /// It has said that it is about to end.
    pub leaving: bool,
}

/// What changes with every entry of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Everything in its write-ahead log below this is committed.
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
    /// Follows from the fencing half alone.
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
    /// Its log was sealed and replayed, nothing is open in it any more.
    pub recovered: bool,
    /// Log index of its end.
    pub retired_index: u64,
    /// Random number of its process: objects and seals in its log carry it.
    pub nonce: u128,
    /// Format of the session's write-ahead log.
    pub wal: WalFormat,
    /// The data-directory lock that it held.
    pub lock: LockIdentity,
    /// The eviction time that it ran with: how long its last lease may run on follows from it.
    pub evict_after: Duration,
    /// The trim point, where sealing starts probing. Also the last entry's number and outcomes, until
    /// recovery.
    pub progress: Progress,
    /// Streams that lost records in its log.
    pub lost: Vec<StreamId>,
    /// Its log has records that the state cannot explain.
    pub unexplained: bool,
}

impl Retired {
    /// Whether streams that are open in it count as placed on its node, not as closed.
    pub fn keeps_streams(&self) -> bool {
        self.why == RetiredBy::Replaced && !self.disowned
    }
}

/// A policy in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// SHA-256 of the component.
    pub digest: Digest,
    /// A name for people; the newest policy of a name is found by it.
    pub name: Arc<str>,
    /// The version that the component says it has.
    pub version: Arc<str>,
    /// What it asks to be shown of the nodes.
    pub needs: Needs,
    /// Log index of the last `PutPolicy` with it.
    pub put_index: u64,
    /// It is rolled back by itself when it fails so often within a minute on any one node.
    pub fault_limit: Option<u32>,
    /// The component.
    pub component: Bytes,
}

/// What a policy asks to be shown of the nodes, beyond ids, slots and counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Needs {
    /// Their labels.
    pub labels: bool,
    /// What they carry.
    pub load: bool,
}

/// The last report of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reported {
    /// The reported load.
    pub load: Load,
    /// Streams placed on it since: what they bring is not in the report.
    pub placed_since: u64,
}

/// Which policy decides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Active {
    /// The policy; `Digest::BUILTIN` is the built-in rule.
    pub policy: Digest,
    /// Log index since when.
    pub index: u64,
    /// The rollback stack, oldest first. A policy appears once for each of its settings.
    pub before: Arc<[Digest]>,
    /// One that is asked beside it, without effect.
    pub shadow: Option<Digest>,
    /// How much it has failed lately: see [`Active::is_suspended`].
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
    /// Who proposed it.
    pub by: Session,
    /// What was done.
    pub change: PolicyChange,
    /// To which policy.
    pub policy: Digest,
    /// Its name, when it has one.
    pub name: Arc<str>,
    /// Why it was refused; empty when it was not.
    pub why: Arc<str>,
}

/// Kinds of changes of the policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyChange {
    /// `PutPolicy`.
    Put,
    /// `RefusePolicy`: it was not taken.
    Refused,
    /// `ActivatePolicy`.
    Activated,
    /// `RemovePolicy`.
    Removed,
    /// `ResetPlacement`.
    Reset,
    /// `LimitFaults`: it goes when it fails so often, or stays.
    Limited(Option<u32>),
    /// `RollBackPolicy`: the one before decides again, since this one failed so often, or, with 0, since somebody
    /// wanted that.
    RolledBack(u64),
    /// `ShadowPolicy`: it is asked beside the active one.
    ShadowBegun,
    /// It is not any more.
    ShadowEnded,
}

/// Alias of [`CachedOutcome`].
pub use CachedOutcome as Answered;
