//! Bounds and counts what hyper and TLS hold for a connection.

mod head_prefix;
mod header_block;
mod metered;
mod read_limit;
mod write_limit;

pub(super) use metered::SocketState;
pub(super) use write_limit::TlsBuffers;

use super::Capacity;
use super::overload::ClientConnection;
use headwater_node_env::Connection;
use metered::Metered;
use read_limit::ReadLimit;
use std::sync::Arc;
use write_limit::WriteLimit;

impl Capacity {
    /// Returns the connection unchanged if there is no memory limit.
    pub(crate) fn meter(
        self: &Arc<Self>,
        mut connection: Box<dyn Connection>,
        client: &Arc<ClientConnection>,
    ) -> Box<dyn Connection> {
        let Some(share) = self.settings.memory.connections else { return connection };

        if self.settings.https {
            connection = Box::new(WriteLimit::new(connection, client.clone(), self.tls_buffers.clone()));
        }

        let limited = ReadLimit { inner: connection, share, counters: self.http_counters.clone() };
        Box::new(Metered::new(limited, self.clone(), client.clone()))
    }
}
