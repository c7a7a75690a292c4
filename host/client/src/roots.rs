//! The certificate authorities that a client trusts.

use crate::{Error, ErrorKind, Result};
use rustls_platform_verifier::BuilderVerifierExt;
use std::sync::{Arc, LazyLock};
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};

/// Loaded on first use: plain HTTP must work on a machine without CA certificates.
static SYSTEM: LazyLock<Result<Arc<ClientConfig>>> = LazyLock::new(|| {
    let builder = builder().with_platform_verifier().map_err(|error| {
        let message = format!("cannot load CA certificates: {error}; set SSL_CERT_FILE or name a CA");
        Error::new(ErrorKind::UntrustedCertificate, message)
    })?;
    Ok(Arc::new(builder.with_no_client_auth()))
});

/// Trusted CAs. The default is the system's.
#[derive(Clone, Default)]
pub struct Roots(Option<Arc<ClientConfig>>);

impl Roots {
    /// Trusts only the certificates in a PEM file.
    pub fn from_pem(pem: &[u8]) -> Result<Roots> {
        let mut store = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(pem) {
            let certificate = certificate.map_err(|error| Error::input(format!("invalid PEM: {error}")))?;
            store
                .add(certificate)
                .map_err(|error| Error::input(format!("invalid CA certificate: {error}")))?;
        }
        if store.is_empty() {
            return Err(Error::input("found no CA certificate: expected PEM with `BEGIN CERTIFICATE`"));
        }
        Ok(Roots(Some(Arc::new(builder().with_root_certificates(store).with_no_client_auth()))))
    }

    pub(crate) fn config(&self) -> Result<Arc<ClientConfig>> {
        self.0.clone().map_or_else(|| SYSTEM.clone(), Ok)
    }
}

fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions")
}
