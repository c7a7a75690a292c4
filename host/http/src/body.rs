//! Bodies: what is answered, and how what is uploaded is taken in, relayed, or drained.
//!
//! An upload is read only after the decision that it belongs here, so a client that waits for
//! `100 Continue` never sends it to the wrong node. One that was not asked for is drained up to a
//! limit after the answer: closing at once would make the kernel reset the connection and take the answer
//! with it. Next: `answer.rs`.

use crate::Shared;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use headwater_env::{Env, add, count};
use headwater_node_protocol::limits::{MAX_BODY, PACE};
use http::{Version, header, request};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// An error of any kind, for bodies.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The body of an answer.
pub enum Body {
    /// Nothing.
    Empty,
    /// In one piece.
    Full(Bytes),
    /// As it comes.
    Stream(UnsyncBoxBody<Bytes, BoxError>),
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match &mut *self {
            Body::Empty => Poll::Ready(None),
            Body::Full(bytes) if bytes.is_empty() => Poll::Ready(None),
            Body::Full(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Body::Stream(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Body::Empty => true,
            Body::Full(bytes) => bytes.is_empty(),
            Body::Stream(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Empty => SizeHint::with_exact(0),
            Body::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Body::Stream(body) => body.size_hint(),
        }
    }
}

/// Why an upload was not taken in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UploadError {
    /// Over the limit.
    #[error("the body is larger than {limit} bytes")]
    TooLarge {
        /// The limit.
        limit: usize,
    },
    /// The client stopped sending, or almost.
    #[error("the body stopped coming")]
    Stalled,
    /// The connection broke, or the framing did.
    #[error("the body ended early: {0}")]
    Broken(Arc<str>),
    /// Too much is being uploaded already.
    #[error("too many bytes are being uploaded at once")]
    Busy,
}

/// The body of a request, wherever it is.
pub struct Upload {
    place: Place,
    /// Nothing is on its way: the client waits for `100 Continue`, and asking for the body would make it come; or it
    /// has stopped sending.
    held_back: bool,
    /// Drained before the answer, not after it.
    http2: bool,
    /// When the request has to have its answer, monotonic. What its client takes for the body is added, and what it
    /// waits for data.
    until: Duration,
    shared: Arc<Shared>,
}

enum Place {
    /// Not read.
    Wire(Incoming),
    /// In memory, with the right to be there.
    Memory(Bytes, OwnedSemaphorePermit),
    /// Given away, or none.
    Gone,
}

impl Upload {
    pub(super) fn new(
        head: &request::Parts,
        incoming: Incoming,
        shared: Arc<Shared>,
        until: Duration,
    ) -> Upload {
        let held_back = head.headers.contains_key(header::EXPECT);
        let http2 = head.version == Version::HTTP_2;
        Upload { place: Place::Wire(incoming), held_back, http2, until, shared }
    }

    /// When the request has to have its answer, monotonic.
    pub fn until(&self) -> Duration {
        self.until
    }

    /// Adds what the request has waited for at its client's wish.
    pub fn waited(&mut self, waited: Duration) {
        self.until += waited;
    }

    /// Whether there is anything in it, as far as can be told without reading.
    pub fn is_empty(&self) -> bool {
        match &self.place {
            Place::Wire(incoming) => incoming.is_end_stream(),
            Place::Memory(bytes, _) => bytes.is_empty(),
            Place::Gone => true,
        }
    }

    /// Reads it whole, once; a second call answers the same bytes.
    pub async fn read(&mut self) -> Result<Bytes, UploadError> {
        if let Place::Wire(incoming) = &mut self.place {
            self.held_back = false;
            let read = read_whole(incoming, &self.shared, self.until).await;
            self.held_back = matches!(read, Err(UploadError::Stalled | UploadError::Broken(_)));
            let (bytes, permit, waited) = read?;
            self.until += waited;
            self.place = Place::Memory(bytes, permit);
        }
        match &self.place {
            Place::Memory(bytes, _) => Ok(bytes.clone()),
            Place::Wire(_) | Place::Gone => Ok(Bytes::new()),
        }
    }

    /// Over HTTP/2, reads what nobody wanted before the answer goes out. An answer that comes first is
    /// right by the book, but clients stop sending then and wait, or take the end of the stream for an error.
    pub async fn finish(&mut self) {
        if !self.http2 || self.held_back {
            return;
        }
        if let Place::Wire(incoming) = std::mem::replace(&mut self.place, Place::Gone) {
            drain(incoming, &self.shared.env).await;
        }
    }

