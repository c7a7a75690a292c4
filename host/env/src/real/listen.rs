//! Opens listening sockets.

use std::io;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpSocket};

/// Connections that may wait to be accepted. The kernel caps it at `somaxconn`.
const LISTEN_BACKLOG: u32 = 65_535;

/// Like `TcpListener::bind`, whose backlog of 128 overflows when a proxy reconnects its clients.
pub(super) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}
