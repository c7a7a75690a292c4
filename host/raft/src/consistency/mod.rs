//! Consistency checks between members. Equal logs produce equal states unless hardware or a bug interferes,
//! and such divergence must be caught before a client sees it.
//!
//! - `watch.rs` compares digests with the voters after each change. After a difference, all members vote in `majority.rs`.
//! - `confirm.rs` holds back proposal outcomes and read barriers until a second member has the same digest.
//! - `repair.rs` replaces a minority state, using `fetch.rs`.
//! - `keep.rs` is the operator override for when there is no majority.
//! - `marker.rs` persists a divergence across restarts; `rpc.rs` has the messages.

mod confirm;
pub(crate) mod fetch;
pub(crate) mod keep;
mod majority;
mod marker;
mod repair;
pub(crate) mod rpc;
mod watch;

pub(crate) use confirm::confirm;
pub(crate) use majority::opposing_majority;
pub(crate) use marker::DivergenceMarker;
pub(crate) use repair::repair;
pub(crate) use watch::watch;

use majority::DigestTracker;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::{Notify, watch as channel};

/// Whether this member's state is consistent with the other members'.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsistencyStatus {
    /// Consistent: no majority has a different state.
    Sound,
    /// The fencing state differs with no majority. Leases and proposals stop, and with them opens, evictions
    /// and recovery, until an operator chooses the state to keep.
    Unsettled,
    /// Diverged from the majority. The member has no session until it is repaired.
    Apart,
}

/// Error text while the status is [`ConsistencyStatus::Unsettled`].
pub(crate) const NO_MAJORITY: &str = "metadata state has diverged with no majority: run `headwater cluster` \
    against each node, then choose the state to keep with `headwater \
    keep-state ID`";

/// Shared state of the consistency checks.
pub(crate) struct Consistency {
    status: channel::Sender<ConsistencyStatus>,
    known: Mutex<PeerStates>,
    /// Highest index at which a peer confirmed the fencing digest.
    confirmed: tokio::sync::Mutex<u64>,
    /// Notified when a peer sends digests that differ from the local ones.
    check_requested: Notify,
}

struct PeerStates {
    fencing: DigestTracker,
    placement: DigestTracker,
    /// Members that returned no digest to the last request.
    unresponsive: BTreeSet<u64>,
    /// The operator chose to keep the local state.
    kept: bool,
    /// Monotonic time since which the placement digest has had no majority.
    unsettled: Option<Duration>,
    /// Members to fetch the correct state from.
    sources: BTreeSet<u64>,
}

impl Consistency {
    /// `marker` is the divergence that an earlier process recorded, if any.
    pub(crate) fn new(marker: Option<DivergenceMarker>) -> Consistency {
        let status = if marker.is_some() { ConsistencyStatus::Apart } else { ConsistencyStatus::Sound };
        Consistency {
            status: channel::Sender::new(status),
            known: Mutex::new(PeerStates {
                fencing: DigestTracker { of: |digests| digests.fencing, differing: BTreeSet::new() },
                placement: DigestTracker { of: |digests| digests.placement, differing: BTreeSet::new() },
                unresponsive: BTreeSet::new(),
                kept: false,
                unsettled: None,
                sources: marker.map(|marker| marker.sources).unwrap_or_default(),
            }),
            confirmed: tokio::sync::Mutex::new(0),
            check_requested: Notify::new(),
        }
    }

    pub(crate) fn status(&self) -> ConsistencyStatus {
        *self.status.borrow()
    }

    pub(crate) fn subscribe(&self) -> channel::Receiver<ConsistencyStatus> {
        self.status.subscribe()
    }

    /// Describes the divergence if there is one; otherwise returns `other`.
    pub(crate) fn root_cause_or(&self, other: String) -> String {
        match self.status() {
            ConsistencyStatus::Sound => other,
            ConsistencyStatus::Unsettled => NO_MAJORITY.to_owned(),
            ConsistencyStatus::Apart => {
                "this node's metadata state has diverged and is being repaired".to_owned()
            }
        }
    }

    pub(crate) fn is_diverged(&self) -> bool {
        self.status() == ConsistencyStatus::Apart
    }

    /// Schedules a consistency check.
    pub(crate) fn trigger_check(&self) {
        self.check_requested.notify_one();
    }

    /// Returns whether the status changed. Only a repair clears a diverged status.
    fn set_status(&self, status: ConsistencyStatus) -> bool {
        self.status.send_if_modified(|old| {
            *old != ConsistencyStatus::Apart && std::mem::replace(old, status) != status
        })
    }
}
