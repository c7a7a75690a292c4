//! TLS to servers that the system's certificate authorities vouch for.

use headwater_client::ErrorKind;
use headwater_client::internal::{explain_tls, system_config};
use headwater_node_env::{Connection, Env};
use std::io;
use std::sync::Arc;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, ClientConfig};

/// Loaded on first use, because that is slow and plain HTTP must work without CA certificates.
static CONFIG: OnceCell<Arc<ClientConfig>> = OnceCell::const_new();

/// Performs a TLS handshake with `host`, which is a name or an IP address.
pub async fn secure(env: &Env, host: &str, socket: Box<dyn Connection>) -> io::Result<Box<dyn Connection>> {
    let config = CONFIG.get_or_try_init(|| env.blocking(system_config)).await.map_err(io::Error::other)?;
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
    Ok(Box::new(TlsConnector::from(config.clone()).connect(name, socket).await.map_err(explain)?))
}

fn explain(error: io::Error) -> io::Error {
    let Some(cause) = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()).map(explain_tls)
    else {
        return error;
    };
    let setting = if cause.kind() == ErrorKind::UntrustedCertificate { " (SSL_CERT_FILE)" } else { "" };
    io::Error::new(error.kind(), format!("{cause}{setting}"))
}
