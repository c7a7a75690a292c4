//! Reserves the memory of a response until its last byte is written.
//!
//! A response's size is known only once it exists. If there is no room for it, its handler drops it, waits for a
//! reservation and makes it again, so that a waiting request holds no data.

use super::Capacity;
use super::outbox::Outbox;
use super::overload::ClientConnection;
use super::request::ALLOWANCE;
use super::share::{Reservation, SLOW_AFTER, Share};
use super::slow::Watch;
use crate::body::{Body, BoxError};
use crate::conn::executor;
use crate::error::{Problem, RETRY_AFTER};
use bytes::Bytes;
use futures_util::future::AbortHandle;
use headwater_node_env::count;
use http::{Response, header};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// How long a response waits for memory.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(2);
/// What a streamed response holds at most: its next piece, and what its connection has queued.
const MAX_STREAMED: usize = 384 << 10;
/// What another node may send of a body before it is read.
pub(crate) const PEER_WINDOW: usize = 1 << 20;
/// Larger frames are split, so that a client's progress is noticed.
const MAX_FRAME: usize = 256 << 10;

const NO_MEMORY: &str = "read memory limit reached; retry later or raise --memory-limit";

/// Where the bytes of a streamed response come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Local,
    Peer,
}

impl Origin {
    /// The memory of a response that streams `length` bytes.
    pub(crate) fn memory_for(self, length: u64) -> usize {
        let most = if self == Origin::Peer { MAX_STREAMED + PEER_WINDOW } else { MAX_STREAMED };
        length.min(most as u64) as usize
    }

    /// The memory of a response.
    pub(crate) fn memory_of(self, response: &Response<Body>) -> usize {
        match response.body() {
            Body::Empty => 0,
            Body::Full(bytes) => bytes.len(),
            Body::Stream(_) => {
                let length = response.headers().get(header::CONTENT_LENGTH);
                let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
                self.memory_for(length.unwrap_or(u64::MAX))
            }
        }
    }
}

impl Capacity {
    /// Makes `held` cover a response of `bytes`, if there is room now. A small response needs no reservation.
    pub(crate) fn try_reserve_response(&self, held: &mut Option<Reservation>, bytes: usize) -> bool {
        let Some(share) = &self.responses else { return true };
        let bytes = bytes.min(share.size());
        if bytes <= held.as_ref().map_or(ALLOWANCE, Reservation::num_permits) {
            return true;
        }
        // First, so that it counts as free.
        *held = None;
        *held = share.try_reserve(bytes, bytes);
        held.is_some()
    }

    /// Waits until there is room for a response of `bytes`.
    pub(crate) async fn reserve_response(
        &self,
        bytes: usize,
        deadline: Duration,
    ) -> Result<Option<Reservation>, Problem> {
        let Some(share) = &self.responses else { return Ok(None) };
        let bytes = bytes.min(share.size());
        let timeout = deadline.saturating_sub(self.env.clock.monotonic()).min(RESERVE_TIMEOUT);
        match share.reserve(bytes, bytes, &self.env, timeout).await {
            Some(reservation) if !timeout.is_zero() => Ok(Some(reservation)),
            _ => Err(self.refuse_response()),
        }
    }

    /// The 503 for a response that has found no room.
    pub(crate) fn refuse_response(&self) -> Problem {
        count(&self.counters.refused_requests);
        Problem::unavailable(NO_MEMORY, RETRY_AFTER)
    }

    /// Keeps a reservation until `body` is written, or until `abort` ends a response that has stalled.
    pub(crate) fn hold_response(&self, body: &mut Body, reservation: Reservation, abort: Option<Abort>) {
        let memory = ResponseMemory::new(reservation);
        if let Some((share, abort)) = self.responses.as_ref().zip(abort.clone()) {
            memory.watch(share, abort);
        }
        hold_until_written(body, memory, abort.as_ref());
    }
}

/// Ends one response before it is complete.
#[derive(Clone)]
pub(crate) struct Abort {
    /// `None` for another node, whose connection is never closed for one response.
    connection: Option<Arc<ClientConnection>>,
    /// Set for HTTP/2.
    task: Option<AbortHandle>,
}

