//! The interface between a node and the operating system.
//!
//! Clocks, timers, randomness, the network, the local disk and blocking work are all reached through
//! [`Env`], so that a whole cluster can run deterministically in one process. [`Env::real`] uses the
//! operating system and [`sim`] simulates it. Object storage has its own interface,
//! `object_store::ObjectStore`. `.clippy.toml` bans the direct calls elsewhere in the workspace.

#![warn(unreachable_pub)]

mod backoff;
mod counters;
mod disk;
#[cfg(any(debug_assertions, feature = "faults"))]
#[allow(clippy::disallowed_methods, reason = "fail points have no `Env`")]
pub mod faults;
mod histogram;
mod invariant;
mod log_limit;
mod outage;
mod page_cache;
pub mod rate;
#[allow(clippy::disallowed_methods, reason = "implements `Env` on the operating system")]
mod real;
#[allow(clippy::disallowed_methods, reason = "real threads spin in real time")]
pub mod serial;
#[allow(clippy::disallowed_methods, reason = "implements `Env` on tokio's paused clock")]
pub mod sim;
pub mod stderr;
pub mod task;
mod timeout;
pub mod wake;
mod write_buffer;

pub use backoff::Backoff;
pub use counters::{add, count, raise};
pub use disk::{Disk, DiskFile, FlushFailed, Folder, Lock, is_flush_failure};
pub use histogram::{Histogram, HistogramSnapshot};
pub use invariant::AbortOnPanic;
pub use log_limit::{LogBudget, LogLimit};
pub use outage::Outage;
pub use page_cache::limit_disk_reads;
pub use real::{RealDisk, make_new_files_private, open_files};
pub use write_buffer::WriteBuffer;

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;

/// A boxed future, for object-safe async methods.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Boxes a large or rarely awaited future, so that it enlarges neither its caller's future nor its stack frame.
#[inline(never)]
pub fn boxed<'a, F: Future + Send + 'a>(create: impl FnOnce() -> F) -> BoxFuture<'a, F::Output> {
    Box::pin(create())
}

/// A node's environment. Cheap to clone.
#[derive(Clone)]
pub struct Env {
    /// Clocks and sleeping.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
    /// Listening and connecting.
    pub net: Arc<dyn Net>,
    /// The local disk: data directory, raft log, snapshots.
    pub disk: Arc<dyn Disk>,
}

impl Env {
    /// The operating system.
    pub fn real() -> Env {
        Env {
            clock: Arc::new(real::RealClock::new()),
            entropy: Arc::new(real::RealEntropy),
            net: Arc::new(real::RealNet::default()),
            disk: Arc::new(RealDisk),
        }
    }

    /// Wall clock in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    /// Runs blocking work off the async worker threads. With an in-memory disk it runs inline, which
    /// keeps a simulation deterministic.
    #[allow(clippy::disallowed_methods, reason = "this is the wrapper")]
    pub async fn blocking<T, F>(&self, work: F) -> T
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        if self.disk.instant() {
            let done = work();
            let latency = self.disk.owed();
            if !latency.is_zero() {
                self.clock.sleep(latency).await;
            }
            return done;
        }
        match tokio::task::spawn_blocking(|| task::run_blocking(work)).await {
            Ok(value) => value,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The task is only cancelled at runtime shutdown, which also drops the caller.
            Err(_) => std::future::pending().await,
        }
    }

    /// Like [`Env::blocking`], but starts `work` without being awaited and reports a panic as an error.
    #[allow(clippy::disallowed_methods, reason = "this is the wrapper")]
    pub fn spawn_blocking<T, F>(&self, work: F) -> JoinHandle<T>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        if !self.disk.instant() {
            return tokio::task::spawn_blocking(|| task::run_blocking(work));
        }
        let env = self.clone();
        tokio::spawn(async move { env.blocking(work).await })
    }

    /// Runs `future` for at most `limit`. Returns `None` on timeout.
    pub fn timeout<F: Future>(&self, limit: Duration, future: F) -> impl Future<Output = Option<F::Output>> {
        timeout::Timeout::new(&*self.clock, limit, future)
    }

    /// Runs `future` until a monotonic `deadline`. Returns `None` on timeout.
    pub fn timeout_at<F: Future>(
        &self,
        deadline: Duration,
        future: F,
    ) -> impl Future<Output = Option<F::Output>> {
        timeout::Timeout::at(&*self.clock, deadline, future)
    }

    /// Runs `future` with one timer for all its calls of [`Env::timeout`].
    pub fn with_shared_timer<F: Future>(&self, future: F) -> impl Future<Output = F::Output> {
        timeout::SharedTimer::new(&*self.clock, future)
    }
}

