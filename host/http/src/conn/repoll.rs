//! Lets a handler take the buffered chunks of an HTTP/1 body without a trip through the scheduler for each.
//!
//! hyper decodes one chunk for each poll of the connection, and polls the handler within that poll.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

thread_local! {
    /// Whether a handler has asked for another poll during this one.
    static IS_REQUESTED: Cell<bool> = const { Cell::new(false) };
}

/// Polls a connection, and does so again at once whenever its handler calls [`request`].
pub(super) struct OnRequest<'a, F>(pub(super) Pin<&'a mut F>);

impl<F: Future> Future for OnRequest<'_, F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        loop {
            IS_REQUESTED.set(false);
            let polled = self.0.as_mut().poll(context);
            if polled.is_ready() || !IS_REQUESTED.get() {
                return polled;
            }
        }
    }
}

/// Resolves in the next poll of the connection. Neither timers nor other tasks run before that, so the caller must limit
/// its requests in a row.
pub(crate) fn request() -> impl Future<Output = ()> {
    let mut has_requested = false;
    poll_fn(move |context| {
        if std::mem::replace(&mut has_requested, true) {
            return Poll::Ready(());
        }

        IS_REQUESTED.set(true);
        // A handler that has outlived its connection runs on a task of its own.
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::pin::pin;

    #[test]
    fn a_connection_is_polled_again_only_on_request() {
        let steps = Cell::new(0);
        let connection = pin!(async {
            for _ in 0..3 {
                request().await;
                steps.set(steps.get() + 1);
            }
            std::future::pending::<()>().await;
        });

        assert_eq!(OnRequest(connection).now_or_never(), None);
        assert_eq!(steps.get(), 3);
    }

    #[tokio::test]
    async fn a_request_without_a_connection_wakes_its_task() {
        assert!(tokio::spawn(request()).await.is_ok());
    }
}
