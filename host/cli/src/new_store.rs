//! Refuses to create a store in a place that the operator cannot have meant. Existing stores always open.

use crate::nesting::{directory_of, is_new, real_directory};
use anyhow::{Context, Result};
use headwater_node_server::config::ConfigError;
use headwater_node_store::{Store, is_postgres_url, layout};
use std::path::Path;
use url::Url;

/// The type of overlayfs, which holds the layers of a container.
const OVERLAY: i128 = 0x794c_7630;

/// Fails if `flag` names a new store that the next deployment of a container discards.
pub(crate) fn refuse_container_layer(flag: &str, url: &str) -> Result<(), ConfigError> {
    let Some(store) = real_directory(url) else { return Ok(()) };
    if !is_new(&store) || !is_on_overlay(&store) {
        return Ok(());
    }

    Err(ConfigError(format!(
        "cannot create a store in {}: it is on the container's own file system, which the next deployment discards; \
         set {flag} to a bucket, a database, or a directory on a mounted volume. If the data may be lost, as in a \
         development container, drop --single or HEADWATER_SINGLE, and pass `--auto-restore --node-id 1 --data \
         ./headwater-data --auth required`. For a published port, also pass --listen :PORT and --advertise URL",
        store.display()
    )))
}

/// Fails if `flag` names a new directory with a space or `#`, as an env file makes of a comment.
///
/// The directories that exist may have any name.
pub(crate) fn refuse_commented_directory(flag: &str, url: &str) -> Result<(), ConfigError> {
    let Ok(url) = Url::parse(url) else { return Ok(()) };
    let Some(store) = directory_of(&url) else { return Ok(()) };

    let missing = store.ancestors().take_while(|directory| !directory.exists());
    let mut names = missing.filter_map(Path::file_name).map(|name| name.to_string_lossy());
    let is_commented = url.fragment().is_some() || names.any(|name| has_comment(&name));
    if is_commented && is_new(&store) {
        return Err(comment_error(flag, &store.to_string_lossy(), "create the directory first"));
    }
    Ok(())
}

/// Whether the URL of a bucket has a space or `#`, so that it must pass [`refuse_empty_bucket`].
pub(crate) fn is_commented_bucket(url: &str) -> bool {
    // The name of a table can have neither.
    has_comment(url) && !is_postgres_url(url) && !url.starts_with("file:") && !url.starts_with("memory:")
}

/// Fails unless `store`, for which [`is_commented_bucket`] holds, has a cluster, a WAL store or a backup.
pub(crate) async fn refuse_empty_bucket(flag: &str, url: &str, store: &Store) -> Result<()> {
    let unreadable = || format!("cannot read {flag} {url:?}");
    for mark in layout::marks() {
        if store.read_object(&mark).await.with_context(unreadable)?.is_some()
            || !store.list_objects(&mark).await.with_context(unreadable)?.is_empty()
        {
            return Ok(());
        }
    }

    Err(comment_error(flag, url, "write a space as %20 and `#` as %23").into())
}

fn has_comment(text: &str) -> bool {
    text.contains(|character: char| character.is_whitespace() || character == '#')
}

fn comment_error(flag: &str, location: &str, step: &str) -> ConfigError {
    ConfigError(format!(
        "cannot create a store in {location:?}: {flag} has a space or `#`. In an env file, a comment or a trailing \
         space is part of the value, so remove it. If you mean this name, {step}"
    ))
}

fn is_on_overlay(path: &Path) -> bool {
    let file_system = path.ancestors().find_map(|existing| rustix::fs::statfs(existing).ok());
    file_system.is_some_and(|found| i128::from(found.f_type) == OVERLAY)
}
