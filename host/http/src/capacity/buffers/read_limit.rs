//! Keeps receive buffers small when many connections share little memory.
//!
//! hyper doubles a connection's buffer whenever a read fills it, and keeps the buffer while the connection is
//! idle. Its own limit cannot be lowered, because that also limits the request headers.

use crate::counters::Counters;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Just too little to fill hyper's initial buffer.
const MIN_READ: u64 = (8 << 10) - 1;

/// A connection whose reads shrink as the number of connections grows.
pub(crate) struct ReadLimit<C> {
    pub inner: C,
    /// Memory for all connections, in bytes.
    pub share: u64,
    pub counters: Arc<Counters>,
}

impl<C: AsyncRead + Unpin> AsyncRead for ReadLimit<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // A buffer grows to twice the read size, and a body chunk can keep the previous buffer alive.
        let limit = (self.share / 4 / self.counters.connections.load(Relaxed).max(1)).max(MIN_READ);
        if buffer.remaining() as u64 <= limit {
            return Pin::new(&mut self.inner).poll_read(context, buffer);
        }

        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(limit as usize));
        ready!(Pin::new(&mut self.inner).poll_read(context, &mut part))?;
        let length = part.filled().len();
        buffer.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for ReadLimit<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn reads_shrink_as_connections_are_added() {
        let mut reader = ReadLimit { inner: tokio::io::repeat(7), share: 32 << 20, counters: Arc::default() };
        for (connections, expected) in [(1, 128 << 10), (256, 32 << 10), (100_000, MIN_READ as usize)] {
            reader.counters.connections.store(connections, Relaxed);
            let mut buffer = vec![0; 128 << 10];
            let length = reader.read(&mut buffer).await.unwrap();
            assert_eq!(buffer[..length], vec![7; expected]);
        }
    }
}
