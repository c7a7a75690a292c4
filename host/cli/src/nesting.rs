//! Finds stores and data directories that lie inside each other, so that losing or emptying one destroys the
//! other, and stores that would be lost with a container.
//!
//! Stores are recognized by their cluster id, because one bucket can have many names and endpoints.

use anyhow::{Error, Result, anyhow, bail};
use headwater_node_env::Env;
use headwater_node_server::config::ConfigError;
use headwater_node_store::{Store, layout};
use object_store::path::Path as Key;
use std::path::{Path, PathBuf};
use url::Url;

const REMEDY: &str = "choose a separate directory or prefix";
/// The type of overlayfs, which holds the layers of a container.
const OVERLAY: i128 = 0x794c_7630;

/// Fails if a backup's destination is below the store of any cluster. Creates nothing.
///
/// Credentials are often limited to a prefix, so a parent that cannot be read counts as no store.
pub(crate) async fn refuse_enclosing_store(
    url: &str,
    env: &Env,
    settings: &[(String, String)],
) -> Result<()> {
    let Ok(mut url) = Url::parse(url) else { return Ok(()) };
    let mut parents = Vec::new();
    if let Some(directory) = directory_of(&url) {
        for parent in resolve(&directory).ancestors().skip(1) {
            let id = env.disk.read(&parent.join(layout::cluster().as_ref()));
            parents.push((parent.display().to_string(), id.ok()));
        }
    } else if !url.scheme().starts_with("postgres") {
        let segments = segments(&url);
        url.set_path("");
        let bucket = Store::open_with(url.as_str(), env.clone(), settings.to_vec())?;
        let root = format!("{}://{}", url.scheme(), url.host_str().unwrap_or_default());
        let prefixes = (0..segments.len()).map(|len| segments[..len].join("/"));
        let read = async |prefix: String| (format!("{root}/{prefix}"), read_id(&bucket, &prefix).await);
        parents = futures_util::future::join_all(prefixes.map(read)).await;
    }
    for (parent, id) in parents {
        if let Some(id) = id.as_deref().and_then(parse_id) {
            bail!(
                "it is inside {parent}, the store of cluster {id:032x}, and would be lost with it; {REMEDY}"
            );
        }
    }
    Ok(())
}

/// Fails if `source`, which was opened from `source_url`, is below a backup's destination.
pub(crate) async fn refuse_enclosed_source(
    source: &Store,
    source_url: &str,
    destination: &Store,
) -> Result<()> {
    // The backup itself reports a source that cannot be read.
    let (Ok(url), Ok(Some(cluster))) = (Url::parse(source_url), source.cluster_id().await) else {
        return Ok(());
    };
    let segments = segments(&url);
    let suffixes: Vec<_> = (0..segments.len()).map(|start| segments[start..].join("/")).collect();
    let ids = futures_util::future::join_all(suffixes.iter().map(|it| read_id(destination, it))).await;
    match suffixes.iter().zip(ids).find(|(_, id)| id.as_deref().and_then(parse_id) == Some(cluster)) {
        Some((suffix, _)) => bail!("it contains the cluster's store, under {suffix}; {REMEDY}"),
        None => Ok(()),
    }
}

/// Fails if `flag` names a new store that would be lost with the data directory, or with the container of `--single`.
pub(crate) fn check_new_store(
    flag: &str,
    url: &str,
    data: &Path,
    is_single: bool,
) -> Result<(), ConfigError> {
    let Some(store) = real_directory(url).filter(|store| is_new(store)) else { return Ok(()) };
    let cause = if store.starts_with(resolve(data)) {
        format!(
            "it is inside the data directory {}, which several repairs replace; set {flag} to a directory outside it",
            data.display()
        )
    } else if is_single && is_on_overlay(&store) {
        format!(
            "it is on the container's own file system, which the next deployment discards; set {flag} to a bucket, a \
             database, or a directory on a mounted volume"
        )
    } else {
        return Ok(());
    };
    Err(ConfigError(format!("cannot create a store in {}: {cause}", store.display())))
}

/// A warning if a store is a data directory or lies below it. Earlier releases have created such stores.
pub(crate) fn data_directory_warning(store_url: &str, data: &Path) -> Option<String> {
    let store = real_directory(store_url).filter(|store| store.starts_with(resolve(data)))?;
    Some(format!(
        "the store {} is inside the data directory {}, so do not delete or empty that directory. Where a repair needs \
         an empty one, keep the store and set --data to a new directory",
        store.display(),
        data.display()
    ))
}

/// Adds a [`data_directory_warning`] to an error whose remedy is an empty data directory.
pub(crate) fn spare_store(error: Error, warning: Option<String>) -> Error {
    let message = format!("{error:#}");
    match warning {
        Some(warning) if message.contains("empty") => anyhow!("{message}. Caution: {warning}"),
        _ => error,
    }
}

/// Whether a directory is known to hold no cluster, WAL store or backup.
fn is_new(store: &Path) -> bool {
    let marks = [layout::cluster(), layout::archives(), layout::wal_store_owner(), layout::backup_journal()];
    marks.iter().all(|key| matches!(store.join(key.as_ref()).try_exists(), Ok(false)))
}

fn is_on_overlay(path: &Path) -> bool {
    let file_system = path.ancestors().find_map(|existing| rustix::fs::statfs(existing).ok());
    file_system.is_some_and(|found| i128::from(found.f_type) == OVERLAY)
}

fn real_directory(url: &str) -> Option<PathBuf> {
    Some(resolve(&directory_of(&Url::parse(url).ok()?)?))
}

/// The directory of a `file://` store.
pub(crate) fn directory_of(url: &Url) -> Option<PathBuf> {
    url.to_file_path().ok().filter(|_| url.scheme() == "file")
}

/// The segments of a store's prefix, or of the real path of its directory.
fn segments(url: &Url) -> Vec<String> {
    let path = match directory_of(url) {
        Some(directory) => resolve(&directory).to_string_lossy().into_owned(),
        None => Key::from_url_path(url.path()).unwrap_or_default().into(),
    };
    path.split('/').filter(|segment| !segment.is_empty()).map(str::to_owned).collect()
}

/// Resolves the symbolic links in the part of `path` that exists.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let real =
        path.ancestors().find_map(|it| Some(it.canonicalize().ok()?.join(path.strip_prefix(it).ok()?)));
    real.unwrap_or(path)
}

async fn read_id(store: &Store, prefix: &str) -> Option<Vec<u8>> {
    let key = Key::parse(format!("{prefix}/{}", layout::cluster())).ok()?;
    Some(store.read_object(&key).await.ok()??.to_vec())
}

/// Other programs may have files named `cluster` too.
fn parse_id(bytes: &[u8]) -> Option<u128> {
    let text = str::from_utf8(bytes).ok()?.trim_end();
    u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32)
}