/// The clocks of one machine.
pub trait Clock: Send + Sync {
    /// Wall clock in milliseconds since 1970. May jump.
    fn wall_ms(&self) -> u64;
    /// Monotonic time since an arbitrary start. Stops while the machine is suspended.
    fn monotonic(&self) -> Duration;
    /// Like `monotonic`, but includes time spent suspended.
    fn boot(&self) -> Duration;
    /// The CPU time that the calling thread has used. By default, all elapsed time counts.
    fn thread_time(&self) -> Duration {
        self.monotonic()
    }
    /// Resolves after `duration` of monotonic time.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;
}

/// A source of randomness.
pub trait Entropy: Send + Sync {
    /// Fills the buffer.
    fn fill(&self, buffer: &mut [u8]);

    /// A random number.
    fn u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    /// A random number wide enough to be unique.
    fn u128(&self) -> u128 {
        let mut bytes = [0; 16];
        self.fill(&mut bytes);
        u128::from_le_bytes(bytes)
    }
}

/// A bidirectional connection.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// A network.
pub trait Net: Send + Sync {
    /// Listens on `address`. Port 0 selects a free port, and `[::]` selects IPv4 and, if the host has it, IPv6. The
    /// error includes the address.
    fn bind(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>>;
    /// Connects to `host:port`; a name is resolved at every call.
    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>>;
    /// Resolves a host name, for callers that must check an address before connecting.
    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>>;
    /// The same network, with [`Listener::limit_unsent`] for the connections that it opens. `None` if it has no
    /// such setting.
    fn with_max_unsent(&self, _bytes: u32) -> Option<Arc<dyn Net>> {
        None
    }
}

/// A listening socket.
pub trait Listener: Send + Sync {
    /// The bound address.
    fn local(&self) -> SocketAddr;
    /// Accepts the next connection and returns it with the peer's address.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Connection>, SocketAddr)>>;
    /// Makes the writes of later connections wait while about `bytes` have not been sent. Bytes in flight do not
    /// count, so this does not limit the window.
    fn limit_unsent(&self, _bytes: u32) {}
}

/// Declares a fail point. `fail_point!("name")` waits or aborts the process when armed;
/// `fail_point!("name", { … })` also runs the block when the action is `error`. Expands to nothing unless
/// the calling crate has debug assertions or its `faults` feature.
#[macro_export]
macro_rules! fail_point {
    ($name:expr) => {
        #[cfg(any(debug_assertions, feature = "faults"))]
        {
            let _ = $crate::faults::point($name).await;
        }
    };
    ($name:expr, $error:block) => {
        #[cfg(any(debug_assertions, feature = "faults"))]
        if $crate::faults::point($name).await {
            $error
        }
    };
}

/// [`fail_point!`] for code that blocks.
#[macro_export]
macro_rules! fail_point_blocking {
    ($name:expr) => {
        #[cfg(any(debug_assertions, feature = "faults"))]
        {
            let _ = $crate::faults::point_blocking($name);
        }
    };
    ($name:expr, $error:block) => {
        #[cfg(any(debug_assertions, feature = "faults"))]
        if $crate::faults::point_blocking($name) {
            $error
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn timeout_expires_for_a_busy_future() {
        let env = Env::real();
        let end = env.clock.monotonic() + Duration::from_secs(5);
        let busy = async {
            while env.clock.monotonic() < end {
                tokio::task::coop::consume_budget().await;
            }
        };
        assert!(env.timeout(Duration::from_millis(10), busy).await.is_none());
    }
}
