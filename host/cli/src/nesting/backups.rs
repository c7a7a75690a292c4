//! Refuses a backup that would be lost together with its source.
//!
//! Stores are recognized by their cluster id, because one bucket can have many names and endpoints.

use super::data::is_data_directory;
use super::{directory_of, is_new, resolve};
use anyhow::{Result, bail};
use headwater_node_env::Env;
use headwater_node_store::{Store, layout};
use object_store::path::Path as Key;
use std::path::Path;
use url::Url;

const REMEDY: &str = "choose a separate directory or prefix";

/// Fails if a backup's destination is below the store of any cluster, or is new and in a data directory.
/// Creates nothing.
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
        let directory = resolve(&directory);
        refuse_data_directory(&directory)?;
        for parent in directory.ancestors().skip(1) {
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

fn refuse_data_directory(destination: &Path) -> Result<()> {
    if !is_new(destination) {
        return Ok(());
    }

    let parents = destination.ancestors().map(Path::to_owned);
    let folders = layout::FOLDERS.map(|folder| destination.join(folder));
    if let Some(data) = parents.chain(folders).find(|directory| is_data_directory(directory)) {
        bail!("it overlaps the data directory {}, which several repairs empty; {REMEDY}", data.display());
    }
    Ok(())
}

/// The segments of a store's prefix, or of the real path of its directory.
fn segments(url: &Url) -> Vec<String> {
    let path = match directory_of(url) {
        Some(directory) => resolve(&directory).to_string_lossy().into_owned(),
        None => Key::from_url_path(url.path()).unwrap_or_default().into(),
    };
    path.split('/').filter(|segment| !segment.is_empty()).map(str::to_owned).collect()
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
