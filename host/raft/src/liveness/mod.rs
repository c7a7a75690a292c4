//! Session heartbeats, leases and eviction.
//!
//! A lease lasts L from the moment its heartbeat was *sent*. The leader grants one only to a registered
//! session, only after applying everything it has committed (including an entry of its own term), and only if
//! a quorum confirmed it within L. It evicts after the eviction timeout, at least 3 L of on-time,
//! quorum-confirmed ticks, and grants no lease to a session that it is evicting. An eviction is appended in
//! the term that decided it or never. The lease has therefore expired when the eviction applies, whichever
//! member leads.
//!
//! The timeout, and so L, is part of each session's registration. Leaders and recovering nodes use that
//! value, never their own setting.
//!
//! A session that has declared a lease bound (`bound.rs`) may be evicted at any time, on the evidence of
//! `health/`. Its recovery waits for the bound instead.
//!
//! Heartbeats also compare wall clocks (`clocks.rs`), so that one wrong clock cannot expire a stream.
//!
//! `ledger.rs` is the failure detector, `leader.rs` and `lease.rs` are the two sides, and `moment.rs`
//! measures time across suspends.

mod bound;
mod clocks;
mod leader;
mod lease;
mod ledger;
pub(crate) mod moment;

pub(crate) use leader::{Leader, watch};
pub use lease::Lease;

use crate::health::Report;
use clocks::ClockSkew;
use headwater_node_metadata::{RetiredBy, Session};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A heartbeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HeartbeatRequest {
    pub session: Session,
    /// How long store writes have been failing on this node, in milliseconds.
    pub store_fails_ms: Option<u64>,
    /// The sender's wall clock.
    pub wall_ms: u64,
    /// A store write succeeded recently.
    pub store_works: bool,
}

/// A node's recent observation of the shared store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreHealth {
    /// Unknown: no recent writes.
    #[default]
    Nothing,
    /// A write succeeded less than [`STORE_FAILS`] ago.
    Works,
    /// Writes are failing.
    Fails,
}

/// Response to a [`HeartbeatRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum HeartbeatResponse {
    /// The lease runs from when the heartbeat was sent.
    Granted {
        /// Lease duration.
        length: Duration,
        /// The sender's clock skew; `None` until enough nodes have reported.
        ahead: Option<ClockSkew>,
        /// Some node reports store failures. Idle nodes should probe the store, to tell a node fault from an
        /// outage.
        try_store: bool,
    },
    /// The session has ended according to the responder's state.
    Ended(RetiredBy),
    /// No lease.
    Denied {
        /// The cause.
        why: String,
        /// The sender's clock skew, which it needs even without a lease.
        ahead: Option<ClockSkew>,
    },
}

/// Route of a heartbeat that comes with a [`Report`], from cluster version 17.
pub(crate) const RENEW_PATH: &str = "/renew";

/// Response on [`RENEW_PATH`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Renewal {
    pub response: HeartbeatResponse,
    /// With a lease: how long ago the leader sent the messages with which a quorum last confirmed it.
    pub confirmation_age: Option<Duration>,
    pub report: Option<Report>,
}

impl From<HeartbeatResponse> for Renewal {
    fn from(response: HeartbeatResponse) -> Renewal {
        Renewal { response, confirmation_age: None, report: None }
    }
}

/// A session that has missed heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnresponsiveSession {
    /// The session.
    pub session: Session,
    /// For how long, in the leader's on-time ticks.
    pub silent: Duration,
}

/// A node is evicted if its store writes fail for this long while most other nodes' succeed.
pub const STORE_FAILS: Duration = Duration::from_secs(10);

/// Heartbeats, and leader ticks, per lease duration.
const HEARTBEATS_PER_LEASE: u32 = 4;
/// Denial reason of a leader without a quorum. Released peers match on this text, so it is part of the wire format.
const NO_QUORUM: &str = "no quorum has confirmed the leader lately";
/// Lease durations per eviction timeout.
const LEASES_PER_TIMEOUT: u32 = 3;

/// The lease duration L.
pub(crate) fn lease_length(evict_after: Duration) -> Duration {
    evict_after / LEASES_PER_TIMEOUT
}

/// Time between two heartbeats, and between two ticks of the leader.
pub(crate) fn heartbeat_interval(evict_after: Duration) -> Duration {
    lease_length(evict_after) / HEARTBEATS_PER_LEASE
}