    /// Hands it on, to be relayed.
    pub fn take(&mut self) -> UnsyncBoxBody<Bytes, BoxError> {
        match std::mem::replace(&mut self.place, Place::Gone) {
            Place::Wire(incoming) => incoming.map_err(Into::into).boxed_unsync(),
            Place::Memory(bytes, _permit) => Body::Full(bytes).boxed_unsync(),
            Place::Gone => Body::Empty.boxed_unsync(),
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let Place::Wire(incoming) = std::mem::replace(&mut self.place, Place::Gone) else { return };
        if !incoming.is_end_stream() && !self.held_back {
            let env = self.shared.env.clone();
            tokio::spawn(async move { drain(incoming, &env).await });
        }
    }
}

/// So much of a body that nobody wanted is still read after the answer,
const DRAIN_BYTES: usize = 64 << 20;
/// for so long.
const DRAIN_TIME: Duration = Duration::from_secs(60);

/// Reads and forgets, up to a size and a time. Beyond them the connection is closed.
async fn drain(mut incoming: Incoming, env: &Env) {
    let mut left = DRAIN_BYTES;
    let all = async {
        while let Some(Ok(frame)) = incoming.frame().await {
            let length = frame.data_ref().map_or(0, Bytes::len);
            match left.checked_sub(length) {
                Some(rest) => left = rest,
                None => return,
            }
        }
    };
    env.timeout(DRAIN_TIME, all).await;
}

/// The body, the right to have it in memory, and how long the client was waited for.
async fn read_whole(
    incoming: &mut Incoming,
    shared: &Shared,
    until: Duration,
) -> Result<(Bytes, OwnedSemaphorePermit, Duration), UploadError> {
    let limit = MAX_BODY;
    let hint = incoming.size_hint();
    let declared = usize::try_from(hint.lower()).unwrap_or(usize::MAX);
    if declared > limit {
        return Err(UploadError::TooLarge { limit });
    }
    let most =
        hint.upper().and_then(|upper| usize::try_from(upper).ok()).map_or(limit, |upper| upper.min(limit));
    // Memory is claimed for what has come, not for what was announced: an announcement costs next to nothing.
    let mut claimed = declared.min(FIRST);
    let mut permit = reserve(shared, claimed, until).await?;
    let mut bytes = BytesMut::new();
    let mut pace = Pace::default();
    while let Some(frame) = pace.next_frame(incoming, shared).await? {
        let Ok(data) = frame.into_data() else { continue };
        let length = bytes.len() + data.len();
        if length > limit {
            return Err(UploadError::TooLarge { limit });
        }
        if length > claimed {
            let begins = claimed <= FIRST;
            let more = if begins { SECOND } else { claimed };
            let more = more.max(length - claimed).min(most.max(length) - claimed);
            // Whoever waits here holds next to nothing, so those who wait do not wait for each other.
            permit.merge(if begins { reserve(shared, more, until).await? } else { grow(shared, more)? });
            claimed += more;
        }
        if length > bytes.capacity() {
            bytes.reserve(claimed - bytes.len());
        }
        // Copied, so that a few bytes do not keep a whole receive buffer alive.
        bytes.extend_from_slice(&data);
    }
    add(&shared.counters.uploaded_bytes, bytes.len() as u64);
    Ok((fitted(bytes), permit, pace.waited))
}

/// The bytes in a buffer of about their size: they may stay in memory long after the request.
fn fitted(bytes: BytesMut) -> Bytes {
    match bytes.len() < bytes.capacity() / 2 {
        true => Bytes::copy_from_slice(&bytes),
        false => bytes.freeze(),
    }
}

/// Whether a body goes on: so many bytes in every `client_timeout`.
#[derive(Default)]
struct Pace {
    /// End of the time in which these bytes came, monotonic.
    until: Duration,
    bytes: usize,
    /// For frames that had not come when they were asked for.
    waited: Duration,
}

impl Pace {
    async fn next_frame(
        &mut self,
        incoming: &mut Incoming,
        shared: &Shared,
    ) -> Result<Option<Frame<Bytes>>, UploadError> {
        // Most bodies come with their head: no timer for those.
        let mut frame = incoming.frame().now_or_never();
        while frame.is_none() {
            let (now, patience) = (shared.env.clock.monotonic(), shared.options.client_timeout);
            if now >= self.until {
                if !self.until.is_zero() && self.bytes < PACE {
                    return Err(UploadError::Stalled);
                }
                (self.until, self.bytes) = (now + patience, 0);
            }
            frame = shared.env.timeout(self.until - now.min(self.until), incoming.frame()).await;
            self.waited += shared.env.clock.monotonic().saturating_sub(now);
        }
        let frame = frame.flatten().transpose();
        let frame = frame.map_err(|error| UploadError::Broken(error.to_string().into()))?;
        self.bytes += frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
        Ok(frame)
    }
}

/// What a body claims of the memory before it has come.
const FIRST: usize = 4 << 10;
/// What it claims when it has filled that; then as much again as it has, each time.
const SECOND: usize = 64 << 10;

async fn reserve(
    shared: &Shared,
    bytes: usize,
    until: Duration,
) -> Result<OwnedSemaphorePermit, UploadError> {
    let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
    if let Ok(permit) = shared.uploads.clone().try_acquire_many_owned(permits) {
        return Ok(permit);
    }
    let wait = Semaphore::acquire_many_owned(shared.uploads.clone(), permits);
    let left = until.saturating_sub(shared.env.clock.monotonic());
    match shared.env.timeout(left, wait).await {
        Some(Ok(permit)) => Ok(permit),
        _ => Err(busy(shared)),
    }
}

/// More for a body that has some already: never waits, since those who wait for each other would wait
/// for ever.
fn grow(shared: &Shared, bytes: usize) -> Result<OwnedSemaphorePermit, UploadError> {
    let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
    shared.uploads.clone().try_acquire_many_owned(permits).map_err(|_| busy(shared))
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
