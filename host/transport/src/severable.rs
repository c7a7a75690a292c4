//! A connection that can be closed from outside, although it has requests in flight.

use headwater_node_env::{BoxFuture, Connection};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

pub(crate) struct Severable {
    inner: Box<dyn Connection>,
    /// `None` once it has resolved.
    signal: Option<BoxFuture<'static, ()>>,
}

impl Severable {
    pub(crate) fn new(inner: Box<dyn Connection>, mut severed: watch::Receiver<bool>) -> Severable {
        let signal = async move {
            if severed.wait_for(|severed| *severed).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        Severable { inner, signal: Some(Box::pin(signal)) }
    }

    /// Runs an operation, and fails it instead of waiting if the connection is severed.
    fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut Box<dyn Connection>>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let result = operation(Pin::new(&mut self.inner), cx);
        if result.is_ready()
            || self.signal.as_mut().is_some_and(|signal| signal.as_mut().poll(cx).is_pending())
        {
            return result;
        }
        self.signal = None;
        Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the peer is unreachable")))
    }
}

impl AsyncRead for Severable {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(cx, |inner, cx| inner.poll_read(cx, buf))
    }
}

impl AsyncWrite for Severable {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll(cx, |inner, cx| inner.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll(cx, |inner, cx| inner.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(cx, |inner, cx| inner.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(cx, |inner, cx| inner.poll_shutdown(cx))
    }
}
