//! Reads, forwards or drains request bodies.
//!
//! A request body is read only after routing, so a client that waits for `100 Continue` never uploads to the
//! wrong node. An unread body is drained up to a limit: closing immediately would reset the connection and
//! could discard the response.

use crate::access::Credential;
use crate::admission::AdmittedReader;
use crate::body::{Body, BoxError};
use crate::error::Problem;
use crate::memory::Pressure;
use crate::overload::Limit;
use crate::present::Present;
use crate::shared::Shared;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use headwater_env::{add, count};
use headwater_node_auth::Denial;
use headwater_node_protocol::limits::{MAX_BODY, PACE};
use http::{StatusCode, Version, header, request};
use http_body::{Body as _, Frame};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Incoming;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// Why a request body could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UploadError {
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

/// A request body and the request's deadline.
pub struct Upload {
    place: State,
    /// No data is in flight: the client is waiting for `100 Continue` or has stalled.
    held_back: bool,
    /// Drained before the response, not after it.
    http2: bool,
    /// Monotonic deadline. Time spent waiting for the client or in a long-poll extends it.
    deadline: Duration,
    shared: Arc<Shared>,
    /// Whether the request is an entry of a client's batch.
    pub is_entry: bool,
    /// The request's optional headers.
    pub present: Present,
    /// Set once the request is authorized, unless it needs no credential.
    pub credential: Option<Credential>,
    /// Set once a live read is admitted.
    pub reader: Option<Box<AdmittedReader>>,
}

/// Where a request body comes from.
pub enum Source {
    /// The connection.
    Wire(Incoming),
    /// A batch of forwarded appends.
    Received(Bytes),
    /// A client's batch, which has reserved the memory and sets the deadline.
    Entry { body: Bytes, deadline: Duration },
}

enum State {
    /// Not read.
    Wire(Incoming),
    /// Complete, but not counted yet.
    Received(Bytes),
    /// Buffered, with its share of the memory budget unless its batch holds that.
    Memory(Bytes, #[expect(dead_code, reason = "released on drop")] Option<OwnedSemaphorePermit>),
    /// Passed on without a copy.
    Streamed,
    /// Drained or absent.
    Gone,
}

impl Upload {
    pub(super) fn new(
        head: &request::Parts,
        present: Present,
        source: Source,
        shared: Arc<Shared>,
        deadline: Duration,
    ) -> Upload {
        let held_back =
            present.expect && head.headers.get(header::EXPECT).is_some_and(|expect| !expect.is_empty());
        let http2 = head.version == Version::HTTP_2;
        let is_entry = matches!(source, Source::Entry { .. });
        let place = match source {
            Source::Wire(incoming) => State::Wire(incoming),
            Source::Received(body) | Source::Entry { body, .. } => State::Received(body),
        };
        Upload {
            place,
            held_back,
            http2,
            deadline,
            shared,
            is_entry,
            present,
            credential: None,
            reader: None,
        }
    }

    /// The request's monotonic deadline.
    pub fn deadline(&self) -> Duration {
        self.deadline
    }

    /// Extends the deadline by a wait that the client requested.
    pub fn waited(&mut self, waited: Duration) {
        self.deadline += waited;
    }

    /// Whether the body is known to be empty without reading it.
    pub fn is_empty(&self) -> bool {
        match &self.place {
            State::Wire(incoming) => incoming.is_end_stream(),
            State::Received(bytes) | State::Memory(bytes, _) => bytes.is_empty(),
            State::Streamed => false,
            State::Gone => true,
        }
    }

    /// Whether the whole body is still available for another attempt.
    pub fn is_repeatable(&self) -> bool {
        !matches!(self.place, State::Streamed)
    }

    /// The length of an unread or buffered body, or 0 if it is unknown or above the limit.
    pub fn announced_length(&self) -> u64 {
        match &self.place {
            State::Wire(incoming) => {
                incoming.size_hint().exact().filter(|it| *it <= MAX_BODY as u64).unwrap_or(0)
            }
            State::Received(bytes) | State::Memory(bytes, _) => bytes.len() as u64,
            State::Streamed | State::Gone => 0,
        }
    }

    /// Rejects an announced length above `limit` without asking the client for the body.
    fn check_length(&self, limit: usize) -> Result<(), UploadError> {
        match &self.place {
            State::Wire(incoming) if incoming.size_hint().lower() > limit as u64 => {
                Err(UploadError::TooLarge { limit: limit.min(self.shared.settings.memory.max_body()) })
            }
            _ => Ok(()),
        }
    }

