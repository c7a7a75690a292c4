//! TLS on the client and admin listeners.

use crate::Certificate;
use crate::handshake::{Opening, TlsListener};
use headwater_node_env::{Connection, Listener};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// How long a rejected client may keep sending. Closing earlier could reset the connection and lose the response.
const LINGER: Duration = Duration::from_secs(1);

const PROBLEM: &str = r#"{"type":"about:blank","title":"Bad Request","status":400,"detail":"this port requires TLS: use https://"}"#;

/// Serves HTTPS on `inner`. Plain HTTP gets a 400.
pub fn https_listener(inner: Box<dyn Listener>, certificate: Arc<Certificate>) -> Box<dyn Listener> {
    Box::new(TlsListener::new(inner, certificate, reject))
}

/// Does not redirect, which would hide that the client sends its credentials unencrypted.
fn reject(certificate: Arc<Certificate>, mut connection: Box<dyn Connection>, _: SocketAddr) -> Opening {
    Box::pin(async move {
        let response = format!(
            "HTTP/1.1 400 Bad Request\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\n\
             connection: close\r\n\r\n{PROBLEM}",
            PROBLEM.len()
        );
        let respond = async {
            connection.write_all(response.as_bytes()).await?;
            connection.shutdown().await?;
            tokio::io::copy(&mut connection, &mut tokio::io::sink()).await
        };
        certificate.env.timeout(LINGER, respond).await;
        Err(io::Error::other("plain HTTP on a TLS listener"))
    })
}
