//! Background tasks that a node cannot work without.
//!
//! A node that lost one would keep sending heartbeats, so its streams would never fail over. The task is not
//! restarted, because a panic may leave shared state half updated, whereas recovery from a crash is safe.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

static EXIT_ON_PANIC: AtomicBool = AtomicBool::new(false);
static AFTER_BLOCKING: OnceLock<fn()> = OnceLock::new();

/// Sets a function that each thread of the blocking pool calls after a job.
pub fn after_blocking(hook: fn()) {
    let _ = AFTER_BLOCKING.set(hook);
}

pub(crate) fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    let result = work();
    AFTER_BLOCKING.get().into_iter().for_each(|hook| hook());
    result
}

/// Makes a panic in a [`critical`] task exit the process with code 1. For processes that run only one node.
pub fn exit_on_critical_panic() {
    EXIT_ON_PANIC.store(true, Relaxed);
}

/// Stops the node from code that cannot return an error. A process that runs only one node exits with code 1, and so
/// does a simulated one. In any other, this returns, and the caller must unwind.
pub fn exit_node(message: &str) {
    if EXIT_ON_PANIC.load(Relaxed) {
        crate::stderr::exit_with(1, message);
    }
    #[cfg(any(debug_assertions, feature = "faults"))]
    crate::faults::exit_scope();
}

/// Marks a task as critical. The fail point `task.NAME` makes it panic when it next runs.
pub fn critical<F: Future>(name: &'static str, task: F) -> impl Future<Output = F::Output> {
    let mut task = Box::pin(task);
    poll_fn(move |cx| {
        if !EXIT_ON_PANIC.load(Relaxed) {
            return task.as_mut().poll(cx);
        }
        let poll = AssertUnwindSafe(|| {
            #[cfg(any(debug_assertions, feature = "faults"))]
            assert!(!crate::faults::point_blocking(&format!("task.{name}")), "fail point task.{name}");
            task.as_mut().poll(cx)
        });
        catch_unwind(poll).unwrap_or_else(|_| {
            crate::stderr::exit_with(1, &format!("critical task `{name}` panicked; exiting"))
        })
    })
}

/// Spawns a detached [`critical`] task.
pub fn spawn_critical(name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(critical(name, task));
}
