//! Reads, forwards or drains request bodies.
//!
//! A request body is read only after routing, so a client that waits for `100 Continue` never uploads to the
//! wrong node. An unread body is drained up to a limit: closing immediately would reset the connection and
//! could discard the response.

mod forwarded;
mod keep_alive;
mod receive;

pub(crate) use keep_alive::KeepAlive;

use crate::body::{Body, BoxError};
use crate::capacity::memory::Pressure;
use crate::capacity::overload::ClientConnection;
use crate::capacity::{Charge, PEER_WINDOW, Reservation, Use};
use crate::error::Problem;
use crate::exchange::Exchange;
use crate::exchange::order::Turn;
use crate::payer::Payer;
use crate::request::Sender;
use crate::request::present::Present;
use crate::shared::Shared;
use bytes::Bytes;
use forwarded::ForwardingMemory;
use futures_util::FutureExt;
use headwater_node_auth::Denial;
use headwater_node_env::{add, boxed};
use headwater_node_protocol::limits::{HTTP2_STREAM_WINDOW, MAX_BODY};
use http::{StatusCode, Version, header, request};
use http_body::{Body as _, Frame};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Incoming;
use receive::{FIRST_RESERVATION, Received, Receiver, UNRESERVED};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Why a request body could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UploadError {
    /// Over the limit.
    #[error("request body is larger than {limit} bytes")]
    TooLarge {
        /// The limit.
        limit: usize,
    },
    /// The client sent too slowly.
    #[error("timed out reading request body")]
    Stalled,
    /// The connection broke, or the framing did.
    #[error("request body ended early: {0}")]
    Broken(Arc<str>),
    /// The upload memory budget is exhausted.
    #[error("upload memory limit reached; retry later")]
    Busy,
    /// The credential ended during the upload.
    #[error(transparent)]
    Denied(Denial),
}

impl From<UploadError> for Problem {
    fn from(error: UploadError) -> Problem {
        let text = error.to_string();
        match error {
            UploadError::TooLarge { .. } => Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", text),
            UploadError::Stalled => Problem::new(StatusCode::REQUEST_TIMEOUT, "stalled", text),
            UploadError::Broken(_) => Problem::bad("broken-body", text),
            UploadError::Busy => Problem::unavailable(text, Duration::from_secs(1)),
            UploadError::Denied(denial) => denial.into(),
        }
    }
}

/// A request body, and how far it has been read.
pub(crate) struct Upload {
    state: State,
    /// No data is in flight: the client is waiting for `100 Continue` or has stalled.
    held_back: bool,
    /// Drained before the response, not after it.
    http2: bool,
    /// What the sender may send while the body is not read. Zero over HTTP/1, where that stays in the socket.
    window: usize,
    /// The charge for the window, until the body is read.
    unread: Option<Box<Charge>>,
}

/// Where a request body comes from.
pub(crate) enum Source {
    /// The connection.
    Wire(Incoming),
    /// The channel on which a peer forwards appends.
    Received(Bytes),
    /// A client's batch, which has reserved the memory and sets the deadline.
    Entry { body: Bytes, deadline: Duration, turn: Option<Box<Turn>> },
}

enum State {
    /// Not read.
    Wire(Incoming),
    /// Complete, but not counted yet.
    Received(Bytes),
    /// Buffered, with its share of the memory budget unless it is small or its batch holds that.
    Memory(Bytes, #[expect(dead_code, reason = "released on drop")] Option<Reservation>),
    /// Passed on without a copy.
    Streamed,
    /// Drained or absent.
    Gone,
}

impl Upload {
    pub(crate) fn new(head: &request::Parts, present: Present, source: Source, sender: Sender) -> Upload {
        let held_back =
            present.expect && head.headers.get(header::EXPECT).is_some_and(|expect| !expect.is_empty());
        let http2 = head.version == Version::HTTP_2;

        let window = match &source {
            Source::Wire(incoming) if http2 => window(incoming, sender),
            _ => 0,
        };
        let state = match source {
            Source::Wire(incoming) => State::Wire(incoming),
            Source::Received(body) | Source::Entry { body, .. } => State::Received(body),
        };
        Upload { state, held_back, http2, window, unread: None }
    }

