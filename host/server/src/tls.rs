//! The TLS flags, and the certificates of a node.

use crate::config::ConfigError;
use crate::settings::Settings;
use clap::Args;
use headwater_node_env::task::critical;
use headwater_node_env::{Env, Listener};
use headwater_node_tls::{Certificate, Files, PeerMode, Role, https_listener, peer_env};
use serde::Serialize;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::task::JoinSet;
use url::Url;

// A doc comment would replace the description of the command that flattens these flags.
#[derive(Args, Clone, Debug, Serialize)]
pub(crate) struct TlsFlags {
    /// PEM certificate chain for the client and admin listeners, which then serve only HTTPS. Reloaded when
    /// it changes.
    #[arg(long, env = "HEADWATER_TLS_CERT", value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// PEM private key of --tls-cert.
    #[arg(
        long,
        env = "HEADWATER_TLS_KEY",
        hide_env_values = true,
        value_name = "FILE",
        requires = "tls_cert"
    )]
    tls_key: Option<PathBuf>,
    #[command(flatten)]
    #[serde(flatten)]
    peers: PeerTlsFlags,
}

#[allow(missing_docs, reason = "clap would use the comment to describe the command")]
#[derive(Args, Clone, Debug, Serialize)]
pub struct PeerTlsFlags {
    /// PEM certificate chain for mutual TLS between nodes. A node's certificate must name its advertised peer
    /// host, and allow server and client authentication.
    #[arg(long, env = "HEADWATER_PEER_TLS_CERT", value_name = "FILE", requires_all = ["peer_tls_key", "peer_tls_ca"])]
    peer_tls_cert: Option<PathBuf>,
    /// PEM private key of --peer-tls-cert.
    #[arg(
        long,
        env = "HEADWATER_PEER_TLS_KEY",
        hide_env_values = true,
        value_name = "FILE",
        requires = "peer_tls_cert"
    )]
    peer_tls_key: Option<PathBuf>,
    /// PEM certificates of the CAs that issue peer certificates. No other CA is trusted.
    #[arg(long, env = "HEADWATER_PEER_TLS_CA", value_name = "FILE", requires = "peer_tls_cert")]
    peer_tls_ca: Option<PathBuf>,
    /// When to use TLS between nodes. To turn it on in a running cluster, do a rolling restart with each value
    /// in turn [default: require].
    #[arg(long, env = "HEADWATER_PEER_TLS", value_name = "MODE", value_enum, requires = "peer_tls_cert")]
    peer_tls: Option<PeerMode>,
}

impl TlsFlags {
    /// Whether the client and admin listeners use TLS.
    pub(crate) fn is_https(&self) -> bool {
        self.tls_cert.is_some()
    }

    pub(crate) fn check(&self, advertise: Option<&str>) -> Result<(), ConfigError> {
        match advertise.and_then(|url| url.strip_prefix("http://")) {
            Some(authority) if self.is_https() => Err(ConfigError(format!(
                "--tls-cert serves only HTTPS, but clients would be redirected to plain HTTP: set --advertise \
                 https://{authority}"
            ))),
            _ => Ok(()),
        }
    }
}

impl PeerTlsFlags {
    /// The environment in which a command connects to peer listeners.
    pub fn connector(&self, env: &Env) -> Result<Env, ConfigError> {
        Ok(self
            .load(env, None)?
            .map_or_else(|| env.clone(), |certificate| peer_env(certificate, self.mode())))
    }

    fn mode(&self) -> PeerMode {
        self.peer_tls.unwrap_or(PeerMode::Require)
    }

    fn load(&self, env: &Env, address: Option<String>) -> Result<Option<Arc<Certificate>>, ConfigError> {
        let flags = self.clone();
        let (Some(cert), Some(key), Some(ca)) = (flags.peer_tls_cert, flags.peer_tls_key, flags.peer_tls_ca)
        else {
            return Ok(None);
        };
        load(env, Files { cert, key, role: Role::Peer { ca, address } }, "peer TLS").map(Some)
    }
}

