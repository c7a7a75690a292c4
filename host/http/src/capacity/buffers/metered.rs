//! Accounts for the memory that hyper holds for a connection before any request is visible. Used with a memory limit.
//!
//! It also knows whether the client is reading, and can abort the connection if it is not.

use super::head_prefix::{HeadPrefix, ends_head};
use super::header_block::HeaderBlocks;
use super::read_limit::ReadLimit;
use crate::capacity::memory::Pressure;
use crate::capacity::overload::ClientConnection;
use crate::capacity::{ALLOWANCE, BLOCKED_BYTES, Capacity, Charge, Use, Watch};
use crate::conn::{PREFACE, rejection};
use crate::response::live;
use futures_util::task::AtomicWaker;
use headwater_node_env::{Clock, Connection, Env, count};
use http::Method;
use parking_lot::Mutex;
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The approximate memory of a connection before its first input, and with the buffers of each protocol.
const SILENT_BYTES: usize = 8 << 10;
const HTTP1_BYTES: usize = 24 << 10;
const HTTP2_BYTES: usize = 48 << 10;
/// What a decoded header block can take, however short it is on the wire.
const HEADER_BLOCK_BYTES: usize = 512 << 10;
/// HTTP/2 input after which other tasks get a turn. It can hold thousands of requests.
const INPUT_PER_TURN: usize = 32 << 10;

/// Whether a client is reading, and the means to close its connection if it is not.
pub(crate) struct SocketState {
    clock: Arc<dyn Clock>,
    /// Since when a write has been pending, monotonic.
    blocked_since: Mutex<Option<Duration>>,
    /// The connection is aborted as long as one of these exists.
    abort_causes: Mutex<Vec<Weak<dyn Send + Sync>>>,
    writer: AtomicWaker,
}

impl SocketState {
    pub(crate) fn new(env: &Env) -> SocketState {
        SocketState {
            clock: env.clock.clone(),
            blocked_since: Mutex::new(None),
            abort_causes: Mutex::default(),
            writer: AtomicWaker::new(),
        }
    }

    pub(crate) fn is_blocked_for(&self, time: Duration) -> bool {
        self.blocked_since.lock().is_some_and(|since| since + time <= self.clock.monotonic())
    }

    /// Fails any write that has to wait while `cause` exists. Later responses are not affected.
    pub(crate) fn abort(&self, cause: Weak<dyn Send + Sync>) {
        self.abort_causes.lock().push(cause);
        self.writer.wake();
    }

    fn is_aborted(&self) -> bool {
        let mut causes = self.abort_causes.lock();
        causes.retain(|cause| cause.strong_count() > 0);
        !causes.is_empty()
    }
}

/// A client's connection, with the charges for its buffers.
pub(crate) struct Metered {
    inner: ReadLimit<Box<dyn Connection>>,
    capacity: Arc<Capacity>,
    client: Arc<ClientConnection>,
    buffers: Charge,
    /// HTTP/1 keeps the buffer of its longest head. HTTP/2 frees a header block when it ends.
    head: Option<Charge>,
    /// What must follow for the connection to be HTTP/2. `None` once the version is known.
    preface: Option<&'static [u8]>,
    http2: Option<Http2>,
    /// Set while a write is pending.
    blocked: Option<Blocked>,
    /// Set while an HTTP/1 head is incomplete.
    prefix: Option<Box<HeadPrefix>>,
    admission: Admission,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Admission {
    Admitted,
    /// There is no memory for the request, whose head is read only to choose the response.
    Refusing,
    /// hyper has given up the connection, whose further input is only discarded.
    Ended,
}

/// A write that is pending.
struct Blocked {
    _watch: Watch,
    _abort_cause: Arc<()>,
}

struct Http2 {
    blocks: HeaderBlocks,
    /// The input since this task last yielded.
    input_in_turn: usize,
    /// Whether a read waits for the pending write.
    is_paused: bool,
}

impl Metered {
    pub(crate) fn new(
        inner: ReadLimit<Box<dyn Connection>>,
        capacity: Arc<Capacity>,
        client: Arc<ClientConnection>,
    ) -> Metered {
        let buffers = capacity.ledger.charge(Use::Connection, SILENT_BYTES);
        Metered {
            inner,
            capacity,
            client,
            buffers,
            head: None,
            preface: Some(PREFACE),
            http2: None,
            blocked: None,
            prefix: None,
            admission: Admission::Admitted,
        }
    }

    /// h2 decodes whatever it can read, and queues responses without limit, so its input must wait for both.
    #[inline(never)]
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(http2) = &mut self.http2 else { return Poll::Ready(()) };
        let ledger = &self.capacity.ledger;
        if self.blocked.is_some() && ledger.pressure() >= Pressure::High {
            http2.is_paused = true;
            return Poll::Pending;
        }

        if http2.input_in_turn >= INPUT_PER_TURN || ledger.has_backlog() {
            http2.input_in_turn = 0;
            // Unlike a plain wake, this lets the other tasks run first.
            return pin!(tokio::task::yield_now()).poll(context);
        }
        Poll::Ready(())
    }

    /// Finds out whether the connection is HTTP/2.
    fn follow_preface(&mut self, input: &[u8]) {
        let Some(rest) = self.preface.take() else { return };
        if input.starts_with(rest) {
            let blocks = HeaderBlocks::after(PREFACE.len() - rest.len());
            self.http2 = Some(Http2 { blocks, input_in_turn: 0, is_paused: false });
        } else {
            self.preface = rest.strip_prefix(input);
        }
    }

