//! Tracks the requests and writes of a connection, to tell which of its timeouts applies.

use super::connection::{Ended, Timeouts};
use super::executor;
use bytes::Bytes;
use headwater_env::Clock;
use http::Response;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Tracks which timeout applies to a connection.
pub struct Activity {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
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
    /// All output was flushed.
    sent: bool,
    /// A response waits for the next flush.
    holds_response: bool,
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
    pub fn new(clock: Arc<dyn Clock>) -> Activity {
        let state = State { idle_since: clock.monotonic(), sent: true, ..State::default() };
        Activity { clock, state: Mutex::new(state) }
    }

    /// The timeout that has expired, if any.
    pub fn ends(&self, timeouts: Timeouts) -> Option<Ended> {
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
    pub fn left(&self, timeouts: Timeouts) -> Duration {
        let now = self.clock.monotonic();
        let state = self.state.lock();
        let idle_since = state.idle_since().unwrap_or(now) + state.idle_timeout(timeouts);
        let stuck = state.stuck.map_or(idle_since, |since| since + timeouts.stuck);
        idle_since.min(stuck).saturating_sub(now).max(Duration::from_millis(1))
    }

    /// Whether all responses were written completely.
    pub fn is_drained(&self) -> bool {
        let state = self.state.lock();
        state.in_flight == 0 && state.sent
    }

    /// Records that all output so far is written. Returns whether a response has waited for that, and must be woken.
    pub fn flushed(&self) -> bool {
        let mut state = self.state.lock();
        state.sent = true;
        std::mem::take(&mut state.holds_response)
    }

    /// Records whether a write has made progress.
    pub fn wrote(&self, written: bool) {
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
pub struct InFlight {
    activity: Arc<Activity>,
}

impl InFlight {
    pub fn new(activity: &Arc<Activity>) -> InFlight {
        let mut state = activity.state.lock();
        state.in_flight += 1;
        state.used = true;
        InFlight { activity: activity.clone() }
    }

    /// Holds back an HTTP/1 response until earlier output is written, so that its head begins the socket's next write.
    pub async fn after_flush<B>(&self, response: Response<B>) -> Response<B> {
        let state = &self.activity.state;
        state.lock().holds_response = true;
        poll_fn(|_| if state.lock().holds_response { Poll::Pending } else { Poll::Ready(()) }).await;
        response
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
pub struct TrackedBody<B> {
    body: B,
    in_flight: InFlight,
}

pub fn track<B>(response: Response<B>, in_flight: InFlight) -> Response<TrackedBody<B>> {
    in_flight.activity.state.lock().sent = false;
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
        activity.state.lock().sent &= polled.is_pending();
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
