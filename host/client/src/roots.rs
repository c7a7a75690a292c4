//! The certificate authorities that a client trusts.

use crate::verifier::Verifier;
use crate::{Error, ErrorKind, Result};
use std::sync::{Arc, LazyLock};
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// Loaded on first use: plain HTTP must work on a machine without CA certificates.
static SYSTEM: LazyLock<Result<Arc<ClientConfig>>> = LazyLock::new(system_config);

/// Trusted CAs. The default is the system's.
#[derive(Clone, Default)]
pub struct Roots(Option<Arc<ClientConfig>>);

impl Roots {
    /// Trusts only the certificates in a PEM file.
    pub fn from_pem(pem: &[u8]) -> Result<Roots> {
        let mut store = RootCertStore::empty();
        let mut trusted = Vec::new();
        for certificate in CertificateDer::pem_slice_iter(pem) {
            let certificate = certificate.map_err(|error| Error::input(format!("invalid PEM: {error}")))?;
            store
                .add(certificate.clone())
                .map_err(|error| Error::input(format!("invalid CA certificate: {error}")))?;
            trusted.push(certificate);
        }
        let chains =
            WebPkiServerVerifier::builder_with_provider(store.into(), aws_lc_rs::default_provider().into())
                .build()
                .map_err(|_| {
                    Error::input("found no CA certificate: expected PEM with `BEGIN CERTIFICATE`")
                })?;
        Ok(Roots(Some(config(Verifier { chains, trusted }))))
    }

    pub(crate) fn config(&self) -> Result<Arc<ClientConfig>> {
        self.0.clone().map_or_else(|| SYSTEM.clone(), Ok)
    }
}

/// Loads the system's CAs, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`. Blocks.
pub fn system_config() -> Result<Arc<ClientConfig>> {
    let chains =
        rustls_platform_verifier::Verifier::new(aws_lc_rs::default_provider().into()).map_err(|error| {
            let message = format!("cannot load CA certificates: {error}; set SSL_CERT_FILE");
            Error::new(ErrorKind::UntrustedCertificate, message)
        })?;
    Ok(config(Verifier { chains: Arc::new(chains), trusted: rustls_native_certs::load_native_certs().certs }))
}

fn config(verifier: Verifier) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into())
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions");
    Arc::new(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}