    /// Buffers the whole body. Later calls return the same bytes.
    pub async fn read(&mut self) -> Result<Bytes, UploadError> {
        let is_new = !matches!(self.place, State::Memory(..));
        let bytes = self.buffer().await?;
        if is_new {
            add(&self.shared.counters.uploaded_bytes, bytes.len() as u64);
        }
        Ok(bytes)
    }

    /// Whether the body is known to have at most `limit` bytes, and can be buffered without waiting for memory.
    pub fn fits(&self, limit: usize) -> bool {
        match &self.place {
            State::Wire(incoming) => {
                let mut limit = limit.min(self.shared.uploads.available_permits() / 2);
                limit = limit.min(self.shared.settings.memory.max_body());
                if self.shared.has_pressure(Pressure::Critical) {
                    limit = limit.min(SECOND_RESERVATION);
                }
                incoming.size_hint().upper().is_some_and(|length| length <= limit as u64)
            }
            State::Received(bytes) | State::Memory(bytes, _) => bytes.len() <= limit,
            State::Streamed => false,
            State::Gone => true,
        }
    }

    /// Whether the client waits for `100 Continue`.
    pub fn is_held_back(&self) -> bool {
        self.held_back
    }

    /// Like [`Upload::read`], for a body that its owner will count.
    pub fn buffer(&mut self) -> impl Future<Output = Result<Bytes, UploadError>> {
        self.buffer_at_most(MAX_BODY)
    }

    /// Like [`Upload::buffer`], with a lower limit.
    pub async fn buffer_at_most(&mut self, limit: usize) -> Result<Bytes, UploadError> {
        let limit = limit.min(self.shared.settings.memory.max_body());
        self.check_length(limit)?;
        let (bytes, permit, waited) = match &mut self.place {
            State::Wire(incoming) => {
                self.held_back = false;
                let read =
                    read_whole(incoming, limit, &self.shared, self.credential.as_ref(), self.deadline).await;
                self.held_back = matches!(read, Err(UploadError::Stalled | UploadError::Broken(_)));
                let (bytes, permit, waited) = read?;
                (bytes, Some(permit), waited)
            }
            State::Received(bytes) if self.is_entry => {
                charge(&self.shared, self.credential.as_ref(), bytes.len());
                (std::mem::take(bytes), None, Duration::ZERO)
            }
            State::Received(bytes) => {
                let permit = reserve(&self.shared, bytes.len(), bytes.len(), self.deadline).await?;
                (std::mem::take(bytes), Some(permit), Duration::ZERO)
            }
            State::Memory(bytes, _) => return Ok(bytes.clone()),
            State::Streamed => return Err(already_streamed()),
            State::Gone => return Ok(Bytes::new()),
        };
        self.deadline += waited;
        self.place = State::Memory(bytes.clone(), permit);
        self.check_credential(waited)?;
        Ok(bytes)
    }

    /// Drops a buffered body, and reserves `bytes` for what was parsed from it, but no more than for the largest body.
    pub async fn exchange(&mut self, bytes: usize) -> Result<OwnedSemaphorePermit, UploadError> {
        let length = self.announced_length() as usize;
        let bytes = bytes.min(self.shared.settings.memory.max_body());
        // A small body may take from the reserve, but must not wait there for more than the reserve has.
        let permit = self.shared.uploads.try_acquire(u32::try_from(bytes).unwrap_or(u32::MAX), length);
        let permit = match permit {
            Some(permit) => permit,
            None => reserve(&self.shared, bytes, bytes, self.deadline).await?,
        };
        self.place = State::Gone;
        Ok(permit)
    }

    /// A slow upload must not outlive its credential.
    fn check_credential(&self, waited: Duration) -> Result<(), UploadError> {
        let (Some(credential), Some(auth)) = (&self.credential, &self.shared.auth) else { return Ok(()) };
        if waited.is_zero() { Ok(()) } else { auth.check(&credential.grant).map_err(UploadError::Denied) }
    }

    /// Drains an unread HTTP/2 body before the response is sent. An early response is legal, but some clients
    /// then hang or report an error.
    pub async fn finish(&mut self) {
        if !self.http2 || self.held_back {
            return;
        }
        if let State::Wire(incoming) = std::mem::replace(&mut self.place, State::Gone) {
            drain(incoming, &self.shared, self.credential.as_ref()).await;
        }
    }

