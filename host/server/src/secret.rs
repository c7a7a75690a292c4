//! Reads secrets from files and variables, because command lines are visible to other users.

use anyhow::{Result, bail};
use headwater_node_env::Env;
use std::path::{Path, PathBuf};

/// A shorter value is not hidden from output that is meant to show it.
const MIN_HIDDEN_LENGTH: usize = 16;

/// The text of a file without the white space around it. Keeps a UTF-8 byte order mark: see
/// [`headwater_node_transport::equivalent_secret`].
pub fn read(env: &Env, file: &Path) -> Result<String> {
    let text = match String::from_utf8(read_bytes(env, file)?) {
        Ok(text) => text,
        Err(error) => crate::input::decode(file, error.as_bytes())?,
    };

    match text.trim() {
        "" => bail!("{} is empty", file.display()),
        secret => Ok(secret.to_owned()),
    }
}

/// Where a node with this data directory keeps the admin token that it has generated.
pub fn admin_token_file(data: &Path) -> PathBuf {
    data.join("admin-token")
}

/// Room for a private key with its certificates.
const MAX_FILE_BYTES: usize = 1 << 20;

/// Reads the file of a secret. The error does not quote a name that may be the secret itself.
pub(crate) fn read_bytes(env: &Env, file: &Path) -> Result<Vec<u8>> {
    match env.disk.read_up_to(file, MAX_FILE_BYTES) {
        Ok(Some(bytes)) => Ok(bytes),
        Ok(None) => bail!("cannot read {}: the file is too large for a secret", file.display()),
        Err(error) if is_in_directory(env, file) => bail!("cannot read {}: {error}", file.display()),
        Err(error) => bail!(
            "cannot read the file of a secret: {error}. The setting must be a path. Its value is not shown, \
             because it may be the secret itself"
        ),
    }
}

/// Whether the value of a setting that should name a file looks like a generated secret instead.
pub fn is_misplaced(env: &Env, value: &Path) -> bool {
    let text = value.to_string_lossy();
    text.len() >= MIN_HIDDEN_LENGTH
        && text.contains(|c: char| c.is_ascii_digit())
        && !is_in_directory(env, value)
        && env.disk.read(value).is_err()
}

/// Whether a path names an existing directory other than the root, which a secret with slashes does not.
fn is_in_directory(env: &Env, file: &Path) -> bool {
    let mut directories = file.ancestors().skip(1);
    directories.any(|directory| directory.parent().is_some() && env.disk.list(directory).is_ok())
}

/// The secrets of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Secret {
    Cluster,
    SecondaryCluster,
    AdminToken,
    AdminReadToken,
    AppToken,
    SecondaryAppToken,
}

impl Secret {
    pub(crate) const ALL: [Secret; 6] = [
        Secret::Cluster,
        Secret::SecondaryCluster,
        Secret::AdminToken,
        Secret::AdminReadToken,
        Secret::AppToken,
        Secret::SecondaryAppToken,
    ];

    /// Its name in messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Secret::Cluster => "the cluster secret",
            Secret::SecondaryCluster => "the secondary cluster secret",
            Secret::AdminToken => "the admin token",
            Secret::AdminReadToken => "the read-only admin token",
            Secret::AppToken => "the app token",
            Secret::SecondaryAppToken => "the secondary app token",
        }
    }

    /// The variable that holds it. With `_FILE`, this is the variable of [`Secret::flag`].
    pub(crate) fn variable(self) -> &'static str {
        match self {
            Secret::Cluster => "HEADWATER_CLUSTER_SECRET",
            Secret::SecondaryCluster => "HEADWATER_SECONDARY_SECRET",
            Secret::AdminToken => "HEADWATER_ADMIN_TOKEN",
            Secret::AdminReadToken => "HEADWATER_ADMIN_READ_TOKEN",
            Secret::AppToken => "HEADWATER_APP_TOKEN",
            Secret::SecondaryAppToken => "HEADWATER_SECONDARY_APP_TOKEN",
        }
    }

    /// The flag that names its file.
    pub(crate) fn flag(self) -> &'static str {
        match self {
            Secret::Cluster => "--cluster-secret-file",
            Secret::SecondaryCluster => "--secondary-secret-file",
            Secret::AdminToken => "--admin-token-file",
            Secret::AdminReadToken => "--admin-read-token-file",
            Secret::AppToken => "--app-token-file",
            Secret::SecondaryAppToken => "--secondary-app-token-file",
        }
    }

    pub(crate) fn is_app_token(self) -> bool {
        matches!(self, Secret::AppToken | Secret::SecondaryAppToken)
    }
}

/// The secrets in environment variables, for platforms that mount no files. A file takes precedence.
#[derive(Clone, Default)]
pub struct Variables {
    /// `HEADWATER_CLUSTER_SECRET`.
    pub cluster: Option<String>,
    /// `HEADWATER_SECONDARY_SECRET`.
    pub secondary_cluster: Option<String>,
    /// `HEADWATER_ADMIN_TOKEN`.
    pub admin_token: Option<String>,
    /// `HEADWATER_ADMIN_READ_TOKEN`.
    pub admin_read_token: Option<String>,
    /// `HEADWATER_APP_TOKEN`.
    pub app_token: Option<String>,
    /// `HEADWATER_SECONDARY_APP_TOKEN`.
    pub secondary_app_token: Option<String>,
}

impl Variables {
    /// Those of this process. An empty one counts as unset.
    pub fn read() -> Variables {
        Variables {
            cluster: read_variable(Secret::Cluster),
            secondary_cluster: read_variable(Secret::SecondaryCluster),
            admin_token: read_variable(Secret::AdminToken),
            admin_read_token: read_variable(Secret::AdminReadToken),
            app_token: read_variable(Secret::AppToken),
            secondary_app_token: read_variable(Secret::SecondaryAppToken),
        }
    }

    pub(crate) fn get(&self, secret: Secret) -> Option<&str> {
        match secret {
            Secret::Cluster => self.cluster.as_deref(),
            Secret::SecondaryCluster => self.secondary_cluster.as_deref(),
            Secret::AdminToken => self.admin_token.as_deref(),
            Secret::AdminReadToken => self.admin_read_token.as_deref(),
            Secret::AppToken => self.app_token.as_deref(),
            Secret::SecondaryAppToken => self.secondary_app_token.as_deref(),
        }
    }
}

fn read_variable(secret: Secret) -> Option<String> {
    let text = std::env::var_os(secret.variable())?.to_string_lossy().trim().to_owned();
    (!text.is_empty()).then_some(text)
}

impl std::fmt::Debug for Variables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Variables").finish_non_exhaustive()
    }
}
