//! Loopback ports that stay reserved until the test process exits.
//!
//! A reservation is a socket that is bound but does not listen. Linux never picks such a port for another
//! socket and refuses connections to it, yet lets a server bind it with `SO_REUSEADDR`. A node therefore
//! keeps its ports across restarts, whatever other test processes do.

use std::io;
use std::net::Ipv4Addr;
use tokio::net::TcpSocket;

/// Reserves a port. Connections to it are refused until something listens on it.
pub fn reserve() -> u16 {
    reserve_with_offsets(&[])
}

/// Reserves a port and the ports at these distances above it.
pub fn reserve_with_offsets(offsets: &[u16]) -> u16 {
    (0..1_000).find_map(|_| try_reserve(offsets)).expect("cannot reserve loopback ports")
}

fn try_reserve(offsets: &[u16]) -> Option<u16> {
    let mut sockets = vec![bind(0).ok()?];
    let base = sockets[0].local_addr().ok()?.port();
    for offset in offsets {
        sockets.push(bind(base.checked_add(*offset)?).ok()?);
    }
    std::mem::forget(sockets);
    Some(base)
}

fn bind(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    // Bind first: without the option, binding fails if another test has reserved the port.
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    socket.set_reuseaddr(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::os::fd::OwnedFd;

    /// Closing is not enough: a process that another test is spawning holds a copy of the socket until `exec`.
    fn stop_listening(server: TcpListener) {
        let socket = TcpStream::from(OwnedFd::from(server));
        socket.shutdown(Shutdown::Both).unwrap();
    }

    #[test]
    fn a_port_stays_reserved_while_servers_come_and_go() {
        let base = reserve_with_offsets(&[100]);
        for port in [base, base + 100, base] {
            let address = (Ipv4Addr::LOCALHOST, port);
            assert_eq!(bind(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
            assert_eq!(TcpStream::connect(address).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
            let server = TcpListener::bind(address).unwrap();
            TcpStream::connect(address).unwrap();
            stop_listening(server);
        }
    }
}
