//! The free ports of `headwater dev --port 0`.

use anyhow::{Context, Result};
use std::io;
use std::net::SocketAddr;
use tokio::net::TcpSocket;

/// Loopback ports that the system chose, and gives to no other program while this value exists.
///
/// On Linux a node can listen on a port that is bound here, because both sockets set `SO_REUSEADDR` and this one
/// never listens. So clusters that start together cannot take each other's ports, nor that of a killed node.
#[derive(Default)]
pub(crate) struct FreePorts {
    sockets: Vec<TcpSocket>,
}

impl FreePorts {
    /// Reserves another port.
    pub(crate) fn reserve(&mut self) -> Result<SocketAddr> {
        self.bind().context("cannot find a free port on 127.0.0.1")
    }

    /// Call before the nodes start. Other systems would not let them listen on a reserved port.
    pub(crate) fn share(&mut self) {
        if !cfg!(target_os = "linux") {
            self.sockets.clear();
        }
    }

    fn bind(&mut self) -> io::Result<SocketAddr> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0)))?;
        let address = socket.local_addr()?;
        self.sockets.push(socket);
        Ok(address)
    }
}
