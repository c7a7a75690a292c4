//! Runs the HTTP/1 connections that one append wakes in a few tasks, on at most half of the runtime's threads.
//!
//! Scheduling each connection would fill every thread's queue with readers, ahead of appends and heartbeats.

use headwater_node_env::BoxFuture;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use tokio::runtime::Handle;

/// Connections that a task polls before it yields. Fewer than this are scheduled as usual.
const BATCH: usize = 32;

thread_local! {
    /// The connections woken inside [`deliver`].
    static WOKEN: RefCell<Option<Vec<Due>>> = const { RefCell::new(None) };
}

/// A connection that its own task or a delivery may poll.
struct Connection {
    /// With the waker to poll it with. `None` once it has ended.
    future: Mutex<Option<(BoxFuture<'static, ()>, Waker)>>,
    task: Waker,
}

impl Wake for Connection {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let defer = |woken: &RefCell<Option<Vec<Due>>>| {
            woken.borrow_mut().as_mut().map(|woken| woken.push(Due(Some(self.clone())))).is_some()
        };
        if WOKEN.try_with(defer) != Ok(true) {
            self.task.wake_by_ref();
        }
    }
}

fn poll(slot: &mut Option<(BoxFuture<'static, ()>, Waker)>) -> Poll<()> {
    slot.take_if(|(future, waker)| future.as_mut().poll(&mut Context::from_waker(waker)).is_ready());
    if slot.is_some() { Poll::Pending } else { Poll::Ready(()) }
}

/// A connection that must be polled. Dropping this leaves that to its own task.
struct Due(Option<Arc<Connection>>);

impl Due {
    fn poll(mut self) {
        let is_waiting = |it: &mut Arc<Connection>| {
            it.future.try_lock().is_some_and(|mut slot| poll(&mut slot).is_pending())
        };
        self.0.take_if(is_waiting);
    }
}

impl Drop for Due {
    fn drop(&mut self) {
        if let Some(connection) = &self.0 {
            connection.task.wake_by_ref();
        }
    }
}

/// Drops the future with its task. It holds its own waker, and so would never be freed.
struct Owner(Arc<Connection>);

impl Drop for Owner {
    fn drop(&mut self) {
        let future = self.0.future.lock().take();
        drop(future);
    }
}

/// Runs a connection that deliveries may poll. Must be the whole future of a task.
pub(crate) async fn deliverable(future: BoxFuture<'static, ()>) {
    let task = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let owner = Owner(Arc::new(Connection { future: Mutex::new(None), task }));
    *owner.0.future.lock() = Some((future, owner.0.clone().into()));
    poll_fn(|_| poll(&mut owner.0.future.lock())).await;
}

/// Calls `notify`, and polls the connections that it wakes.
pub(super) fn deliver(notify: impl FnOnce()) {
    WOKEN.set(Some(Vec::new()));
    let notified = std::panic::catch_unwind(std::panic::AssertUnwindSafe(notify));
    let mut woken = WOKEN.take().unwrap_or_default();
    if let Err(panic) = notified {
        std::panic::resume_unwind(panic);
    }
    let tasks = (woken.len() / BATCH).min(Handle::current().metrics().num_workers().div_ceil(2));
    for left in (1..=tasks).rev() {
        let part = woken.split_off(woken.len() - woken.len() / left);
        tokio::spawn(async move {
            for (index, due) in part.into_iter().enumerate() {
                due.poll();
                if (index + 1).is_multiple_of(BATCH) {
                    tokio::task::yield_now().await;
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use tokio::sync::{mpsc, watch};

    /// Returns how many tasks handled one event for this many connections, all of which end with the next.
    async fn tasks_for(connections: usize) -> usize {
        let events = watch::Sender::new(());
        let (seen, mut tasks) = mpsc::channel(connections);
        let spawn = |_| {
            let mut events = events.subscribe();
            let seen = seen.clone();
            tokio::spawn(deliverable(Box::pin(async move {
                for _ in 0..2 {
                    seen.try_send(tokio::task::id()).unwrap();
                    events.changed().await.unwrap();
                }
            })))
        };
        let handles: Vec<_> = (0..connections).map(spawn).collect();
        let mut ids = HashSet::new();
        for _ in 0..2 {
            ids.clear();
            for _ in 0..connections {
                ids.insert(tasks.recv().await.unwrap());
            }
            deliver(|| events.send_replace(()));
        }
        futures_util::future::try_join_all(handles).await.unwrap();
        ids.len()
    }

    #[tokio::test]
    async fn one_task_polls_a_large_audience_and_none_a_small_one() {
        assert_eq!(tasks_for(10 * BATCH + 1).await, 1);
        assert_eq!(tasks_for(BATCH - 1).await, BATCH - 1);
    }

    #[tokio::test]
    async fn a_cancelled_task_drops_its_connection() {
        let (sender, mut receiver) = mpsc::channel(1);
        let task = tokio::spawn(deliverable(Box::pin(async move {
            sender.try_send(()).unwrap();
            std::future::pending::<()>().await;
        })));
        receiver.recv().await.unwrap();
        task.abort();
        assert_eq!(receiver.recv().await, None);
    }
}
