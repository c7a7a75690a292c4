//! The socket as hyper sees it: reports write progress, explains hyper's rejections, and closes without a reset.

use super::activity::Activity;
use super::connection::{Ended, ended, part};
use super::rejection;
use bytes::{Buf, Bytes};
use headwater_node_env::{Connection, Env};
use http::{Response, StatusCode};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;

/// Up to this size, a copy and `send` cost less than `writev`. An SSE event is three slices.
const MAX_JOINED_WRITE: usize = 1 << 10;

/// Enough for the headers of most requests.
const FIRST_READ: usize = 4 << 10;

/// How every HTTP/2 connection begins.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0";

/// The socket, and what is held as long as it is open.
pub(crate) struct Socket<H: Send + 'static> {
    inner: Option<(Box<dyn Connection>, H)>,
    /// Input that hyper has not seen yet.
    pub unread: Bytes,
    /// The socket reached EOF or failed.
    over: bool,
    refusals: fn(StatusCode) -> Response<Bytes>,
    /// Unsent bytes that replace output of hyper.
    replacement: Bytes,
    activity: Arc<Activity>,
    env: Env,
}

impl<H: Send + Unpin + 'static> Socket<H> {
    pub(crate) fn new(
        connection: Box<dyn Connection>,
        held: H,
        refusals: fn(StatusCode) -> Response<Bytes>,
        activity: Arc<Activity>,
        env: &Env,
    ) -> Self {
        Socket {
            inner: Some((connection, held)),
            unread: Bytes::new(),
            over: false,
            refusals,
            replacement: Bytes::new(),
            activity,
            env: env.clone(),
        }
    }

    /// Waits for enough input to tell the version of HTTP.
    pub(crate) async fn read_ahead(
        mut self,
        limit: Duration,
        stop: impl Future<Output = ()>,
    ) -> Result<Self, Ended> {
        let env = self.env.clone();
        let mut first = Vec::with_capacity(FIRST_READ);
        let read = async {
            while PREFACE.starts_with(&first) && self.read_buf(&mut first).await? > 0 {}
            io::Result::Ok(())
        };
        let read = tokio::select! {
            biased;
            read = env.timeout(limit, read) => read.ok_or(Ended::Quiet)?,
            () = stop => return Err(Ended::Closed),
        };

        read.map_err(|error| ended(Err(error.into())))?;
        if self.over {
            return Err(Ended::Closed);
        }

        self.unread = first.into();
        Ok(self)
    }

    fn io(&mut self) -> Pin<&mut Box<dyn Connection>> {
        // Taken out by `drop` alone.
        Pin::new(&mut self.inner.as_mut().expect("the socket is open").0)
    }

    fn wrote<T>(&mut self, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        self.activity.wrote(polled.is_ready());
        self.over |= matches!(polled, Poll::Ready(Err(_)));
        polled
    }

    #[inline]
    fn poll_replacement(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.replacement.has_remaining() {
            let replacement = self.replacement.clone();
            let polled = self.io().poll_write(context, &replacement);
            let written = ready!(self.wrote(polled))?;
            self.replacement.advance(written);
        }
        Poll::Ready(Ok(()))
    }
}

impl<H: Send + Unpin + 'static> AsyncRead for Socket<H> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let len = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread[..len]);
            self.unread = if len < self.unread.len() { self.unread.slice(len..) } else { Bytes::new() };
            return Poll::Ready(Ok(()));
        }

        let before = buffer.filled().len();
        let room = buffer.remaining();
        let polled = self.io().poll_read(context, buffer);
        self.over |= match polled {
            Poll::Ready(Ok(())) => room > 0 && buffer.filled().len() == before,
            // A client that was refused for lack of memory is still sending, and must get its response.
            Poll::Ready(Err(ref error)) => error.kind() != io::ErrorKind::OutOfMemory,
            Poll::Pending => false,
        };
        polled
    }
}

impl<H: Send + Unpin + 'static> AsyncWrite for Socket<H> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_replacement(context))?;
        if self.activity.is_drained()
            && let Some(rejection) = rejection::in_words(bytes, self.refusals)
        {
            self.replacement = rejection;
            return Poll::Ready(Ok(bytes.len()));
        }

        let polled = self.io().poll_write(context, bytes);
        self.wrote(polled)
    }

    /// hyper flushes when it has written everything.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_replacement(context))?;
        self.activity.flushed();
        self.io().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.as_ref().is_some_and(|(io, _)| io.is_write_vectored())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [one] = slices {
            return self.poll_write(context, one);
        }

        ready!(self.poll_replacement(context))?;

        let polled = if slices.iter().map(|slice| slice.len()).sum::<usize>() <= MAX_JOINED_WRITE {
            let mut joined = [0; MAX_JOINED_WRITE];
            let mut len = 0;
            for slice in slices {
                joined[len..len + slice.len()].copy_from_slice(slice);
                len += slice.len();
            }
            self.io().poll_write(context, &joined[..len])
        } else {
            self.io().poll_write_vectored(context, slices)
        };
        self.wrote(polled)
    }
}

impl<H: Send + 'static> Drop for Socket<H> {
    fn drop(&mut self) {
        let Some((io, held)) = self.inner.take() else { return };
        if self.over {
            return;
        }
        let Ok(runtime) = Handle::try_current() else { return };

        let env = self.env.clone();
        runtime.spawn(async move {
            part(io, &env).await;
            drop(held);
        });
    }
}
