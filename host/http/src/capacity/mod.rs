//! Keeps clients within the node's limits. See "Memory" in `docs/design/requests.md`.
//!
//! Which clients a full node refuses:
//!
//! - `overload`: the limits, and the record of recent refusals
//! - `admission`: refuses live readers before writers
//! - `shares`: divides live readers evenly among credentials
//!
//! The memory that clients cause:
//!
//! - `memory`: how close the node is to its limit
//! - `ledger`: counts connections and requests, which may use any memory that is free
//! - `buffers`: bounds and counts what hyper and TLS hold for a connection
//! - `request`: admits a request
//! - `share`: a fixed share for bodies, which slow clients cannot keep while others need it
//! - `slow`: the clients that hold memory while the node waits for them
//! - `response`: reserves a response's memory until its last byte is written
//! - `events`: bounds the frames that an SSE response has queued
//! - `outbox`: finds out when a connection has written a frame

pub(crate) mod admission;
mod buffers;
mod events;
mod ledger;
pub(crate) mod memory;
mod outbox;
pub(crate) mod overload;
mod request;
mod response;
mod share;
mod shares;
mod slow;

pub(crate) use events::{EventQueue, SMALL_PIECE, SMALLEST_PIECE};
pub(crate) use ledger::{Charge, Ledger, Use};
pub(crate) use request::{ALLOWANCE, RequestCharge};
pub(crate) use response::{Abort, Origin, PEER_WINDOW, ResponseMemory, hold_until_written};
pub(crate) use share::{Parked, Reservation, Share};
pub(crate) use slow::{SlowClients, Watch};

use crate::counters::Counters;
use crate::response::live;
use crate::settings::Settings;
use buffers::TlsBuffers;
use headwater_node_env::{Env, add};
use memory::Pressure;
use overload::Admission;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::Semaphore;

/// When memory is critical, a connection that has taken nothing for this long may be closed.
const CRITICAL_WRITE_TIMEOUT: Duration = Duration::from_millis(250);
/// What the kernel and TLS typically hold for a client that does not read.
const BLOCKED_BYTES: usize = 64 << 10;
/// How far below the threshold that closing aims. At the threshold itself, any new request would cross it again.
const HEADROOM: usize = 1 << 20;
/// What a slow client's small frame and small TLS record take together, beyond [`ALLOWANCE`].
const TLS_ALLOWANCE: usize = 3 << 10;

headwater_node_env::counters! {
    /// Counters of what a node does to stay within its memory limit.
    CapacityCounters, CapacityCounterSnapshot {
        /// Requests refused because there was no memory for their headers or their response.
        refused_requests,
        /// Times that a slow client had to give up its memory. Its upload, response or connection ends, or an SSE reader loses its read-ahead.
        reclaimed,
        /// Server-sent events that were made smaller because there was no memory for their data.
        shortened_events,
    }
}

/// The clients that a frontend admits, and the memory that it may spend on them.
pub(crate) struct Capacity {
    env: Env,
    settings: Settings,
    has_auth: bool,
    /// Has the numbers of connections and live readers.
    http_counters: Arc<Counters>,
    pub admission: Admission,
    pub ledger: Arc<Ledger>,
    /// Request bodies.
    pub uploads: Share,
    /// Responses, and the reads behind them. `None` without a limit.
    pub responses: Option<Share>,
    /// The frames of SSE responses.
    events: Arc<Semaphore>,
    events_size: usize,
    /// The connections whose clients are not reading.
    blocked: Arc<SlowClients>,
    /// The connections that may fill their TLS buffers. Unused without a limit.
    tls_buffers: Arc<TlsBuffers>,
    pub counters: CapacityCounters,
}

impl Capacity {
    pub(crate) fn new(
        env: &Env,
        settings: &Settings,
        has_auth: bool,
        http_counters: Arc<Counters>,
    ) -> Capacity {
        let options = settings.memory;
        let share = options.connections.map(|share| share.min(Semaphore::MAX_PERMITS as u64) as usize);
        let events_size = share.unwrap_or(Semaphore::MAX_PERMITS) / 2;
        Capacity {
            env: env.clone(),
            settings: settings.clone(),
            has_auth,
            http_counters,
            admission: Admission::default(),
            ledger: Arc::new(Ledger::new(share)),
            uploads: Share::new(env, options.uploads),
            responses: share.map(|share| Share::new(env, share)),
            events: Arc::new(Semaphore::new(events_size)),
            events_size,
            blocked: SlowClients::new(env),
            tls_buffers: Arc::new(TlsBuffers::new(share.unwrap_or(0))),
            counters: CapacityCounters::default(),
        }
    }

    /// Takes a sample of the memory in use, and reclaims memory from slow clients if others need it.
    pub(crate) fn sample_memory(&self, used: u64, executable: u64, limit: u64) {
        let clients = self.other_connections() + self.http_counters.live_readers.load(Relaxed);
        let per_client = ALLOWANCE + if self.settings.https { TLS_ALLOWANCE } else { 0 };
        // The kernel could drop the executable's pages, but clients must not make it read them again and again.
        let set_aside = clients * per_client as u64 + executable.min(limit / 6);
        self.ledger.sample(used, limit, set_aside);

        let mut reclaimed = self.uploads.reclaim();
        reclaimed += self.responses.as_ref().map_or(0, Share::reclaim);

        let excess = used.saturating_sub(Pressure::Critical.threshold(limit)) as usize;
        if excess > 0 {
            reclaimed += self.blocked.evict(CRITICAL_WRITE_TIMEOUT, |_| excess + HEADROOM);
        }
        add(&self.counters.reclaimed, reclaimed);
    }

    /// The SSE `retry` field that starts a response. It spreads the reconnects of all live readers.
    pub(crate) fn retry(&self) -> String {
        live::retry(self.http_counters.live_readers.load(Relaxed), self.env.entropy.u64())
    }
}