    /// Gives up an HTTP/2 body at once, because draining it would keep the request in memory.
    pub(crate) fn abandon(&mut self) {
        self.held_back |= self.http2;
    }

    /// Whether the body is known to be empty without reading it.
    pub(crate) fn is_empty(&self) -> bool {
        match &self.state {
            State::Wire(incoming) => incoming.is_end_stream(),
            State::Received(bytes) | State::Memory(bytes, _) => bytes.is_empty(),
            State::Streamed => false,
            State::Gone => true,
        }
    }

    /// Whether the whole body is still available for another attempt.
    pub(crate) fn is_repeatable(&self) -> bool {
        !matches!(self.state, State::Streamed)
    }

    /// The length of an unread or buffered body, or 0 if it is unknown or above the limit.
    pub(crate) fn announced_length(&self) -> u64 {
        match &self.state {
            State::Wire(incoming) => {
                incoming.size_hint().exact().filter(|it| *it <= MAX_BODY as u64).unwrap_or(0)
            }
            State::Received(bytes) | State::Memory(bytes, _) => bytes.len() as u64,
            State::Streamed | State::Gone => 0,
        }
    }

    /// The length of a body that has been read into memory, and otherwise 0.
    pub(crate) fn buffered_length(&self) -> u64 {
        if let State::Memory(bytes, _) = &self.state { bytes.len() as u64 } else { 0 }
    }

    /// Whether the client waits for `100 Continue`.
    pub(crate) fn is_held_back(&self) -> bool {
        self.held_back
    }

    /// Drops a buffered body.
    pub(crate) fn discard(&mut self) {
        self.state = State::Gone;
    }
}

/// Receiving a body takes the node's memory, counts against the rates and extends the deadline.
impl Exchange {
    /// Charges for what may arrive while the request is routed. Returns false if there is no memory for it.
    pub(crate) fn reserve_window(&mut self) -> bool {
        if self.upload.window == 0 {
            return true;
        }
        self.upload.unread =
            self.shared.capacity.ledger.try_charge(Use::UnreadBody, self.upload.window).map(Box::new);
        self.upload.unread.is_some()
    }

    /// Rejects an announced length above `limit` without asking the client for the body.
    fn check_length(&self, limit: usize) -> Result<(), UploadError> {
        match &self.upload.state {
            State::Wire(incoming) if incoming.size_hint().lower() > limit as u64 => {
                Err(UploadError::TooLarge { limit: limit.min(self.shared.settings.memory.max_body()) })
            }
            _ => Ok(()),
        }
    }

    /// Buffers the whole body. Later calls return the same bytes.
    pub(crate) fn read_body(&mut self) -> impl Future<Output = Result<Bytes, UploadError>> {
        self.read_and_count(None)
    }

    /// Like [`Exchange::read_body`], and renews the append's stream while the body keeps arriving.
    pub(crate) fn read_append(
        &mut self,
        keep_alive: KeepAlive<'_>,
    ) -> impl Future<Output = Result<Bytes, UploadError>> {
        self.read_and_count(Some(keep_alive))
    }

    async fn read_and_count(&mut self, keep_alive: Option<KeepAlive<'_>>) -> Result<Bytes, UploadError> {
        let is_new = !matches!(self.upload.state, State::Memory(..));
        let bytes = self.buffer_body(keep_alive).await?;
        if is_new {
            add(&self.shared.counters.uploaded_bytes, bytes.len() as u64);
        }
        Ok(bytes)
    }

    /// Whether the body is known to have at most `limit` bytes, and can be buffered without waiting for memory.
    pub(crate) fn body_fits(&self, limit: usize) -> bool {
        match &self.upload.state {
            State::Wire(incoming) => {
                let mut limit = limit.min((self.shared.capacity.uploads.available() / 2).max(UNRESERVED));
                limit = limit.min(self.shared.settings.memory.max_body());
                if self.shared.capacity.has_pressure(Pressure::Critical) {
                    limit = limit.min(FIRST_RESERVATION);
                }
                incoming.size_hint().upper().is_some_and(|length| length <= limit as u64)
            }
            State::Received(bytes) | State::Memory(bytes, _) => bytes.len() <= limit,
            State::Streamed => false,
            State::Gone => true,
        }
    }

