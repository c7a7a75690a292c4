//! Validates certificate files and builds rustls configurations from them.

use crate::pem::PemFile;
use crate::validity::Validity;
use anyhow::{Context, Result, anyhow};
use headwater_node_env::{Clock, Env};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::time_provider::TimeProvider;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, RootCertStore, ServerConfig};

/// Where a certificate is stored, and what it is for.
#[derive(Clone, Debug)]
pub struct Files {
    /// The certificate, followed by any intermediates.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// What it is for.
    pub role: Role,
}

/// What a certificate is for.
#[derive(Clone, Debug)]
pub enum Role {
    /// The client and admin listeners.
    Client,
    /// Both ends of peer connections.
    Peer {
        /// The CA certificates that issue the certificates of all nodes.
        ca: PathBuf,
        /// The `HOST:PORT` at which peers connect, unless the certificate is only used to connect to them.
        address: Option<String>,
    },
}

/// The contents of [`Files`] at one moment.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Contents {
    cert: PemFile,
    key: PemFile,
    ca: Option<PemFile>,
    address: Option<String>,
}

/// The configuration for new connections.
pub(crate) struct Config {
    pub server: Arc<ServerConfig>,
    /// Present for [`Role::Peer`].
    pub client: Option<Arc<ClientConfig>>,
    /// Seconds since 1970.
    pub expires: u64,
    leaf: CertificateDer<'static>,
}

impl Contents {
    /// Reads the files. Blocks.
    pub(crate) fn read(env: &Env, files: &Files) -> Result<Contents> {
        let cert = PemFile::read(env, &files.cert)?;
        let key = PemFile::read(env, &files.key)?;
        let (ca, address) = match &files.role {
            Role::Client => (None, None),
            Role::Peer { ca, address } => (Some(PemFile::read(env, ca)?), address.clone()),
        };
        Ok(Contents { cert, key, ca, address })
    }

    /// Fails if the other end of a connection would be certain to reject the certificate.
    pub(crate) fn config(&self, env: &Env) -> Result<Config> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let time = Arc::new(WallClock(env.clock.clone()));
        let unusable = || format!("cannot use the certificate in {}", self.cert.name());

        let chain = self.cert.certificates()?;
        let leaf = chain[0].clone();
        let validity = Validity::of(&leaf).with_context(unusable)?;
        validity.check(time.now().as_secs()).with_context(unusable)?;
        let identity = self.identity(chain.clone(), &provider)?;
        let server = ServerConfig::builder_with_details(provider.clone(), time.clone());

        let Some(ca) = &self.ca else {
            let server = server.with_safe_default_protocol_versions()?;
            let mut server = server.with_no_client_auth().with_cert_resolver(identity);
            server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
            return Ok(Config { server: Arc::new(server), client: None, expires: validity.not_after, leaf });
        };

        let roots = Arc::new(roots(ca)?);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build()?;
        let rejected = |error| explain_rejection(&error, ca).context(unusable());
        clients.verify_client_cert(&leaf, &chain[1..], time.now()).map_err(rejected)?;
        if let Some(address) = &self.address {
            let name = server_name(address)?;
            servers.verify_server_cert(&leaf, &chain[1..], &name, &[], time.now()).map_err(rejected)?;
        }

        // Peer connections are few and long-lived. Without resumption, each verifies the current certificates.
        let server = server.with_protocol_versions(&[&TLS13])?;
        let mut server = server.with_client_cert_verifier(clients).with_cert_resolver(identity.clone());
        server.send_tls13_tickets = 0;
        server.alpn_protocols = vec![b"h2".to_vec()];
        let client = ClientConfig::builder_with_details(provider, time).with_protocol_versions(&[&TLS13])?;
        let mut client = client.with_webpki_verifier(servers).with_client_cert_resolver(identity);
        client.resumption = Resumption::disabled();
        client.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Config {
            server: Arc::new(server),
            client: Some(Arc::new(client)),
            expires: validity.not_after,
            leaf,
        })
    }

    fn identity(
        &self,
        chain: Vec<CertificateDer<'static>>,
        provider: &CryptoProvider,
    ) -> Result<Arc<SingleCertAndKey>> {
        let cert = self.cert.name();
        let key = self.key.name();
        let signer = provider.key_provider.load_private_key(self.key.key()?).map_err(|_| {
            anyhow!("cannot use the key in {key}: expected RSA of at least 2048 bits, ECDSA or Ed25519")
        })?;
        let identity = CertifiedKey::new(chain, signer);
        identity.keys_match().map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                anyhow!("the key in {key} does not belong to the first certificate in {cert}")
            }
            error => anyhow!(
                "cannot use the certificate in {cert}: {error}; expected X.509 version 3 with a subjectAltName"
            ),
        })?;
        Ok(Arc::new(identity.into()))
    }
}

impl Config {
    /// Whether the certificate is valid for the host of `HOST:PORT`.
    pub(crate) fn covers(&self, address: &str) -> bool {
        let (Ok(leaf), Ok(name)) = (ParsedCertificate::try_from(&self.leaf), server_name(address)) else {
            return false;
        };
        verify_server_name(&leaf, &name).is_ok()
    }
}

/// The host of `HOST:PORT`.
pub(crate) fn server_name(address: &str) -> Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(host.to_owned()).map_err(|_| anyhow!("no certificate can name the host `{host}`"))
}

fn roots(ca: &PemFile) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in ca.certificates()? {
        roots.add(certificate).with_context(|| format!("cannot use a CA certificate in {}", ca.name()))?;
    }
    Ok(roots)
}

fn explain_rejection(error: &rustls::Error, ca: &PemFile) -> anyhow::Error {
    let rustls::Error::InvalidCertificate(error) = error else { return anyhow!("{error}") };
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            anyhow!("no CA in {} issued it; add its CA there, or its intermediates after it", ca.name())
        }
        CertificateError::NotValidForNameContext { expected, .. } => anyhow!(
            "it is not valid for {}; add that to its subjectAltName, or change --advertise-peer",
            expected.to_str()
        ),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            anyhow!("its extendedKeyUsage must include both serverAuth and clientAuth")
        }
        CertificateError::Other(other)
            if matches!(other.0.downcast_ref::<webpki::Error>(), Some(webpki::Error::CaUsedAsEndEntity)) =>
        {
            anyhow!(
                "it is a CA certificate, which `openssl req -x509` creates by default; reissue it with \
                 `-addext basicConstraints=CA:FALSE`"
            )
        }
        error => anyhow!("{error}; expected a certificate issued by a CA in {}", ca.name()),
    }
}

/// Gives rustls the environment's time.
struct WallClock(Arc<dyn Clock>);

impl WallClock {
    fn now(&self) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_millis(self.0.wall_ms()))
    }
}

impl TimeProvider for WallClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.now())
    }
}

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WallClock")
    }
}