fn load(env: &Env, files: Files, what: &str) -> Result<Arc<Certificate>, ConfigError> {
    // First, because the other errors quote the name of a file, and this one may be the key itself.
    let loaded = crate::secret::read_bytes(env, &files.key).and_then(|_| Certificate::load(env, files));
    loaded.map_err(|error| ConfigError(format!("cannot set up {what}: {error:#}")))
}

/// The certificates of a node.
pub(crate) struct Tls {
    client: Option<Arc<Certificate>>,
    peer: Option<Arc<Certificate>>,
    peer_mode: PeerMode,
}

impl Tls {
    pub(crate) fn load(env: &Env, settings: &Settings) -> Result<Tls, ConfigError> {
        let flags = &settings.tls;
        let files = flags.tls_cert.clone().zip(flags.tls_key.clone());
        let client = files.map(|(cert, key)| load(env, Files { cert, key, role: Role::Client }, "TLS"));
        Ok(Tls {
            client: client.transpose()?,
            peer: flags.peers.load(env, Some(settings.advertise_peer_for(settings.cluster.peer)?))?,
            peer_mode: flags.peers.mode(),
        })
    }

    pub(crate) fn certificates(&self) -> Vec<Arc<Certificate>> {
        self.client.iter().chain(&self.peer).cloned().collect()
    }

    pub(crate) fn spawn_reloaders(&self, tasks: &mut JoinSet<()>) {
        for certificate in self.certificates() {
            tasks.spawn(critical("tls-reload", certificate.watch()));
        }
    }

    /// Adds TLS, if configured, to the client or admin listener.
    pub(crate) fn secure(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        match &self.client {
            Some(certificate) => https_listener(listener, certificate.clone()),
            None => listener,
        }
    }

    /// The environment for the peer transport.
    pub(crate) fn peer_env(&self, env: &Env) -> Env {
        self.peer.clone().map_or_else(|| env.clone(), |certificate| peer_env(certificate, self.peer_mode))
    }

    /// The base URL for clients.
    pub(crate) fn advertise(&self, settings: &Settings, bound: SocketAddr) -> Result<String, ConfigError> {
        let address = settings.advertise_for(bound)?;
        if address.is_empty() {
            tracing::info!(address = %bound, "listening for clients");
            return Ok(address);
        }
        let Some(certificate) = &self.client else { return Ok(address) };
        let address = if settings.client.advertise.is_some() { address } else { format!("https://{bound}") };
        // Not an error: the address may be that of a proxy with its own certificate.
        let host = Url::parse(&address).ok().and_then(|url| url.host_str().map(str::to_owned));
        if host.is_some_and(|host| !certificate.covers(&format!("{host}:443"))) {
            tracing::warn!(
                "--tls-cert is not valid for {address}, so clients may reject redirects to this node; add the \
                 host to its subjectAltName, or change --advertise"
            );
        }
        Ok(address)
    }

    /// Warns about each listener that other machines can reach without TLS.
    pub(crate) fn warn_of_plaintext(&self, settings: &Settings) {
        // A platform terminates TLS, and keeps the other ports private.
        if settings.mode().is_container() {
            return;
        }
        let client_remedy = self.client.is_none().then_some("set --tls-cert, unless a proxy terminates TLS");
        let peer_remedy = match self.peer {
            None => Some("set --peer-tls-cert, unless the network is trusted"),
            Some(_) => (self.peer_mode != PeerMode::Require).then_some("continue to --peer-tls require"),
        };
        for (name, address, remedy) in [
            ("client", settings.client.listen, client_remedy),
            ("admin", settings.admin.admin, client_remedy),
            ("peer", settings.cluster.peer, peer_remedy),
        ] {
            if let Some(remedy) = remedy.filter(|_| !address.ip().to_canonical().is_loopback()) {
                tracing::warn!(
                    "the {name} listener {address} is not on loopback and accepts unencrypted traffic; {remedy}"
                );
            }
        }
    }
}