impl Abort {
    /// Must be called on the task of the request.
    pub(crate) fn of_this_response(connection: &Arc<ClientConnection>) -> Abort {
        Abort { connection: Some(connection.clone()), task: executor::abort_handle() }
    }

    /// The same for a response to another node. That node cuts its slow clients only if its own share is short.
    pub(crate) fn of_this_peer_response() -> Option<Abort> {
        headwater_node_transport::abort_handle().map(|task| Abort { connection: None, task: Some(task) })
    }

    /// Has no effect on the connection once the response has freed its `memory`.
    fn abort(self, memory: Weak<ResponseMemory>) {
        let socket = self.connection.as_ref().map(|connection| &connection.socket);
        let is_blocked = socket.is_some_and(|socket| socket.is_blocked_for(SLOW_AFTER));
        match (self.task, socket) {
            // The other streams may belong to other clients of a proxy. But only a connection that writes can reset one.
            (Some(task), _) if !is_blocked => task.abort(),
            (_, Some(socket)) => socket.abort(memory),
            (_, None) => {}
        }
    }
}

/// A reservation that a response shares with its frames.
pub(crate) struct ResponseMemory {
    reservation: Mutex<Reservation>,
    watch: Mutex<Option<Watch>>,
}

impl ResponseMemory {
    pub(crate) fn new(reservation: Reservation) -> Arc<ResponseMemory> {
        Arc::new(ResponseMemory { reservation: Mutex::new(reservation), watch: Mutex::new(None) })
    }

    /// Returns all but `bytes` to the share.
    pub(crate) fn shrink_to(&self, bytes: usize) {
        let mut reservation = self.reservation.lock();
        let excess = reservation.num_permits().saturating_sub(bytes);
        drop(reservation.split(excess));
    }

    /// From now on, the response is aborted if its client is slow and the `share` is short.
    pub(crate) fn watch(self: &Arc<Self>, share: &Share, abort: Abort) {
        let bytes = self.reservation.lock().num_permits();
        let memory = Arc::downgrade(self);
        *self.watch.lock() = Some(share.watch(bytes, move || abort.abort(memory)));
    }
}

/// Keeps `memory` until all of `body` is written or discarded.
pub(crate) fn hold_until_written(body: &mut Body, memory: Arc<ResponseMemory>, abort: Option<&Abort>) {
    let held = HeldBody {
        inner: std::mem::replace(body, Body::Empty),
        rest: Bytes::new(),
        has_ended: false,
        outbox: Outbox::default(),
        waits_for_frames: abort.is_some_and(|abort| abort.task.is_some()),
        memory,
    };
    *body = Body::Stream(held.boxed_unsync());
}

struct HeldBody {
    inner: Body,
    /// What is left of the last frame.
    rest: Bytes,
    has_ended: bool,
    outbox: Outbox,
    /// An HTTP/2 response can be reset only while its task runs, so it ends only after its frames are written.
    waits_for_frames: bool,
    memory: Arc<ResponseMemory>,
}

impl http_body::Body for HeldBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        while this.rest.is_empty() && !this.has_ended {
            match ready!(Pin::new(&mut this.inner).poll_frame(context)).transpose()? {
                Some(frame) => this.rest = frame.into_data().unwrap_or_default(),
                None => this.has_ended = true,
            }
        }

        if this.rest.is_empty() {
            if this.waits_for_frames {
                ready!(this.outbox.poll_at_most(0, context));
            }
            return Poll::Ready(None);
        }

        let frame = match this.rest.len() {
            ..=MAX_FRAME => std::mem::take(&mut this.rest),
            _ => this.rest.split_to(MAX_FRAME),
        };
        if let Some(watch) = &mut *this.memory.watch.lock() {
            watch.progress(frame.len());
        }
        Poll::Ready(Some(Ok(Frame::data(this.outbox.track(frame, this.memory.clone())))))
    }

    fn is_end_stream(&self) -> bool {
        !self.waits_for_frames && self.rest.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.inner.size_hint().exact() {
            Some(length) => SizeHint::with_exact(length + self.rest.len() as u64),
            None => SizeHint::default(),
        }
    }
}
