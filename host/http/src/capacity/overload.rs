//! The limits at which a node refuses clients, and its record of recent refusals.

use super::buffers::SocketState;
use super::memory::LOW_MEMORY;
use super::shares::Shares;
use headwater_node_env::Env;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long a refusal is reported.
const REPORT_LIFETIME: Duration = Duration::from_secs(30);

/// The limit that caused a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// `--memory-limit`.
    Memory,
    /// `--max-connections`.
    Connections,
    /// `--max-live`.
    LiveReaders,
}

impl Limit {
    /// The detail of the 503.
    pub(crate) fn detail(self) -> &'static str {
        match self {
            Limit::Memory => LOW_MEMORY,
            Limit::Connections => "connection limit reached; retry later or raise --max-connections",
            Limit::LiveReaders => "too many live readers; retry later or raise --max-live",
        }
    }
}

/// What a node has refused recently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overload {
    /// Why live readers were refused.
    pub readers: Option<Limit>,
    /// Why connections were refused, including those of writers.
    pub connections: Option<Limit>,
    /// Whether new streams or large bodies were refused for lack of memory.
    pub writes: bool,
}

/// The cause and monotonic time of the latest refusal of one kind.
#[derive(Default)]
pub(crate) struct LastRefusal(Mutex<Option<(Limit, Duration)>>);

impl LastRefusal {
    pub(crate) fn record(&self, limit: Limit, env: &Env) {
        *self.0.lock() = Some((limit, env.clock.monotonic()));
    }

    pub(crate) fn recent(&self, now: Duration) -> Option<Limit> {
        self.0.lock().filter(|(_, at)| now < *at + REPORT_LIFETIME).map(|(limit, _)| limit)
    }
}

/// The admission state of a frontend.
#[derive(Default)]
pub(crate) struct Admission {
    /// Open connections that have carried a live read.
    pub reader_connections: Arc<AtomicU64>,
    /// The live readers of each credential. Empty with `--auth none`.
    pub shares: Arc<Shares>,
    pub refused_reader: LastRefusal,
    pub refused_connection: LastRefusal,
    pub refused_write: LastRefusal,
}

/// The state that the requests of one client connection share.
pub(crate) struct ClientConnection {
    pub remote: IpAddr,
    pub has_reader: AtomicBool,
    /// Whether it was accepted into the room for writers.
    pub is_reserved: AtomicBool,
    reader_connections: Arc<AtomicU64>,
    /// Cancelled to close the connection once its requests are complete.
    pub close: CancellationToken,
    /// Requests in flight. Counted only with a memory limit.
    pub requests: AtomicUsize,
    /// The HTTP/1 input that no request has taken. Counted only with a memory limit.
    pub unparsed: AtomicUsize,
    pub socket: SocketState,
}

impl ClientConnection {
    pub(crate) fn new(remote: IpAddr, admission: &Admission, env: &Env) -> ClientConnection {
        ClientConnection {
            remote,
            has_reader: false.into(),
            is_reserved: false.into(),
            reader_connections: admission.reader_connections.clone(),
            close: CancellationToken::new(),
            requests: AtomicUsize::new(0),
            unparsed: AtomicUsize::new(0),
            socket: SocketState::new(env),
        }
    }
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        if *self.has_reader.get_mut() {
            self.reader_connections.fetch_sub(1, Relaxed);
        }
    }
}