    /// Like [`Exchange::read_body`], for a body that its owner will count.
    pub(crate) fn buffer_body(
        &mut self,
        keep_alive: Option<KeepAlive<'_>>,
    ) -> impl Future<Output = Result<Bytes, UploadError>> {
        self.receive(MAX_BODY, keep_alive)
    }

    /// Like [`Exchange::buffer_body`], with a lower limit.
    pub(crate) fn buffer_body_at_most(
        &mut self,
        limit: usize,
    ) -> impl Future<Output = Result<Bytes, UploadError>> {
        self.receive(limit, None)
    }

    async fn receive(
        &mut self,
        limit: usize,
        keep_alive: Option<KeepAlive<'_>>,
    ) -> Result<Bytes, UploadError> {
        let limit = limit.min(self.shared.settings.memory.max_body());
        self.check_length(limit)?;

        let receiver = Receiver {
            shared: &self.shared,
            grant: self.grant.as_deref(),
            payer: &self.payer,
            deadline: self.deadline(),
            window: self.upload.window,
            keep_alive,
        };
        let Received { bytes, reservation, waited } = match &mut self.upload.state {
            State::Wire(incoming) => {
                self.upload.held_back = false;
                self.upload.unread = None;
                let read = receiver.read_whole(incoming, limit).await;
                self.upload.held_back = match read {
                    Err(UploadError::Stalled | UploadError::Broken(_)) => true,
                    // Its client may have stalled, and should learn of the refusal at once.
                    Err(UploadError::Busy) => self.upload.http2,
                    _ => false,
                };
                read?
            }
            State::Received(bytes) => {
                let mut reservation = None;
                if self.is_entry {
                    self.payer.charge_upload(&*self.shared.env.clock, bytes.len());
                } else if bytes.len() > UNRESERVED {
                    reservation = Some(boxed(|| receiver.reserve(bytes.len(), bytes.len())).await?);
                }
                Received { bytes: std::mem::take(bytes), reservation, waited: Duration::ZERO }
            }
            State::Memory(bytes, _) => return Ok(bytes.clone()),
            State::Streamed => return Err(already_streamed()),
            State::Gone => return Ok(Bytes::new()),
        };

        self.waited(waited);
        self.upload.state = State::Memory(bytes.clone(), reservation);
        self.check_credential(waited)?;
        Ok(bytes)
    }

    /// Reserves `bytes` for what is parsed from a buffered body.
    pub(crate) fn reserve_parsed(
        &self,
        bytes: usize,
    ) -> impl Future<Output = Result<Reservation, UploadError>> {
        // A small body may take from the reserve, but must not wait there for more than the reserve has.
        let reservation =
            self.shared.capacity.uploads.try_reserve(bytes, self.upload.announced_length() as usize);
        let receiver = Receiver {
            shared: &self.shared,
            grant: None,
            payer: &self.payer,
            deadline: self.deadline(),
            window: 0,
            keep_alive: None,
        };
        async move {
            match reservation {
                Some(reservation) => Ok(reservation),
                None => receiver.reserve(bytes, bytes).await,
            }
        }
    }

    /// A slow upload must not outlive its credential.
    fn check_credential(&self, waited: Duration) -> Result<(), UploadError> {
        let (Some(grant), Some(auth)) = (&self.grant, &self.shared.auth) else { return Ok(()) };
        if waited.is_zero() { Ok(()) } else { auth.check(grant).map_err(UploadError::Denied) }
    }

    /// Drains an unread HTTP/2 body before the response is sent. An early response is legal, but some clients
    /// then hang or report an error.
    pub(crate) async fn drain_body(&mut self) {
        if !self.upload.http2 || self.upload.held_back {
            return;
        }
        if let State::Wire(incoming) = std::mem::replace(&mut self.upload.state, State::Gone) {
            self.upload.unread = None;
            drain(incoming, &self.shared, &self.payer, None).await;
        }
    }

