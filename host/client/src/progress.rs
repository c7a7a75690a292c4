//! Tells a slow upload from a server that has stopped, by what the connection still takes.

use headwater_node_env::Clock;
use http::Extensions;
use hyper_util::client::legacy::connect::CaptureConnection;
use parking_lot::Mutex;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// The bytes that a socket may hold back. By default, Linux takes megabytes at once, which hides their progress.
pub const MAX_UNSENT: u32 = 64 << 10;

/// The writes of one connection. Clones share their state.
#[derive(Clone)]
pub struct Progress {
    clock: Arc<dyn Clock>,
    last: Arc<Mutex<LastWrite>>,
}

#[derive(Clone, Copy)]
pub struct LastWrite {
    /// The monotonic time at which the connection last took data, or was opened.
    pub time: Duration,
    /// Whether more data has been waiting since.
    pub is_blocked: bool,
    /// The longest time that an earlier write has waited.
    pub longest_wait: Duration,
}

impl Progress {
    pub fn new(clock: Arc<dyn Clock>) -> Progress {
        let last = LastWrite { time: clock.monotonic(), is_blocked: false, longest_wait: Duration::ZERO };
        Progress { clock, last: Arc::new(Mutex::new(last)) }
    }

    /// Records the result of a write, and returns it.
    pub fn record<T>(&self, result: Poll<T>) -> Poll<T> {
        let mut last = self.last.lock();
        if result.is_ready() {
            let now = self.clock.monotonic();
            if last.is_blocked {
                last.longest_wait = last.longest_wait.max(now - last.time);
            }
            last.time = now;
        }
        last.is_blocked = result.is_pending();
        result
    }
}

/// The last write on a request's connection. `None` while it has no connection.
pub fn last_write(connection: &CaptureConnection) -> Option<LastWrite> {
    let mut extras = Extensions::new();
    connection.connection_metadata().as_ref()?.get_extras(&mut extras);
    extras.get::<Progress>().map(|progress| *progress.last.lock())
}
