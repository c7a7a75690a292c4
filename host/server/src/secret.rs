//! Reads secrets from files, because command lines are visible to other users.

use anyhow::{Context, bail};
use headwater_env::Env;
use std::path::Path;

/// The text of a file without the white space around it.
pub fn read(env: &Env, file: &Path) -> anyhow::Result<String> {
    let bytes = env.disk.read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let text = String::from_utf8(bytes).with_context(|| format!("{} is not text", file.display()))?;
    match text.trim() {
        "" => bail!("{} is empty", file.display()),
        secret => Ok(secret.to_owned()),
    }
}
