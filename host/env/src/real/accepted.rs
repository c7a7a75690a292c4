//! An accepted socket, which is reset if it is dropped while its client is not reading.
//!
//! After an ordinary close the kernel would keep the unsent bytes for minutes, and charge them to our control group.
//! The reset loses nothing, because a write was still pending and so the output is incomplete anyway.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

pub(super) struct Accepted {
    stream: TcpStream,
    is_blocked: bool,
}

impl Accepted {
    pub(super) fn new(stream: TcpStream) -> Accepted {
        Accepted { stream, is_blocked: false }
    }
}

impl Drop for Accepted {
    fn drop(&mut self) {
        if self.is_blocked {
            // If this fails, the socket is closed in the ordinary way.
            let _ = socket2::SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
        }
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.is_blocked = polled.is_pending();
        polled
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.is_blocked = polled.is_pending();
        polled
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use crate::Env;
    use std::io::ErrorKind;
    use std::net::Ipv4Addr;
    use std::pin::Pin;
    use std::task::{Context, Waker};
    use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

    #[tokio::test]
    async fn only_a_socket_with_a_pending_write_is_reset() {
        let net = Env::real().net;
        let listener = net.bind((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
        for (is_blocked, expected) in [(false, None), (true, Some(ErrorKind::ConnectionReset))] {
            let mut client = net.connect(&listener.local().to_string()).await.unwrap();
            let (mut server, _) = listener.accept().await.unwrap();
            server.write_all(b"response").await.unwrap();
            let mut context = Context::from_waker(Waker::noop());
            while is_blocked && Pin::new(&mut server).poll_write(&mut context, &[0; 4096]).is_ready() {}
            drop(server);

            let read = client.read_to_end(&mut Vec::new()).await;
            assert_eq!(read.err().map(|error| error.kind()), expected);
        }
    }
}