    /// Gives up the body, and drains what is still unread while the response is sent on `connection`.
    pub(crate) fn drain_in_background(&mut self, connection: Option<&Arc<ClientConnection>>) {
        if let State::Received(bytes) = &self.upload.state {
            self.payer.charge_upload(&*self.shared.env.clock, bytes.len());
        }
        let State::Wire(incoming) = std::mem::replace(&mut self.upload.state, State::Gone) else { return };
        if incoming.is_end_stream() || self.upload.held_back {
            return;
        }

        let shared = self.shared.clone();
        let payer = self.payer.clone();
        let connection = connection.cloned();
        tokio::spawn(async move { drain(incoming, &shared, &payer, connection.as_deref()).await });
    }

    /// Returns the body for forwarding, and whether it is delayed. Only a buffered body is also kept.
    ///
    /// Reading it sends `100 Continue`. If it exceeds this node's limit, the owner probably rejects it too, and gets
    /// a moment to do so. An owner with more memory still receives it.
    pub(crate) fn forward_body(&mut self) -> Result<(UnsyncBoxBody<Bytes, BoxError>, bool), UploadError> {
        self.check_length(MAX_BODY)?;
        if !self.upload.held_back || self.check_length(self.shared.settings.memory.max_body()).is_ok() {
            return Ok((self.take_body()?, false));
        }
        let delay = self.shared.env.clock.sleep(CONTINUE_DELAY);
        let body = self.take_body()?;
        let frames = delay.map(|()| BodyStream::new(body)).flatten_stream();
        Ok((StreamBody::new(frames).boxed_unsync(), true))
    }

    fn take_body(&mut self) -> Result<UnsyncBoxBody<Bytes, BoxError>, UploadError> {
        match &self.upload.state {
            State::Received(bytes) | State::Memory(bytes, _) => {
                return Ok(Body::Full(bytes.clone()).boxed_unsync());
            }
            _ if self.upload.is_empty() => return Ok(Body::Empty.boxed_unsync()),
            _ => {}
        }
        let length = self.upload.announced_length() as usize;
        self.upload.unread = None;
        let memory = ForwardingMemory::reserve(&self.shared, length, self.upload.window)?;
        let State::Wire(incoming) = std::mem::replace(&mut self.upload.state, State::Streamed) else {
            return Err(already_streamed());
        };
        let incoming = memory.attach(incoming);
        let payer = self.payer.clone();
        let clock = self.shared.env.clock.clone();
        let charge = move |frame: Frame<Bytes>| {
            payer.charge_upload(&*clock, frame.data_ref().map_or(0, Bytes::len));
            frame
        };
        Ok(incoming.map_frame(charge).boxed_unsync())
    }
}

/// What an HTTP/2 sender may send of a body that is not read, beyond what its request's own memory covers.
fn window(incoming: &Incoming, sender: Sender) -> usize {
    let window = if sender == Sender::Peer { PEER_WINDOW } else { HTTP2_STREAM_WINDOW as usize };
    match incoming.size_hint().upper() {
        _ if incoming.is_end_stream() => 0,
        Some(length) if length <= UNRESERVED as u64 => 0,
        length => length.unwrap_or(u64::MAX).min(window as u64) as usize,
    }
}

/// A second attempt must not mistake such a body for an empty one.
fn already_streamed() -> UploadError {
    UploadError::Broken("it was already forwarded".into())
}

/// As long as curl waits for `100 Continue`.
const CONTINUE_DELAY: Duration = Duration::from_secs(1);
/// Size limit for draining an unread body.
const DRAIN_BYTES: usize = 64 << 20;
/// Time limit for draining an unread body.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Discards the body. Beyond the limits the connection is closed.
async fn drain(
    mut incoming: Incoming,
    shared: &Shared,
    payer: &Payer,
    connection: Option<&ClientConnection>,
) {
    let mut left = DRAIN_BYTES;
    let all = async {
        while let Some(Ok(frame)) = incoming.frame().await {
            // The request may have ended, and these bytes must not count as the next head.
            if let Some(connection) = connection {
                connection.unparsed.store(0, Relaxed);
            }

            let length = frame.data_ref().map_or(0, Bytes::len);
            payer.charge_upload(&*shared.env.clock, length);
            match left.checked_sub(length) {
                Some(rest) => left = rest,
                None => return,
            }
        }
    };
    shared.env.timeout(DRAIN_TIMEOUT, all).await;
}
