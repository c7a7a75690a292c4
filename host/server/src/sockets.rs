//! The client and admin sockets. A single node keeps them from one attempt to the next, so that no probe is refused.

use crate::{NodeError, Settings};
use headwater_node_env::{BoxFuture, Connection, Env, Listener};
use headwater_node_http::StartedFlag;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// Bound sockets, which close with their last clone.
#[derive(Clone)]
pub(crate) struct Sockets {
    pub client: Socket,
    pub admin: Socket,
    /// What the client socket responds to `/__ds/started`.
    pub started: StartedFlag,
}

#[derive(Clone)]
pub(crate) struct Socket(Arc<dyn Listener>);

impl Sockets {
    pub(crate) async fn bind(env: &Env, settings: &Settings) -> Result<Sockets, NodeError> {
        let client = bind(env, settings.client.listen, "--listen").await?;
        let admin = bind(env, settings.admin.admin, "--admin").await?;
        Ok(Sockets { client, admin, started: StartedFlag::default() })
    }
}

async fn bind(env: &Env, address: SocketAddr, flag: &'static str) -> Result<Socket, NodeError> {
    let listener = env.net.bind(address).await.map_err(|error| NodeError::Listen { flag, error })?;
    Ok(Socket(listener.into()))
}

impl Listener for Socket {
    fn local(&self) -> SocketAddr {
        self.0.local()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Connection>, SocketAddr)>> {
        self.0.accept()
    }

    fn limit_unsent(&self, bytes: u32) {
        self.0.limit_unsent(bytes);
    }
}
