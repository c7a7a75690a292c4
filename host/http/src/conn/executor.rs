//! Runs the responses of an HTTP/2 connection, and resets those whose clients stop reading.

use super::connection::Timeouts;
use futures_util::future::{AbortHandle, Abortable};
use headwater_node_env::{Clock, Env};
use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

/// Runs each HTTP/2 response in its own task. A stalled response is reset alone, because other streams on the
/// connection may belong to other clients of a proxy.
#[derive(Clone)]
pub struct Executor {
    env: Env,
    stuck: Duration,
}

/// The state of one response's task. HTTP/1 has no such task, because its socket says as much.
struct Task {
    /// Since when the response has waited for its client, monotonic.
    waiting_since: Cell<Option<Duration>>,
    /// Whether the body has just held back a frame because earlier ones are not written.
    is_blocked: Cell<bool>,
    abort: AbortHandle,
}

tokio::task_local! {
    static TASK: Task;
}

impl Executor {
    /// Creates an executor with these timeouts.
    pub fn new(env: &Env, timeouts: Timeouts) -> Executor {
        Executor { env: env.clone(), stuck: timeouts.stuck }
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, response: F) {
        let Executor { env, stuck } = self.clone();
        let (abort, registration) = AbortHandle::new_pair();
        let task = Task { waiting_since: Cell::new(None), is_blocked: Cell::new(false), abort };

        // Dropping the response resets its stream.
        tokio::spawn(TASK.scope(task, async move {
            let mut response = pin!(Abortable::new(response, registration));
            let mut left = stuck;
            while !left.is_zero() {
                if env.timeout(left, response.as_mut()).await.is_some() {
                    return;
                }

                let now = env.clock.monotonic();
                let waiting_since = TASK.with(|task| task.waiting_since.get());
                left = waiting_since.map_or(stuck, |since| (since + stuck).saturating_sub(now));
            }
            tracing::debug!("timed out writing response: client is not reading");
        }));
    }
}

/// Records a poll of the response's body. After a frame, the next poll comes only once the client has accepted it.
pub(super) fn report_poll(has_frame: bool, clock: &dyn Clock) {
    let _ = TASK.try_with(|task| {
        let is_blocked = task.is_blocked.take();
        let waiting_since = match task.waiting_since.get() {
            Some(since) if is_blocked && !has_frame => Some(since),
            _ => (has_frame || is_blocked).then(|| clock.monotonic()),
        };
        task.waiting_since.set(waiting_since);
    });
}

/// Records that the body being polled waits for its client, and not for data.
pub(crate) fn report_blocked() {
    let _ = TASK.try_with(|task| task.is_blocked.set(true));
}

/// Resets the stream of the HTTP/2 response that is running.
pub(crate) fn abort_handle() -> Option<AbortHandle> {
    TASK.try_with(|task| task.abort.clone()).ok()
}
