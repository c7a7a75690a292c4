//! Tracks the requests and writes of a connection, to tell which of its timeouts applies.

use super::connection::{Ended, Timeouts};
use super::{chunked, executor};
use bytes::Bytes;
use headwater_node_env::Clock;
use http::Response;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

/// How long a closing HTTP/1 connection stays open after a response that could not announce the close. A proxy may
/// reuse it at once, and cannot repeat an append that meets the close. An `EventSource` reconnects only later.
const REUSE_TIME: Duration = Duration::from_millis(250);

/// Tracks which timeout applies to a connection.
pub(crate) struct Activity {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    /// All output was flushed. Outside the lock, because hyper flushes in every poll.
    is_sent: AtomicBool,
}

#[derive(Default)]
struct State {
    /// Requests whose responses are not complete.
    in_flight: usize,
    /// Since when the connection has been idle.
    idle_since: Duration,
    /// Since when writes have been blocked.
    stuck: Option<Duration>,
    /// At least one request was received.
    used: bool,
    /// The last response had a length.
    had_length: bool,
    /// The connection has HTTP/1, and is about to be closed.
    is_closing: bool,
}

impl State {
    /// Since when the connection has been waiting for a request.
    fn idle_since(&self) -> Option<Duration> {
        (self.in_flight == 0 && self.stuck.is_none()).then_some(self.idle_since)
    }

    /// The idle timeout that applies.
    fn idle_timeout(&self, timeouts: Timeouts) -> Duration {
        if self.used { timeouts.between } else { timeouts.first }
    }
}

impl Activity {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Activity {
        let state = State { idle_since: clock.monotonic(), ..State::default() };
        Activity { clock, state: Mutex::new(state), is_sent: AtomicBool::new(true) }
    }

    /// The timeout that has expired, if any.
    pub(crate) fn ends(&self, timeouts: Timeouts) -> Option<Ended> {
        let now = self.clock.monotonic();
        let state = self.state.lock();
        if state.stuck.is_some_and(|since| now.saturating_sub(since) >= timeouts.stuck) {
            return Some(Ended::Stuck);
        }

        let is_quiet =
            state.idle_since().is_some_and(|since| now.saturating_sub(since) >= state.idle_timeout(timeouts));
        is_quiet.then_some(Ended::Quiet)
    }

    /// Time until the next check.
    pub(crate) fn left(&self, timeouts: Timeouts) -> Duration {
        let now = self.clock.monotonic();
        let state = self.state.lock();
        let idle_since = state.idle_since().unwrap_or(now) + state.idle_timeout(timeouts);
        let stuck = state.stuck.map_or(idle_since, |since| since + timeouts.stuck);
        idle_since.min(stuck).saturating_sub(now).max(Duration::from_millis(1))
    }

    /// Whether all responses were written completely.
    pub(crate) fn is_drained(&self) -> bool {
        self.is_sent.load(Relaxed) && self.state.lock().in_flight == 0
    }

    /// Whether a request was received.
    pub(crate) fn is_used(&self) -> bool {
        self.state.lock().used
    }

    /// Makes further HTTP/1 responses announce a close.
    pub(crate) fn begin_close(&self) {
        self.state.lock().is_closing = true;
    }

    /// The least time until hyper may be told to close an HTTP/1 connection. Any head that it writes after that gets
    /// `Connection: close`, with or without a length.
    pub(crate) fn time_to_close(&self) -> Duration {
        let state = self.state.lock();
        if state.in_flight > 0 || !state.used {
            REUSE_TIME
        } else if state.had_length {
            Duration::ZERO
        } else {
            (state.idle_since + REUSE_TIME).saturating_sub(self.clock.monotonic())
        }
    }

    /// Records that all output so far is written.
    pub(crate) fn flushed(&self) {
        self.is_sent.store(true, Relaxed);
    }

    /// Records whether a write has made progress.
    pub(crate) fn wrote(&self, written: bool) {
        let mut state = self.state.lock();
        match (written, state.stuck) {
            (true, Some(_)) => {
                state.stuck = None;
                state.idle_since = self.clock.monotonic();
            }
            (false, None) => state.stuck = Some(self.clock.monotonic()),
            _ => {}
        }
    }
}

/// A request whose response is not complete.
pub(crate) struct InFlight {
    activity: Arc<Activity>,
}

impl InFlight {
    pub(crate) fn new(activity: &Arc<Activity>) -> InFlight {
        let mut state = activity.state.lock();
        state.in_flight += 1;
        state.used = true;
        InFlight { activity: activity.clone() }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut state = self.activity.state.lock();
        state.in_flight -= 1;
        state.idle_since = self.activity.clock.monotonic();
    }
}

/// The body of a response, with the request that it is for.
pub(crate) struct TrackedBody<B> {
    body: B,
    in_flight: InFlight,
}

pub(crate) fn track<B: Body>(mut response: Response<B>, in_flight: InFlight) -> Response<TrackedBody<B>> {
    in_flight.activity.is_sent.store(false, Relaxed);

    let mut state = in_flight.activity.state.lock();
    state.had_length = chunked::has_length(&response);
    if state.is_closing {
        chunked::announce_close(&mut response);
    }
    drop(state);

    response.map(|body| TrackedBody { body, in_flight })
}

impl<B: Body<Data = Bytes> + Unpin> Body for TrackedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let activity = &self.in_flight.activity;
        executor::report_poll(matches!(polled, Poll::Ready(Some(Ok(_)))), &*activity.clock);
        if polled.is_ready() {
            activity.is_sent.store(false, Relaxed);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