    /// Charges for new input. Returns false if there is no memory for it.
    #[inline(never)]
    fn charge(&mut self, input: &[u8]) -> bool {
        let buffers = if self.http2.is_some() { HTTP2_BYTES } else { HTTP1_BYTES };
        if self.buffers.bytes() < buffers {
            self.buffers.raise(buffers);
            if !self.capacity.has_memory_for_buffers() {
                return false;
            }
        }

        let Some(http2) = &mut self.http2 else { return true };
        http2.input_in_turn += input.len();
        http2.blocks.follow(input);
        if !http2.blocks.is_open() {
            self.head = None;
        } else if self.head.is_none() {
            self.head = self.capacity.ledger.try_charge(Use::PartialHead, HEADER_BLOCK_BYTES);
            return self.head.is_some();
        }
        true
    }

    /// Called before a read. If hyper wants more input and has found no request so far, it holds a part of a head.
    /// The input of a single read is left to [`ReadLimit`].
    fn charge_http1_head(&mut self) -> bool {
        let length = self.client.unparsed.load(Relaxed);
        if length == 0 {
            self.prefix = None;
        }

        let excess = length.saturating_sub(ALLOWANCE);
        if excess <= self.head.as_ref().map_or(0, Charge::bytes) {
            return true;
        }
        let ledger = &self.capacity.ledger;
        self.head.get_or_insert_with(|| ledger.charge(Use::LargeHead, 0)).raise(excess);
        ledger.is_affordable(Use::LargeHead)
    }

    /// Returns whether hyper may see new input.
    #[inline]
    fn admit(&mut self, input: &[u8]) -> bool {
        self.follow_preface(input);
        if self.admission == Admission::Admitted && !self.charge(input) {
            self.admission = Admission::Refusing;
        }

        let is_refusing = self.admission == Admission::Refusing;
        let may_be_head = self.http2.is_none() && self.client.requests.load(Relaxed) == 0;
        if may_be_head {
            self.client.unparsed.fetch_add(input.len(), Relaxed);
        }

        if may_be_head && (is_refusing || !ends_head(input)) {
            self.prefix.get_or_insert_default().push(input);
        } else {
            self.prefix = None;
        }
        !is_refusing
    }

    /// Returns the error that closes the connection. An HTTP/1 client that is waiting for a response gets one first.
    #[cold]
    fn refuse(&mut self, context: &mut Context<'_>) -> io::Error {
        self.admission = Admission::Ended;
        self.head = None;

        let is_event_source = self.prefix.take().is_some_and(|prefix| prefix.is_event_source());
        let problem = self.capacity.refuse_request();
        if self.http2.is_none() && self.blocked.is_none() {
            let response = if is_event_source {
                count(&self.capacity.http_counters.put_off);
                live::reconnect(self.capacity.retry())
            } else {
                problem.into_response(&Method::GET)
            };
            let _ = Pin::new(&mut self.inner).poll_write(context, &rejection::before_head(response));
        }
        io::Error::new(io::ErrorKind::OutOfMemory, "no memory for the request's headers")
    }

    /// Records the outcome of a write.
    #[inline]
    fn wrote<T>(&mut self, polled: Poll<io::Result<T>>, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if polled.is_pending() {
            return self.block(context).map(Err);
        }
        if self.blocked.is_some() {
            self.unblock(context);
        }
        polled
    }

    /// Returns an error if the connection is aborted.
    #[cold]
    fn block(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let socket = &self.client.socket;
        socket.writer.register(context.waker());
        if socket.is_aborted() {
            let cause = "the client is not reading, and the node is low on memory";
            return Poll::Ready(io::Error::new(io::ErrorKind::ConnectionAborted, cause));
        }

        if self.blocked.is_none() {
            *socket.blocked_since.lock() = Some(socket.clock.monotonic());

            let capacity = &self.capacity;
            let client = self.client.clone();
            let _abort_cause = Arc::new(());
            let cause = Arc::downgrade(&_abort_cause);
            let _watch = capacity.blocked.watch(BLOCKED_BYTES, move || client.socket.abort(cause));
            self.blocked = Some(Blocked { _watch, _abort_cause });
        }
        Poll::Pending
    }

    #[cold]
    fn unblock(&mut self, context: &mut Context<'_>) {
        self.blocked = None;
        *self.client.socket.blocked_since.lock() = None;
        if self.http2.as_mut().is_some_and(|http2| std::mem::take(&mut http2.is_paused)) {
            context.waker().wake_by_ref();
        }
    }
}

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.http2.is_some() {
            ready!(self.poll_turn(context));
        } else if self.admission == Admission::Admitted && !self.charge_http1_head() {
            return Poll::Ready(Err(self.refuse(context)));
        }

        let before = buffer.filled().len();
        loop {
            if Pin::new(&mut self.inner).poll_read(context, buffer)?.is_pending() {
                if let Some(http2) = &mut self.http2 {
                    http2.input_in_turn = 0;
                }
                return Poll::Pending;
            }

            let input = &buffer.filled()[before..];
            if input.is_empty() || self.admission == Admission::Ended || self.admit(input) {
                return Poll::Ready(Ok(()));
            }

            buffer.set_filled(before);
            if self.prefix.as_deref().is_none_or(HeadPrefix::is_complete) {
                return Poll::Ready(Err(self.refuse(context)));
            }
        }
    }
}

impl AsyncWrite for Metered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write(context, bytes);
        self.wrote(polled, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.wrote(polled, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    /// TLS accepts a write into its buffer, and then waits here.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_flush(context);
        self.wrote(polled, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.admission = Admission::Ended;
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
