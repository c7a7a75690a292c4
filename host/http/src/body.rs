//! Response bodies.

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use std::pin::Pin;
use std::task::{Context, Poll};

/// An error of any kind, for bodies.
pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The body of a response.
pub enum Body {
    /// No body.
    Empty,
    /// A buffered body.
    Full(Bytes),
    /// A streamed body.
    Stream(UnsyncBoxBody<Bytes, BoxError>),
}

impl Body {
    /// Keeps `permit` alive for as long as the body.
    pub(crate) fn hold(&mut self, permit: impl Send + Unpin + 'static) {
        *self = match std::mem::replace(self, Body::Empty) {
            Body::Empty => Body::Empty,
            Body::Full(inner) => Body::Full(Bytes::from_owner(Holding { inner, _permit: permit })),
            Body::Stream(inner) => Body::Stream(Holding { inner, _permit: permit }.boxed_unsync()),
        };
    }

    /// Calls `observer` with the size of each piece, and keeps it until the last one is sent.
    pub(crate) fn observe(&mut self, observer: impl Fn(usize) + Send + 'static) {
        *self = match std::mem::replace(self, Body::Empty) {
            Body::Empty => Body::Empty,
            Body::Full(bytes) => {
                observer(bytes.len());
                Body::Full(bytes)
            }
            Body::Stream(body) => {
                let observe = move |frame: Frame<Bytes>| {
                    observer(frame.data_ref().map_or(0, Bytes::len));
                    frame
                };
                Body::Stream(body.map_frame(observe).boxed_unsync())
            }
        };
    }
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

/// A body or its bytes, and what must live as long.
struct Holding<B, P> {
    inner: B,
    _permit: P,
}

impl<P> AsRef<[u8]> for Holding<Bytes, P> {
    fn as_ref(&self) -> &[u8] {
        &self.inner
    }
}

impl<P: Unpin> http_body::Body for Holding<UnsyncBoxBody<Bytes, BoxError>, P> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Pin::new(&mut self.inner).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
