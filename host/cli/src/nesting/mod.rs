//! Finds stores, backups and data directories that lie inside each other, so that losing or emptying one destroys
//! the other.

mod backups;
mod data;

pub(crate) use backups::{refuse_enclosed_source, refuse_enclosing_store};
pub(crate) use data::{Overlap, spare_store};

use headwater_node_store::layout;
use std::path::{Component, Path, PathBuf};
use url::Url;

/// Whether a directory is known to hold no cluster, WAL store or backup.
pub(crate) fn is_new(store: &Path) -> bool {
    layout::marks().iter().all(|key| matches!(store.join(key.as_ref()).try_exists(), Ok(false)))
}

/// The directory of a `file://` store, without symbolic links.
pub(crate) fn real_directory(url: &str) -> Option<PathBuf> {
    Some(resolve(&directory_of(&Url::parse(url).ok()?)?))
}

/// The directory of a `file://` store.
pub(crate) fn directory_of(url: &Url) -> Option<PathBuf> {
    url.to_file_path().ok().filter(|_| url.scheme() == "file")
}

/// Where `path` is once its missing directories are created, without symbolic links or `..`.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let mut resolved = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
    }
    resolved
}
