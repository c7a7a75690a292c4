//! Reads secrets from files and variables, because command lines are visible to other users.

use anyhow::bail;
use headwater_env::Env;
use std::path::Path;

/// The text of a file without the white space around it. Keeps a byte order mark: see
/// [`headwater_node_transport::equivalent_secret`].
pub fn read(env: &Env, file: &Path) -> anyhow::Result<String> {
    match crate::input::read_text_with_bom(env, file)?.trim() {
        "" => bail!("{} is empty", file.display()),
        secret => Ok(secret.to_owned()),
    }
}

/// The secrets in environment variables, for platforms that mount no files. A file takes precedence.
#[derive(Clone, Default)]
pub struct Variables {
    /// `HEADWATER_CLUSTER_SECRET`.
    pub cluster: Option<String>,
    /// `HEADWATER_ADMIN_TOKEN`.
    pub admin_token: Option<String>,
}

impl Variables {
    /// Those of this process. An empty one counts as unset.
    pub fn read() -> Variables {
        let read = |name| {
            let text = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
            (!text.is_empty()).then_some(text)
        };
        Variables { cluster: read("HEADWATER_CLUSTER_SECRET"), admin_token: read("HEADWATER_ADMIN_TOKEN") }
    }
}

impl std::fmt::Debug for Variables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Variables").finish_non_exhaustive()
    }
}
