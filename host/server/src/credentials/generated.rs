//! The admin token of a node that was given none. It is in the data directory, for the commands of the node's user.

use super::{Credentials, MIN_LENGTH};
use crate::secret::{self, admin_token_file};
use headwater_node_env::Env;
use headwater_node_raft::DirError;
use std::path::Path;

impl Credentials {
    /// Takes the token of an earlier start, or else a random one.
    pub(super) fn generate_admin_token(&mut self, env: &Env, data: &Path) {
        let is_intact =
            |text: &String| text.len() >= MIN_LENGTH && text.chars().all(|c| c.is_ascii_hexdigit());
        let earlier = secret::read(env, &admin_token_file(data)).ok().filter(is_intact);
        let random = || format!("{:032x}{:032x}", env.entropy.u128(), env.entropy.u128());

        self.admin_token = Some(earlier.unwrap_or_else(random));
        self.is_admin_generated = true;
    }

    /// Writes a generated token. The caller holds the lock of the data directory.
    pub(crate) fn save_admin_token(&self, env: &Env, data: &Path) -> Result<(), DirError> {
        let Some(token) = self.admin_token.as_ref().filter(|_| self.is_admin_generated) else {
            return Ok(());
        };

        let path = admin_token_file(data);
        tracing::info!(file = %path.display(), "the admin API requires the token that this node has generated");
        env.disk.write_secret(&path, token.as_bytes()).map_err(|error| DirError::Io { path, error })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    #[tokio::test]
    async fn the_token_survives_a_restart_unless_it_is_damaged() {
        let env = headwater_node_env::sim::World::new(1).env("n");
        let data = Path::new("/data");
        env.disk.create_dir_all(data).unwrap();
        let settings = Settings::in_memory(&["--auth=required"]).unwrap();
        let start = || {
            let credentials = Credentials::load(&settings, &env).unwrap();
            credentials.save_admin_token(&env, data).unwrap();
            // A successor has another token, which must not look like a dropped one.
            assert!(credentials.grants(&settings).is_empty());
            credentials.admin_token.unwrap()
        };

        let first = start();
        assert_eq!(start(), first);

        for damaged in ["", "abc", &"\0".repeat(64)] {
            env.disk.write_secret(&admin_token_file(data), damaged.as_bytes()).unwrap();
            let token = start();
            assert!(token.len() == 64 && token != damaged && token != first, "{token}");
            assert_eq!(secret::read(&env, &admin_token_file(data)).unwrap(), token);
        }
    }
}
