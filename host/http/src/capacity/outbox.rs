//! Finds out when a connection has written the frames of a response.
//!
//! hyper asks for further frames while earlier ones are still queued, and drops each once it is written.

use crate::conn::executor;
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll};

/// The tracked frames of one response that are not written yet.
#[derive(Default)]
pub(crate) struct Outbox(Arc<Queue>);

#[derive(Default)]
struct Queue {
    frames: AtomicUsize,
    waker: AtomicWaker,
}

struct Tracked<T> {
    frame: Bytes,
    _held: T,
    /// Last, so that what the frame held is free when the response continues.
    _entry: Entry,
}

struct Entry(Arc<Queue>);

impl Outbox {
    /// Returns a frame that keeps `held` until it is written.
    pub(crate) fn track(&self, frame: Bytes, held: impl Send + 'static) -> Bytes {
        self.0.frames.fetch_add(1, SeqCst);
        Bytes::from_owner(Tracked { frame, _held: held, _entry: Entry(self.0.clone()) })
    }

    /// Whether more than this many frames are not written yet.
    pub(crate) fn has_more_than(&self, frames: usize) -> bool {
        self.0.frames.load(SeqCst) > frames
    }

    /// Waits until at most this many frames are left.
    pub(crate) fn poll_at_most(&self, frames: usize, context: &mut Context<'_>) -> Poll<()> {
        self.0.waker.register(context.waker());
        if self.has_more_than(frames) {
            executor::report_blocked();
            return Poll::Pending;
        }
        // Later frames need not wake the response.
        self.0.waker.take();
        Poll::Ready(())
    }
}

impl<T> AsRef<[u8]> for Tracked<T> {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.0.frames.fetch_sub(1, SeqCst);
        self.0.waker.wake();
    }
}
