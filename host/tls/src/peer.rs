//! Mutual TLS between peers.

use crate::Certificate;
use crate::config::server_name;
use crate::handshake::{Opening, PlaintextHandler, TlsListener};
use headwater_node_env::{BoxFuture, Connection, Env, Listener, Net};
use headwater_node_transport::{HandshakeError, reject_plaintext};
use serde::Serialize;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncBufReadExt;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls;

/// How long a connection without TLS is told why it is rejected.
const REJECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How far a node has moved to peer TLS. Nodes in adjacent modes can reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum PeerMode {
    /// Accept connections with or without TLS, and connect without.
    Accept,
    /// Accept connections with or without TLS, and connect with it.
    Prefer,
    /// Use only TLS.
    Require,
}

/// An environment that listens and connects with peer TLS. `certificate` must have [`Role::Peer`](crate::Role).
pub fn peer_env(certificate: Arc<Certificate>, mode: PeerMode) -> Env {
    let env = certificate.env.clone();
    Env { net: Arc::new(PeerNet { certificate, mode }), ..env }
}

struct PeerNet {
    certificate: Arc<Certificate>,
    mode: PeerMode,
}

impl PeerNet {
    async fn handshake(&self, address: &str, tcp: Box<dyn Connection>) -> io::Result<Box<dyn Connection>> {
        let config = self.certificate.config.load().client.clone();
        let config = config.ok_or_else(|| io::Error::other("not a peer certificate"))?;
        let name = server_name(address).map_err(io::Error::other)?;
        let mut stream = TlsConnector::from(config).connect(name, tcp).await?;
        // In TLS 1.3 the server checks our certificate after our handshake ends. Wait for its HTTP/2 settings, so
        // that a rejection has a clear cause and no request with an unknown outcome.
        stream.fill_buf().await?;
        Ok(Box::new(stream))
    }

    fn explain(&self, address: &str, error: io::Error) -> io::Error {
        let remedy = match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
            // The network failed.
            None => return error,
            Some(rustls::Error::InvalidMessage(_)) => "that node has no peer TLS; see --peer-tls accept",
            Some(rustls::Error::AlertReceived(_)) => {
                "check --peer-tls-cert here and --peer-tls-ca on that node"
            }
            Some(_) => "check --peer-tls-ca here and --peer-tls-cert on that node",
        };
        let cause = format!("{error} ({remedy})");
        self.certificate.handshake_failed(address, &cause);
        io::Error::new(error.kind(), HandshakeError(cause))
    }
}

impl Net for PeerNet {
    fn bind(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let inner = self.certificate.env.net.bind(address).await?;
            let plaintext: PlaintextHandler = if self.mode == PeerMode::Require { reject } else { admit };
            Ok(Box::new(TlsListener::new(inner, self.certificate.clone(), plaintext)) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        Box::pin(async move {
            let tcp = self.certificate.env.net.connect(address).await?;
            if self.mode == PeerMode::Accept {
                return Ok(tcp);
            }
            // No fallback: an attacker who could break a handshake would receive the peer token in plain text.
            self.handshake(address, tcp).await.map_err(|error| self.explain(address, error))
        })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        self.certificate.env.net.resolve(host)
    }
}

fn admit(_: Arc<Certificate>, connection: Box<dyn Connection>, _: SocketAddr) -> Opening {
    Box::pin(async { Ok(connection) })
}

fn reject(certificate: Arc<Certificate>, connection: Box<dyn Connection>, remote: SocketAddr) -> Opening {
    Box::pin(async move {
        if certificate.may_warn() {
            tracing::warn!(%remote, "rejected a peer connection without TLS");
        }
        certificate.env.timeout(REJECT_TIMEOUT, reject_plaintext(connection)).await;
        Err(io::Error::other("peer connection without TLS"))
    })
}
