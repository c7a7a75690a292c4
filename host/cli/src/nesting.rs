//! Finds stores and data directories that lie inside each other, so that losing or emptying one destroys the
//! other.
//!
//! Stores are recognized by their cluster id, because one bucket can have many names and endpoints.

use anyhow::{Result, bail};
use headwater_env::Env;
use headwater_store::{Store, layout};
use object_store::path::Path as Key;
use std::path::{Path, PathBuf};
use url::Url;

const REMEDY: &str = "choose a separate directory or prefix";

/// Fails if a backup's destination is below the store of any cluster. Creates nothing.
///
/// Credentials are often limited to a prefix, so a parent that cannot be read counts as no store.
pub async fn refuse_enclosing_store(url: &str, env: &Env, settings: &[(String, String)]) -> Result<()> {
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
pub async fn refuse_enclosed_source(source: &Store, source_url: &str, destination: &Store) -> Result<()> {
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

/// A warning if a store is a data directory or lies below it. Released versions run that way, so it is no error.
pub fn data_directory_warning(store_url: &str, data: &Path) -> Option<String> {
    let store = directory_of(&Url::parse(store_url).ok()?)?;
    resolve(&store).starts_with(resolve(data)).then(|| {
        format!(
            "the store is inside the data directory {}, so emptying that directory, as several repairs require, \
             destroys all streams; move the store out of it",
            data.display()
        )
    })
}

/// The directory of a `file://` store.
pub fn directory_of(url: &Url) -> Option<PathBuf> {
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
