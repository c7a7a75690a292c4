//! TLS to servers that the system's certificate authorities vouch for.

use headwater_env::{Connection, Env};
use rustls_platform_verifier::BuilderVerifierExt;
use std::io;
use std::sync::Arc;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, ClientConfig};

/// Loaded on first use, because that is slow and plain HTTP must work without CA certificates.
static CONFIG: OnceCell<Arc<ClientConfig>> = OnceCell::const_new();

/// Performs a TLS handshake with `host`, which is a name or an IP address.
pub async fn secure(env: &Env, host: &str, socket: Box<dyn Connection>) -> io::Result<Box<dyn Connection>> {
    let config = CONFIG.get_or_try_init(|| env.blocking(load)).await.map_err(|error| {
        io::Error::other(format!("cannot load CA certificates: {error}; set SSL_CERT_FILE"))
    })?;
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
    Ok(Box::new(TlsConnector::from(config.clone()).connect(name, socket).await?))
}

fn load() -> Result<Arc<ClientConfig>, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?.with_platform_verifier()?;
    Ok(Arc::new(builder.with_no_client_auth()))
}
