//! Avoids needless polls and trips through the scheduler.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::{AcqRel, Acquire};
use std::task::{Context, Poll, Wake, Waker};

const IDLE: u8 = 0;
const WOKEN: u8 = 1;
const POLLING: u8 = 2;

/// Polls in a row before a future that keeps waking itself yields to other tasks.
const MAX_POLLS: usize = 2;

pin_project_lite::pin_project! {
    /// Gives a future its own waker, and polls it only after that waker was used.
    ///
    /// A future that is woken during a poll is polled again immediately. Tokio would instead reschedule the task
    /// and wake another worker thread.
    pub struct Relay<F> {
        #[pin]
        future: F,
        signal: Option<(Arc<Signal>, Waker)>,
    }
}

impl<F> Relay<F> {
    /// Wraps `future`.
    pub fn new(future: F) -> Relay<F> {
        Relay { future, signal: None }
    }
}

impl<F: Future> Future for Relay<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let mut this = self.project();
        this.signal.take_if(|(signal, _)| !signal.parent.will_wake(context.waker()));
        let (signal, waker) = this.signal.get_or_insert_with(|| {
            let signal = Arc::new(Signal { state: AtomicU8::new(WOKEN), parent: context.waker().clone() });
            (signal.clone(), signal.into())
        });
        if signal.state.load(Acquire) == IDLE {
            return Poll::Pending;
        }
        for _ in 0..MAX_POLLS {
            // A swap, to see the writes that preceded the wake that it clears.
            signal.state.swap(POLLING, AcqRel);
            let polled = this.future.as_mut().poll(&mut Context::from_waker(waker));
            if polled.is_ready() || signal.state.compare_exchange(POLLING, IDLE, AcqRel, Acquire).is_ok() {
                return polled;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

struct Signal {
    state: AtomicU8,
    parent: Waker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, AcqRel) == IDLE {
            self.parent.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use std::future::poll_fn;

    #[derive(Default)]
    struct Task {
        wakes: AtomicU8,
    }

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.wakes.fetch_add(1, AcqRel);
        }
    }

    fn task() -> (Arc<Task>, Waker) {
        let task = Arc::new(Task::default());
        (task.clone(), task.into())
    }

    fn poll(future: &mut (impl Future<Output = ()> + Unpin), waker: &Waker) {
        assert!(Pin::new(future).poll(&mut Context::from_waker(waker)).is_pending());
    }

    #[test]
    fn polls_only_after_wake_or_task_change() {
        let (first, first_waker) = task();
        let (second, second_waker) = task();
        let polls = RefCell::new(Vec::new());
        let mut relay = Relay::new(poll_fn(|context| {
            polls.borrow_mut().push(context.waker().clone());
            Poll::Pending
        }));
        poll(&mut relay, &first_waker);
        poll(&mut relay, &first_waker);
        assert_eq!(polls.borrow().len(), 1);

        polls.borrow()[0].wake_by_ref();
        poll(&mut relay, &first_waker);
        assert_eq!(polls.borrow().len(), 2);

        poll(&mut relay, &second_waker);
        polls.borrow()[2].wake_by_ref();
        assert_eq!((first.wakes.load(Acquire), second.wakes.load(Acquire)), (1, 1));
    }

    #[test]
    fn absorbs_one_self_wake_and_yields_on_more() {
        for (self_wakes, task_wakes) in [(1, 0), (2, 1)] {
            let (task, waker) = task();
            let mut polls = 0;
            let mut relay = Relay::new(poll_fn(|context| {
                polls += 1;
                if polls <= self_wakes {
                    context.waker().wake_by_ref();
                }
                Poll::Pending
            }));
            poll(&mut relay, &waker);
            assert_eq!(task.wakes.load(Acquire), task_wakes);
            poll(&mut relay, &waker);
            drop(relay);
            assert_eq!(polls, self_wakes + 1);
        }
    }
}
