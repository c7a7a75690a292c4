//! Bounds the encrypted bytes that TLS keeps for clients that are not reading. Used with a memory limit.
//!
//! TLS accepts a write even if the socket is full. So a large write needs one of a few reservations. Without one, a
//! connection writes a small piece at a time, and only after the previous piece has reached the socket.

use crate::capacity::overload::ClientConnection;
use std::io::{self, IoSlice, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The largest write without a reservation. Its TLS record fits an allocation of 4 KiB.
const SMALL_WRITE: usize = (4 << 10) - 32;
/// The part of the share for connections that gives one reservation. Half of them then cover all long responses.
const SHARE_PER_BUFFER: usize = 192 << 10;

/// The reservations for full TLS buffers.
pub(crate) struct TlsBuffers {
    free: Arc<Semaphore>,
    total: usize,
}

impl TlsBuffers {
    pub(crate) fn new(share: usize) -> TlsBuffers {
        let total = share / SHARE_PER_BUFFER;
        TlsBuffers { free: Arc::new(Semaphore::new(total)), total }
    }

    /// Live readers leave half to the others, so that they do not slow catch-up reads.
    fn try_reserve(&self, is_live_reader: bool) -> Option<OwnedSemaphorePermit> {
        if is_live_reader && self.free.available_permits() <= self.total / 2 {
            return None;
        }
        self.free.clone().try_acquire_owned().ok()
    }
}

/// A TLS connection whose writes are small unless it has a reservation.
pub(crate) struct WriteLimit<C> {
    inner: C,
    client: Arc<ClientConnection>,
    buffers: Arc<TlsBuffers>,
    /// Held from a large write until the next complete flush.
    reservation: Option<OwnedSemaphorePermit>,
}

impl<C: AsyncWrite + Unpin> WriteLimit<C> {
    pub(crate) fn new(inner: C, client: Arc<ClientConnection>, buffers: Arc<TlsBuffers>) -> WriteLimit<C> {
        WriteLimit { inner, client, buffers, reservation: None }
    }

    /// Waits until a write may begin. Returns whether it may have all of `length`.
    fn poll_room(&mut self, context: &mut Context<'_>, length: usize) -> Poll<io::Result<bool>> {
        if self.reservation.is_none() {
            ready!(Pin::new(&mut self.inner).poll_flush(context))?;
            if length > SMALL_WRITE {
                self.reservation = self.buffers.try_reserve(self.client.has_reader.load(Relaxed));
            }
        }
        Poll::Ready(Ok(length <= SMALL_WRITE || self.reservation.is_some()))
    }

    #[inline(never)]
    fn write_piece(&mut self, context: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let mut piece = [0; SMALL_WRITE];
        let length = piece.as_mut_slice().write_vectored(slices)?;
        Pin::new(&mut self.inner).poll_write(context, &piece[..length])
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for WriteLimit<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for WriteLimit<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let is_whole = ready!(self.poll_room(context, bytes.len()))?;
        let piece = if is_whole { bytes } else { &bytes[..SMALL_WRITE] };
        Pin::new(&mut self.inner).poll_write(context, piece)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = slices.iter().map(|slice| slice.len()).sum();
        if ready!(self.poll_room(context, length))? {
            Pin::new(&mut self.inner).poll_write_vectored(context, slices)
        } else {
            self.write_piece(context, slices)
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.inner).poll_flush(context))?;
        self.reservation = None;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capacity::overload::Admission;
    use futures_util::FutureExt;
    use headwater_node_env::sim::World;
    use std::net::Ipv4Addr;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter, DuplexStream};

    const TLS_BUFFER: usize = 64 << 10;
    const LARGE_WRITE: usize = 16 << 10;

    /// Like TLS, the buffer accepts writes while the socket is full.
    type Server = WriteLimit<BufWriter<DuplexStream>>;

    fn connect(buffers: &Arc<TlsBuffers>, is_live_reader: bool) -> (DuplexStream, Server) {
        let env = World::new(1).env("n");
        let client = ClientConnection::new(Ipv4Addr::LOCALHOST.into(), &Admission::default(), &env);
        client.has_reader.store(is_live_reader, Relaxed);

        let (near, far) = tokio::io::duplex(100);
        let tls = BufWriter::with_capacity(TLS_BUFFER, far);
        (near, WriteLimit::new(tls, Arc::new(client), buffers.clone()))
    }

    /// Writes until that blocks. Returns the buffered bytes.
    fn fill(server: &mut Server) -> usize {
        while server.write(&[0; LARGE_WRITE]).now_or_never().is_some() {}
        server.inner.buffer().len()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_few_stalled_connections_fill_their_buffers() {
        let buffers = Arc::new(TlsBuffers::new(4 * SHARE_PER_BUFFER));
        let mut stalled = Vec::new();
        for is_live_reader in [true, false] {
            for expected in [TLS_BUFFER, TLS_BUFFER, SMALL_WRITE] {
                let (client, mut server) = connect(&buffers, is_live_reader);
                assert_eq!(fill(&mut server), expected);
                stalled.push((client, server));
            }
        }

        let (mut client, mut server) = stalled.remove(0);
        tokio::spawn(async move { client.read_to_end(&mut Vec::new()).await });
        server.flush().await.unwrap();
        let (_client, mut next) = connect(&buffers, false);
        assert_eq!(fill(&mut next), TLS_BUFFER, "a flush returns the reservation");
    }

    #[tokio::test(start_paused = true)]
    async fn small_pieces_keep_the_order_of_the_bytes() {
        let (mut client, mut server) = connect(&Arc::new(TlsBuffers::new(0)), true);
        let sent = Vec::from_iter((0..20_000).map(|number| (number % 251) as u8));
        let write = async {
            let mut slices = Vec::from_iter(sent.chunks(3_000).map(IoSlice::new));
            let mut rest = slices.as_mut_slice();
            while !rest.is_empty() {
                let written = server.write_vectored(rest).await.unwrap();
                assert!(written <= SMALL_WRITE);
                IoSlice::advance_slices(&mut rest, written);
            }
            server.shutdown().await.unwrap();
        };

        let mut received = Vec::new();
        let ((), read) = tokio::join!(write, client.read_to_end(&mut received));
        read.unwrap();
        assert_eq!(received, sent);
    }
}