    /// Returns the body for forwarding, and whether it is delayed. Only a buffered body is also kept.
    ///
    /// Reading it sends `100 Continue`. If it exceeds this node's limit, the owner probably rejects it too, and gets
    /// a moment to do so. An owner with more memory still receives it.
    pub fn forward(&mut self) -> Result<(UnsyncBoxBody<Bytes, BoxError>, bool), UploadError> {
        self.check_length(MAX_BODY)?;
        if !self.held_back || self.check_length(self.shared.settings.memory.max_body()).is_ok() {
            return Ok((self.take()?, false));
        }
        let (delay, body) = (self.shared.env.clock.sleep(CONTINUE_DELAY), self.take()?);
        let frames = delay.map(|()| BodyStream::new(body)).flatten_stream();
        Ok((StreamBody::new(frames).boxed_unsync(), true))
    }

    fn take(&mut self) -> Result<UnsyncBoxBody<Bytes, BoxError>, UploadError> {
        match &self.place {
            State::Received(bytes) | State::Memory(bytes, _) => {
                return Ok(Body::Full(bytes.clone()).boxed_unsync());
            }
            _ if self.is_empty() => return Ok(Body::Empty.boxed_unsync()),
            _ => {}
        }
        let State::Wire(incoming) = std::mem::replace(&mut self.place, State::Streamed) else {
            return Err(already_streamed());
        };
        let (Some(credential), Some(auth)) = (&self.credential, self.shared.auth.clone()) else {
            return Ok(incoming.map_err(Into::into).boxed_unsync());
        };
        let grant = credential.grant.clone();
        let charge = move |frame: Frame<Bytes>| {
            auth.charge(&grant, frame.data_ref().map_or(0, Bytes::len));
            frame
        };
        Ok(incoming.map_frame(charge).map_err(Into::into).boxed_unsync())
    }
}

/// A second attempt must not mistake such a body for an empty one.
fn already_streamed() -> UploadError {
    UploadError::Broken("it was already forwarded".into())
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let State::Received(bytes) = &self.place {
            charge(&self.shared, self.credential.as_ref(), bytes.len());
        }
        let State::Wire(incoming) = std::mem::replace(&mut self.place, State::Gone) else { return };
        if !incoming.is_end_stream() && !self.held_back {
            let (shared, credential) = (self.shared.clone(), self.credential.take());
            tokio::spawn(async move { drain(incoming, &shared, credential.as_ref()).await });
        }
    }
}

/// As long as curl waits for `100 Continue`.
const CONTINUE_DELAY: Duration = Duration::from_secs(1);
/// Size limit for draining an unread body.
const DRAIN_BYTES: usize = 64 << 20;
/// Time limit for draining an unread body.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Counts received bytes against the credential's rate, whatever becomes of the request.
fn charge(shared: &Shared, credential: Option<&Credential>, bytes: usize) {
    if let Some((credential, auth)) = credential.zip(shared.auth.as_deref()) {
        credential.charge_upload(auth, bytes);
    }
}

/// Discards the body. Beyond the limits the connection is closed.
async fn drain(mut incoming: Incoming, shared: &Shared, credential: Option<&Credential>) {
    let mut left = DRAIN_BYTES;
    let all = async {
        while let Some(Ok(frame)) = incoming.frame().await {
            let length = frame.data_ref().map_or(0, Bytes::len);
            charge(shared, credential, length);
            match left.checked_sub(length) {
                Some(rest) => left = rest,
                None => return,
            }
        }
    };
    shared.env.timeout(DRAIN_TIMEOUT, all).await;
}

/// Returns the body, its memory permit and the time spent waiting for the client.
async fn read_whole(
    incoming: &mut Incoming,
    limit: usize,
    shared: &Shared,
    credential: Option<&Credential>,
    deadline: Duration,
) -> Result<(Bytes, OwnedSemaphorePermit, Duration), UploadError> {
    let hint = incoming.size_hint();
    let declared = usize::try_from(hint.lower()).unwrap_or(usize::MAX);
    let most =
        hint.upper().and_then(|upper| usize::try_from(upper).ok()).map_or(limit, |upper| upper.min(limit));
    // Reserve memory for received bytes only: announcing a large body costs a client nothing.
    let mut claimed = most.min(INITIAL_RESERVATION);
    let mut permit = reserve(shared, claimed, declared, deadline).await?;
    let mut bytes = BytesMut::new();
    let mut rate = RateCheck::default();
    while let Some(frame) = rate.next_frame(incoming, shared).await? {
        let Ok(data) = frame.into_data() else { continue };
        charge(shared, credential, data.len());
        let length = bytes.len() + data.len();
        if length > limit {
            return Err(UploadError::TooLarge { limit });
        }
        if length > SECOND_RESERVATION && shared.has_pressure(Pressure::Critical) {
            shared.admission.refused_write.record(Limit::Memory, &shared.env);
            return Err(busy(shared));
        }
        if length > claimed {
            let begins = claimed <= INITIAL_RESERVATION;
            let (rest, share) = (declared.saturating_sub(claimed), shared.settings.memory.uploads);
            let more = match begins {
                true => SECOND_RESERVATION - claimed,
                // A buffer that grows is copied, so use spare memory for the whole body.
                false if shared.uploads.available_permits() >= rest + share / 2 => rest.max(claimed),
                false => claimed,
            };
            let more = more.max(length - claimed).min(most.max(length) - claimed);
            claimed += more;
            if begins {
                // Waiters hold almost no memory, so they cannot deadlock. The first permit may be from the
                // reserve for small bodies, so it is replaced.
                permit = reserve(shared, claimed, most, deadline).await?;
            } else {
                permit.merge(grow(shared, more)?);
            }
        }
        if length > bytes.capacity() {
            bytes.reserve(claimed - bytes.len());
        }
        // Copied, so that a few bytes do not keep a whole receive buffer alive.
        bytes.extend_from_slice(&data);
        if incoming.is_end_stream() {
            break;
        }
    }
    Ok((fitted(bytes), permit, rate.waited))
}

