//! `sslmode`, `sslrootcert` and client certificates, on rustls.

use headwater_node_env::Disk;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms, aws_lc_rs};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

/// Whether to encrypt, and what to verify.
pub(super) struct Tls {
    pub mode: SslMode,
    /// `None` accepts any certificate.
    roots: Option<Roots>,
    checks_name: bool,
    /// Channel binding is required, which relies on the server's signature.
    pub binds_channel: bool,
    /// The files of the client's certificate and key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

enum Roots {
    System,
    File(PathBuf),
}

impl Tls {
    /// Unlike in libpq, a root certificate alone selects `verify-full`, and the default roots are the system's.
    pub(super) fn new(mode: Option<&str>, root_cert: Option<&str>) -> Result<Tls, String> {
        let roots = root_cert.map(|it| if it == "system" { Roots::System } else { Roots::File(it.into()) });
        let (mode, roots, checks_name) =
            match (mode.map(|mode| if mode == "allow" { "prefer" } else { mode }), roots) {
                (Some("disable"), _) => (SslMode::Disable, None, false),
                (None | Some("prefer"), None) => (SslMode::Prefer, None, false),
                (Some("require"), None) => (SslMode::Require, None, false),
                (Some("prefer"), roots @ Some(Roots::File(_))) => (SslMode::Prefer, roots, false),
                (Some("require" | "verify-ca"), roots @ Some(Roots::File(_))) => {
                    (SslMode::Require, roots, false)
                }
                (None | Some("verify-full"), roots) => {
                    (SslMode::Require, roots.or(Some(Roots::System)), true)
                }
                // Anyone can get a certificate for some name from a public CA.
                (Some("prefer" | "require" | "verify-ca"), _) => {
                    return Err(
                        "set sslrootcert to the server's CA certificate, or use sslmode=verify-full".into()
                    );
                }
                (Some(_), _) => {
                    return Err(
                        "sslmode (or PGSSLMODE) must be disable, prefer, require, verify-ca or verify-full"
                            .into(),
                    );
                }
            };
        Ok(Tls { mode, roots, checks_name, binds_channel: false, identity: None })
    }

    /// Reads the current certificates. Blocks.
    pub(super) fn connector(&self, disk: &dyn Disk) -> Result<MakeRustlsConnect, String> {
        let trusted = match &self.roots {
            None => Vec::new(),
            Some(Roots::System) => rustls_native_certs::load_native_certs().certs,
            Some(Roots::File(file)) => read_certificates("sslrootcert", file, disk)?,
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let provider = aws_lc_rs::default_provider();
        let verifier = Verifier {
            roots: self.roots.is_some().then_some(roots),
            trusted,
            checks_name: self.checks_name,
            verifies_nothing: self.roots.is_none() && !self.binds_channel,
            algorithms: provider.signature_verification_algorithms,
        };
        let builder =
            ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| error.to_string())?.dangerous();
        let builder = builder.with_custom_certificate_verifier(Arc::new(verifier));
        Ok(MakeRustlsConnect::new(match &self.identity {
            Some((cert, key)) => builder.with_client_cert_resolver(Arc::new(read_identity(cert, key, disk)?)),
            None => builder.with_no_client_auth(),
        }))
    }
}

/// Does not parse the certificate, which may be of X.509 version 1. The server checks it.
fn read_identity(cert: &Path, key: &Path, disk: &dyn Disk) -> Result<SingleCertAndKey, String> {
    let chain = read_certificates("sslcert", cert, disk)?;
    let name = key.display();
    let bytes = disk.read(key).map_err(|error| format!("cannot read sslkey {name}: {error}"))?;
    let key = PrivateKeyDer::from_pem_slice(&bytes).ok().or_else(|| PrivateKeyDer::try_from(bytes).ok());
    let key = key.and_then(|key| aws_lc_rs::sign::any_supported_type(&key).ok());
    let key =
        key.ok_or_else(|| format!("invalid sslkey {name}: expected a private key without a passphrase"))?;
    Ok(CertifiedKey::new(chain, key).into())
}

fn read_certificates(
    setting: &str,
    file: &Path,
    disk: &dyn Disk,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let name = file.display();
    let pem = disk.read(file).map_err(|error| format!("cannot read {setting} {name}: {error}"))?;
    let found = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>().ok();
    let found = found.filter(|certificates| !certificates.is_empty());
    found.ok_or_else(|| format!("invalid {setting} {name}: expected PEM with `BEGIN CERTIFICATE`"))
}

#[derive(Debug)]
struct Verifier {
    roots: Option<RootCertStore>,
    /// The certificates of `roots`. A self-signed one of them may be the server's own.
    trusted: Vec<CertificateDer<'static>>,
    checks_name: bool,
    verifies_nothing: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// webpki cannot parse X.509 version 1. If any certificate is accepted, a signature by its key proves nothing.
    fn skips(&self, leaf: &CertificateDer<'_>) -> bool {
        self.verifies_nothing && ParsedCertificate::try_from(leaf).is_err()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.skips(leaf) {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(leaf)?;
        if let Some(roots) = &self.roots {
            let is_trusted = self.trusted.iter().any(|it| it.as_ref() == leaf.as_ref());
            let chain = if is_trusted { &[][..] } else { chain };
            match verify_server_cert_signed_by_trust_anchor(&parsed, roots, chain, now, self.algorithms.all) {
                // webpki checks the validity period first, and a trusted certificate needs nothing else.
                Err(Error::InvalidCertificate(error)) if is_trusted && !concerns_validity(&error) => {}
                result => result?,
            }
        }
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.skips(leaf) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.skips(leaf) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn concerns_validity(error: &CertificateError) -> bool {
    use CertificateError::*;
    matches!(error, Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. } | BadEncoding)
}
