//! Which secrets the settings name, and which they need.

use super::{Settings, invalid, is_loopback};
use crate::config::ConfigError;
use crate::secret::{self, Secret};
use headwater_node_env::Env;
use serde_json::Value;
use std::path::Path;

/// The keys of `--dump-config` that name the file of a secret.
const FILE_KEYS: [&str; 8] = [
    "admin_read_token_file",
    "admin_token_file",
    "app_token_file",
    "cluster_secret_file",
    "peer_tls_key",
    "secondary_app_token_file",
    "secondary_secret_file",
    "tls_key",
];

impl Settings {
    pub(crate) fn secret_file(&self, secret: Secret) -> Option<&Path> {
        match secret {
            Secret::Cluster => self.cluster.cluster_secret_file.as_deref(),
            Secret::SecondaryCluster => self.cluster.secondary_secret_file.as_deref(),
            Secret::AdminToken => self.admin.admin_token_file.as_deref(),
            Secret::AdminReadToken => self.admin.admin_read_token_file.as_deref(),
            Secret::AppToken => self.access.app_token_file.as_deref(),
            Secret::SecondaryAppToken => self.access.secondary_app_token_file.as_deref(),
        }
    }

    fn has(&self, secret: Secret) -> bool {
        self.secret_file(secret).is_some() || self.secrets.get(secret).is_some()
    }

    /// Whether the secret protects a listener that other machines may reach.
    pub(crate) fn is_exposed(&self, secret: Secret) -> bool {
        let is_beyond_loopback = match secret {
            Secret::Cluster | Secret::SecondaryCluster => !is_loopback(self.cluster.peer),
            Secret::AdminToken | Secret::AdminReadToken => {
                self.admin.public_admin || !is_loopback(self.admin.admin)
            }
            Secret::AppToken | Secret::SecondaryAppToken => true,
        };
        is_beyond_loopback || self.mode().is_container()
    }

    /// Rejects the secrets that a start would reject. Skips unreadable files, which may exist only where the node runs.
    pub fn check_secret_values(&self, env: &Env) -> Result<(), ConfigError> {
        crate::credentials::check_readable(self, env)
    }

    /// Checks that every listener has the secret that it needs, and that every secret has an effect.
    pub(super) fn check_secrets(&self) -> Result<(), ConfigError> {
        if !is_loopback(self.cluster.peer) && !self.has(Secret::Cluster) {
            let others = if self.mode().is_container() { "in every deployment" } else { "on every node" };
            return invalid(format!(
                "the peer listener {} is not on a loopback address: set --cluster-secret-file or \
                 HEADWATER_CLUSTER_SECRET, with the same secret {others}",
                self.cluster.peer
            ));
        }
        if !is_loopback(self.admin.admin) && !self.has(Secret::AdminToken) {
            return invalid(format!(
                "the admin listener {} is not on a loopback address: set --admin-token-file \
                 or HEADWATER_ADMIN_TOKEN, or listen on 127.0.0.1",
                self.admin.admin
            ));
        }

        if self.admin.public_admin && !self.has(Secret::AdminToken) {
            return invalid(
                "--public-admin requires an admin token: run `openssl rand -hex 32`, and set HEADWATER_ADMIN_TOKEN \
                 to its output, or use --admin-token-file",
            );
        }
        for (dependent, main) in
            [(Secret::SecondaryCluster, Secret::Cluster), (Secret::AdminReadToken, Secret::AdminToken)]
        {
            if self.has(dependent) && !self.has(main) {
                return invalid(format!("{} requires {}", settings_of(dependent), settings_of(main)));
            }
        }

        let app_token = Secret::ALL.into_iter().find(|secret| secret.is_app_token() && self.has(*secret));
        if let Some(app_token) = app_token
            && !self.access.is_required()
        {
            return invalid(format!("{} has no effect without --auth required", settings_of(app_token)));
        }

        let has_credential = app_token.is_some() || self.has(Secret::AdminToken) || self.access.has_jwks();
        if self.mode().is_container() && !self.explicit.auth && self.access.is_required() && !has_credential {
            return invalid(
                "--single requires a credential: run `openssl rand -hex 32`, and set HEADWATER_APP_TOKEN to its \
                 output. HEADWATER_ADMIN_TOKEN or --jwks is enough too. To let anyone read, write and delete every \
                 stream, set --auth none",
            );
        }
        Ok(())
    }
}

fn settings_of(secret: Secret) -> String {
    format!("{} or {}", secret.flag(), secret.variable())
}

/// Hides the secrets that were given in place of their files.
pub(super) fn hide_misplaced(env: &Env, dump: &mut Value) {
    for key in FILE_KEYS {
        if dump[key].as_str().is_some_and(|file| secret::is_misplaced(env, Path::new(file))) {
            dump[key] = "***".into();
        }
    }
}
