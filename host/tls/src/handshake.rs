//! The server side of a handshake.
//!
//! `accept` returns at once, and the first read or write performs the handshake. It therefore runs in the
//! connection's own task, counts against the connection limit and shares the timeout of the first request.

use crate::Certificate;
use headwater_node_env::{BoxFuture, Connection, Listener, count};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio_rustls::{TlsAcceptor, rustls};

/// The first byte of every TLS connection, and of no HTTP request.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The default of rustls.
const MAX_BUFFERED: u32 = 64 << 10;

pub(crate) type Opening = BoxFuture<'static, io::Result<Box<dyn Connection>>>;

/// Serves or rejects a connection that does not start with a handshake.
pub(crate) type PlaintextHandler = fn(Arc<Certificate>, Box<dyn Connection>, SocketAddr) -> Opening;

pub(crate) struct TlsListener {
    inner: Box<dyn Listener>,
    certificate: Arc<Certificate>,
    plaintext: PlaintextHandler,
    /// The encrypted bytes that a connection may buffer.
    max_buffered: AtomicU32,
}

impl TlsListener {
    pub(crate) fn new(
        inner: Box<dyn Listener>,
        certificate: Arc<Certificate>,
        plaintext: PlaintextHandler,
    ) -> TlsListener {
        TlsListener { inner, certificate, plaintext, max_buffered: AtomicU32::new(MAX_BUFFERED) }
    }
}

impl Listener for TlsListener {
    fn local(&self) -> SocketAddr {
        self.inner.local()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Connection>, SocketAddr)>> {
        Box::pin(async move {
            let (connection, remote) = self.inner.accept().await?;
            let max_buffered = self.max_buffered.load(Relaxed) as usize;
            let opening = open(self.certificate.clone(), connection, remote, self.plaintext, max_buffered);
            Ok((Box::new(LazyConnection::Opening(Box::pin(opening))) as Box<dyn Connection>, remote))
        })
    }

    fn limit_unsent(&self, bytes: u32) {
        self.max_buffered.store(bytes.min(MAX_BUFFERED), Relaxed);
        self.inner.limit_unsent(bytes);
    }
}

async fn open(
    certificate: Arc<Certificate>,
    connection: Box<dyn Connection>,
    remote: SocketAddr,
    plaintext: PlaintextHandler,
    max_buffered: usize,
) -> io::Result<Box<dyn Connection>> {
    // Only peeks: larger reads bypass the buffer.
    let mut connection = BufReader::with_capacity(1, connection);
    let first = connection.fill_buf().await?.first().copied();
    match first {
        // A TCP health check.
        None => return Err(io::ErrorKind::UnexpectedEof.into()),
        Some(HANDSHAKE_RECORD) => {}
        Some(_) => {
            count(&certificate.plaintext_connections);
            return plaintext(certificate, Box::new(connection), remote).await;
        }
    }

    let acceptor = TlsAcceptor::from(certificate.config.load().server.clone());
    match acceptor.accept_with(connection, |session| session.set_buffer_limit(Some(max_buffered))).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => {
            // A peer reports a rejection with an alert, so one that just disconnects has stopped or timed out.
            let is_tls_error = error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>());
            if is_tls_error || !certificate.is_peer() {
                certificate.handshake_failed(&remote.to_string(), &error.to_string());
            }
            Err(error)
        }
    }
}

enum LazyConnection {
    Opening(Opening),
    Open(Box<dyn Connection>),
    Closed,
}

impl LazyConnection {
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut Box<dyn Connection>>>> {
        if let LazyConnection::Opening(opening) = self {
            let opened = ready!(opening.as_mut().poll(context));
            *self = LazyConnection::Closed;
            *self = LazyConnection::Open(opened?);
        }
        Poll::Ready(match self {
            LazyConnection::Open(connection) => Ok(Pin::new(connection)),
            _ => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

impl AsyncRead for LazyConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_read(context, buffer)
    }
}

impl AsyncWrite for LazyConnection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(context))?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(context))?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            LazyConnection::Open(connection) => Pin::new(connection).poll_flush(context),
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            LazyConnection::Open(connection) => Pin::new(connection).poll_shutdown(context),
            unopened => {
                *unopened = LazyConnection::Closed;
                Poll::Ready(Ok(()))
            }
        }
    }
}
