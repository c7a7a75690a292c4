//! A certificate that is reloaded when its files change.
//!
//! The files are polled and compared by content, which works however they are replaced: in place, by renaming,
//! or through symbolic links as in Kubernetes.

use crate::config::{Config, Contents, Files, Role};
use crate::validity::show_time;
use anyhow::Result;
use arc_swap::ArcSwap;
use headwater_node_env::{BoxFuture, Env, count};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between warnings about failed peer connections, which are retried many times a second.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// A certificate with its key and, for peers, the trusted CAs.
pub struct Certificate {
    pub(crate) env: Env,
    pub(crate) config: ArcSwap<Config>,
    files: Files,
    initial: Contents,
    reloads: AtomicU64,
    reload_failing: AtomicBool,
    handshake_failures: AtomicU64,
    pub(crate) plaintext_connections: AtomicU64,
    /// Monotonic time in seconds.
    next_warning: AtomicU64,
}

/// The metrics of a [`Certificate`].
#[derive(Clone, Copy, Debug)]
pub struct CertificateStatus {
    /// `client` or `peer`.
    pub role: &'static str,
    /// When the certificate in use expires, in seconds since 1970.
    pub expires: u64,
    /// How often changed files were loaded.
    pub reloads: u64,
    /// Whether the files are unusable, so that an earlier version is in use.
    pub reload_failing: bool,
    /// Failed handshakes, in both directions.
    pub handshake_failures: u64,
    /// Incoming connections without TLS, accepted or not.
    pub plaintext_connections: u64,
}

impl Certificate {
    /// Reads and validates the files. Blocks.
    pub fn load(env: &Env, files: Files) -> Result<Arc<Certificate>> {
        let initial = Contents::read(env, &files)?;
        Ok(Arc::new(Certificate {
            env: env.clone(),
            config: ArcSwap::from_pointee(initial.config(env)?),
            files,
            initial,
            reloads: AtomicU64::new(0),
            reload_failing: AtomicBool::new(false),
            handshake_failures: AtomicU64::new(0),
            plaintext_connections: AtomicU64::new(0),
            next_warning: AtomicU64::new(0),
        }))
    }

    /// Whether the certificate is valid for the host of `HOST:PORT`.
    pub fn covers(&self, address: &str) -> bool {
        self.config.load().covers(address)
    }

    /// The current metrics.
    pub fn status(&self) -> CertificateStatus {
        CertificateStatus {
            role: self.role(),
            expires: self.config.load().expires,
            reloads: self.reloads.load(Relaxed),
            reload_failing: self.reload_failing.load(Relaxed),
            handshake_failures: self.handshake_failures.load(Relaxed),
            plaintext_connections: self.plaintext_connections.load(Relaxed),
        }
    }

    /// Reloads the files whenever they change, until the future is dropped.
    pub fn watch(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut loaded = self.initial.clone();
            let mut previous = None;
            let mut reported = None;
            loop {
                self.env.clock.sleep(POLL_INTERVAL).await;
                let this = self.clone();
                let read = self.env.blocking(move || Contents::read(&this.env, &this.files)).await;
                let read = read.map_err(|error| format!("{error:#}"));
                // Wait until the files are stable: a certificate and its key are not replaced at once.
                if previous.replace(read.clone()).as_ref() != Some(&read) {
                    continue;
                }
                // A failure is retried, because a certificate can become valid by waiting.
                let failure = read.and_then(|contents| self.reload(&mut loaded, contents)).err();
                if let Some(error) = failure.as_ref().filter(|_| failure != reported) {
                    let role = self.role();
                    tracing::error!(role, %error, "failed to reload a TLS certificate; keeping the previous one");
                }
                self.reload_failing.store(failure.is_some(), Relaxed);
                reported = failure;
            }
        })
    }

    fn reload(&self, loaded: &mut Contents, contents: Contents) -> Result<(), String> {
        if contents != *loaded {
            let config = contents.config(&self.env).map_err(|error| format!("{error:#}"))?;
            tracing::info!(role = self.role(), expires = %show_time(config.expires), "reloaded a TLS certificate");
            self.config.store(Arc::new(config));
            count(&self.reloads);
            *loaded = contents;
        }
        Ok(())
    }

    /// Counts and logs a failed handshake.
    pub(crate) fn handshake_failed(&self, remote: &str, error: &str) {
        count(&self.handshake_failures);
        if self.is_peer() && self.may_warn() {
            tracing::warn!(remote, error, "peer TLS handshake failed");
        } else {
            tracing::debug!(role = self.role(), remote, error, "TLS handshake failed");
        }
    }

    pub(crate) fn is_peer(&self) -> bool {
        matches!(self.files.role, Role::Peer { .. })
    }

    /// Limits the rate of warnings.
    pub(crate) fn may_warn(&self) -> bool {
        let now = self.env.clock.monotonic().as_secs();
        let postpone = |next| (now >= next).then_some(now + WARNING_INTERVAL.as_secs());
        self.next_warning.try_update(Relaxed, Relaxed, postpone).is_ok()
    }

    fn role(&self) -> &'static str {
        match self.files.role {
            Role::Client => "client",
            Role::Peer { .. } => "peer",
        }
    }
}
