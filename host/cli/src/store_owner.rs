//! Finds directory stores that belong to another user than this process's.
//!
//! What that process creates there belongs to its own user. The nodes cannot write below it, and can read it only
//! through its group.

use crate::nesting::directory_of;
use crate::output::format::sanitize;
use headwater_node_admin_api::values::shell_word;
use headwater_node_store::layout;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use url::Url;

/// A warning for a command that is about to write to this store, WAL store or backup.
pub(crate) fn warning(url: &str) -> Option<String> {
    let directory = directory(url)?;
    let owner = owner(&directory)?;
    describe(&directory, owner, current_user())
}

/// A warning for a backup. The first one to a directory is compared with its source, whose nodes may need it.
pub(crate) fn backup_warning(source_url: &str, destination_url: &str) -> Option<String> {
    let destination = directory(destination_url)?;
    let owner = owner(&destination).or_else(|| owner(&directory(source_url)?))?;
    describe(&destination, owner, current_user())
}

fn directory(url: &str) -> Option<PathBuf> {
    directory_of(&Url::parse(url).ok()?)
}

fn current_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// The user who first wrote to a store. The directory itself may be a volume that belongs to root.
fn owner(directory: &Path) -> Option<u32> {
    let first_written = [layout::cluster(), layout::wal_store_owner(), layout::backup_journal()];
    let metadata = first_written.iter().find_map(|key| directory.join(key.as_ref()).metadata().ok())?;
    Some(metadata.uid())
}

fn describe(directory: &Path, owner: u32, user: u32) -> Option<String> {
    if owner == user {
        return None;
    }

    let directory = sanitize(&shell_word(&directory.to_string_lossy()));
    Some(format!(
        "this command runs as uid {user} and writes to {directory}, but the store's files belong to uid {owner}. Nodes \
         that cannot write to what it creates fail every write. Run it as the nodes' user, or give them the files \
         afterwards, as with `chown -R {owner} {directory}`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::Env;

    #[test]
    fn only_another_user_of_a_used_store_is_warned() {
        let store = tempfile::tempdir().unwrap();
        let user = current_user();
        assert_eq!(owner(store.path()), None);

        Env::real().disk.write_atomic(&store.path().join("cluster"), b"").unwrap();
        assert_eq!(owner(store.path()), Some(user));
        assert_eq!(warning(Url::from_file_path(store.path()).unwrap().as_str()), None);

        let warning = describe(Path::new("/a store"), 998, 0).unwrap();
        assert!(
            warning.contains("runs as uid 0") && warning.contains("chown -R 998 '/a store'"),
            "{warning}"
        );
    }
}
