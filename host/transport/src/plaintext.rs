//! What the peer protocol says about TLS. The encryption itself is part of the node's network.

use crate::message::reject;
use headwater_node_env::{BoxFuture, Connection};
use http::StatusCode;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;

/// The rejection of a connection without TLS. The text is its code in the peer protocol, and never changes.
pub const TLS_REQUIRED: &str = "this node requires peer TLS: set --peer-tls-cert, --peer-tls-key and --peer-tls-ca, without --peer-tls accept";

/// The source of the I/O error of a connection attempt that reached a listener but could not agree on TLS.
#[derive(Debug, thiserror::Error)]
#[error("TLS handshake failed: {0}")]
pub struct HandshakeError(pub String);

/// Rejects every request on a connection, so that the sender learns why and does not take this node for dead.
pub fn reject_plaintext(connection: Box<dyn Connection>) -> BoxFuture<'static, ()> {
    let service =
        service_fn(|_| async { Ok::<_, Infallible>(reject(StatusCode::FORBIDDEN, TLS_REQUIRED.to_owned())) });
    let serving =
        http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(connection), service);
    Box::pin(async { drop(serving.await) })
}
