//! Finds out whether a client takes bytes so fast that compression would only delay them.
//!
//! Each byte earns the time that it takes on a fast link, and each wait for the client spends time.

use crate::body::{Body, BoxError};
use bytes::Bytes;
use headwater_node_env::Clock;
use headwater_node_protocol::headers::is_proxied;
use http::{HeaderMap, request};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// A shorter response may fit in the buffers on its way, and so reveals nothing.
const MIN_LENGTH: u64 = 4 << 20;
/// 100 MB/s.
const FAST_NANOS_PER_BYTE: i64 = 10;
/// Credit from which the next part of a response is not compressed. Buffers alone earn less.
const FAST: i64 = 20_000_000;
/// Credit from which a whole response is not compressed, which cannot be revised.
const PROVEN: i64 = 80_000_000;
/// Bounds both credit and debt, so that a change of speed is noticed.
const MAX_CREDIT: i64 = 100_000_000;

/// The credit of a connection, in nanoseconds. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Link(Arc<AtomicI64>);

impl Link {
    /// The link to measure with a response of `length` bytes, if any. A forwarded request starts without credit.
    pub(super) fn of(request: &request::Parts, length: u64) -> Option<Link> {
        let is_measurable = length >= MIN_LENGTH && !may_be_buffered(&request.headers);
        is_measurable.then(|| request.extensions.get().cloned().unwrap_or_default())
    }

    pub(super) fn is_fast(&self) -> bool {
        self.0.load(Relaxed) >= FAST
    }

    pub(super) fn is_proven_fast(&self) -> bool {
        self.0.load(Relaxed) >= PROVEN
    }

    /// Measures how fast `body` is taken.
    pub(super) fn measure(self, body: Body, clock: Arc<dyn Clock>) -> Body {
        Body::Stream(Measured { body, link: self, clock, last: None }.boxed_unsync())
    }

    fn record(&self, bytes: usize, waited: Duration) {
        let earned = bytes as i64 * FAST_NANOS_PER_BYTE;
        let spent = waited.as_nanos().min(2 * MAX_CREDIT as u128) as i64;
        self.0.update(Relaxed, Relaxed, |credit| (credit + earned - spent).clamp(-MAX_CREDIT, MAX_CREDIT));
    }
}

/// A proxy that buffers takes bytes fast, however slow its client is. Not all proxies add a header, so browsers, which
/// are seldom near, are never measured either.
fn may_be_buffered(headers: &HeaderMap) -> bool {
    let signs = ["cdn-loop", "sec-fetch-site", "origin", "referer"];
    is_proxied(headers) || signs.into_iter().any(|name| headers.contains_key(name))
}

struct Measured {
    body: Body,
    link: Link,
    clock: Arc<dyn Clock>,
    /// The length of the last frame, and when it was handed over.
    last: Option<(usize, Duration)>,
}

impl http_body::Body for Measured {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        if let Some((bytes, since)) = this.last.take() {
            this.link.record(bytes, this.clock.monotonic().saturating_sub(since));
        }

        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            this.last = Some((frame.data_ref().map_or(0, Bytes::len), this.clock.monotonic()));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
