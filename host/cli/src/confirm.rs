//! Asks before a command destroys data.

use anyhow::{Result, ensure};
use headwater_node_env::Env;
use std::io::{IsTerminal, Write, stderr, stdin};

/// Fails unless the user agrees on a terminal. `operation` names what is cancelled otherwise.
pub(crate) async fn confirm(env: &Env, operation: &str) -> Result<()> {
    ensure!(stdin().is_terminal(), "cannot ask for confirmation: stdin is not a terminal; pass --yes");
    write!(stderr(), "Continue? [y/N] ")?;
    let reply = env.blocking(|| stdin().lines().next().transpose()).await?.unwrap_or_default();
    let agrees = matches!(reply.trim().to_lowercase().as_str(), "y" | "yes");
    ensure!(agrees, "{operation} cancelled; nothing was changed");
    Ok(())
}