/// The bytes in a buffer of about their size: they may stay in memory long after the request.
fn fitted(bytes: BytesMut) -> Bytes {
    match bytes.len() < bytes.capacity() / 2 {
        true => Bytes::copy_from_slice(&bytes),
        false => bytes.freeze(),
    }
}

/// Enforces the minimum upload rate.
#[derive(Default)]
struct RateCheck {
    /// Monotonic end of the current window.
    deadline: Duration,
    bytes: usize,
    /// Total time spent waiting for frames.
    waited: Duration,
}

impl RateCheck {
    async fn next_frame(
        &mut self,
        incoming: &mut Incoming,
        shared: &Shared,
    ) -> Result<Option<Frame<Bytes>>, UploadError> {
        // Most bodies come with their head: no timer for those.
        let mut frame = incoming.frame().now_or_never();
        while frame.is_none() {
            let (now, timeouts) = (shared.env.clock.monotonic(), shared.settings.client_timeout);
            if now >= self.deadline {
                if !self.deadline.is_zero() && self.bytes < PACE {
                    return Err(UploadError::Stalled);
                }
                (self.deadline, self.bytes) = (now + timeouts, 0);
            }
            frame = shared.env.timeout(self.deadline - now.min(self.deadline), incoming.frame()).await;
            self.waited += shared.env.clock.monotonic().saturating_sub(now);
        }
        let frame = frame.flatten().transpose();
        let frame = frame.map_err(|error| UploadError::Broken(error.to_string().into()))?;
        self.bytes += frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
        Ok(frame)
    }
}

/// Memory reserved before the body arrives.
const INITIAL_RESERVATION: usize = 4 << 10;
/// The second reservation. Each later one at least doubles the total.
const SECOND_RESERVATION: usize = 64 << 10;
/// How long a request waits for upload memory before it gets 503.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Reserves `bytes` for a body of `length`.
async fn reserve(
    shared: &Shared,
    bytes: usize,
    length: usize,
    deadline: Duration,
) -> Result<OwnedSemaphorePermit, UploadError> {
    let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
    if let Some(permit) = shared.uploads.try_acquire(permits, length) {
        return Ok(permit);
    }
    let wait = Box::pin(shared.uploads.acquire(permits, length));
    let left = deadline.saturating_sub(shared.env.clock.monotonic());
    match shared.env.timeout(left.min(RESERVE_TIMEOUT), wait).await {
        Some(Ok(permit)) => Ok(permit),
        _ => Err(busy(shared)),
    }
}

/// Extends the reservation of a large body without waiting, because permit holders that wait could deadlock.
fn grow(shared: &Shared, bytes: usize) -> Result<OwnedSemaphorePermit, UploadError> {
    let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
    shared.uploads.try_acquire(permits, usize::MAX).ok_or_else(|| busy(shared))
}

fn busy(shared: &Shared) -> UploadError {
    count(&shared.counters.refused_uploads);
    UploadError::Busy
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_body_keeps_no_large_buffer() {
        for (length, room) in [(0, 4096), (50, 4096), (2000, 4096), (3000, 4096), (5000, 5000)] {
            let mut bytes = BytesMut::with_capacity(room);
            bytes.resize(length, b'x');
            let kept = fitted(bytes);
            assert_eq!(kept, vec![b'x'; length]);
            let room = kept.try_into_mut().map_or(0, |bytes| bytes.capacity());
            assert!(room <= 2 * length, "{room} for {length}");
        }
    }
}
