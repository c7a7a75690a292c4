//! Runs each incoming request on a task of its own, which its handler can arrange to abort.
//!
//! hyper does not poll a body while the peer's window is full, so a body cannot end a stalled response itself.

use futures_util::future::{AbortHandle, Abortable};

tokio::task_local! {
    static ABORT: AbortHandle;
}

#[derive(Clone)]
pub(crate) struct Executor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, response: F) {
        let (abort, registration) = AbortHandle::new_pair();
        tokio::spawn(ABORT.scope(abort, Abortable::new(response, registration)));
    }
}

/// Resets the stream of the peer request that this task serves. The peer's body then ends with an error.
pub fn abort_handle() -> Option<AbortHandle> {
    ABORT.try_with(AbortHandle::clone).ok()
}
