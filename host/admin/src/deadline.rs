//! Bounds the work that is done for one request.

use headwater_node_env::Env;
use std::sync::Arc;
use std::time::Duration;

/// Slightly shorter than the CLI's request timeout.
const WORK_TIMEOUT: Duration = Duration::from_secs(25);

/// Returns a guard and a function that says whether work should continue. The function returns false after the
/// timeout or once the guard is dropped, so blocking work also stops when the client disconnects.
pub(crate) fn start(env: &Env) -> (Arc<()>, impl Fn() -> bool + Send + Sync + 'static) {
    let clock = env.clock.clone();
    let deadline = env.clock.monotonic() + WORK_TIMEOUT;
    let guard = Arc::new(());
    let weak = Arc::downgrade(&guard);
    (guard, move || weak.strong_count() > 0 && clock.monotonic() < deadline)
}
