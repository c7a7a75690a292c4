//! Store URLs of the commands that access a store directly.

use crate::output::format::sanitize;
use anyhow::{Context, Result, ensure};
use headwater_node_env::Env;
use headwater_node_server::input::store_url;
use headwater_node_store::{Store, Stores, is_postgres_url};
use url::Url;

/// Accepts the URL or path of a store that several processes can share.
pub(crate) fn persistent_url(text: &str) -> Result<String> {
    let text = store_url(text)?;
    let is_shared = |url: Url| matches!(url.scheme(), "file" | "s3" | "az" | "gs");
    // A list of hosts is not a standard URL.
    let is_valid = is_postgres_url(&text) || Url::parse(&text).is_ok_and(is_shared);
    ensure!(
        is_valid,
        "expected file:///path or s3://bucket/prefix (or az://, gs:// or postgres://), found {text}"
    );
    Ok(text)
}

/// Opens a store without creating its directory.
pub(crate) fn open_existing(text: &str, env: &Env) -> Result<Store> {
    let url = persistent_url(text)?;
    let directory = Url::parse(&url).ok().filter(|url| url.scheme() == "file");
    if let Some(Ok(path)) = directory.map(|url| url.to_file_path()) {
        env.disk.list(&path).with_context(|| format!("cannot read {}", path.display()))?;
    }
    Ok(Store::open(&url, env.clone())?)
}

/// Opens the store of a cluster or a backup. `wal_store` is another address for one of the cluster's WAL stores.
pub(crate) async fn open_source(text: &str, wal_store: Option<&str>, env: &Env) -> Result<Stores> {
    let stores = Stores::from(open_existing(text, env)?);
    ensure!(!stores.main.is_wal_store().await?, "--store is a WAL store; pass the cluster's main store");
    let Some(url) = wal_store else { return Ok(stores) };
    // The cluster may not need it, or it may be lost. A WAL that is needed and not found is an error later.
    Ok(stores.with_wal_store(&persistent_url(url)?).await.unwrap_or_else(|error| {
        note!("warning: ignoring --wal-store: {}", sanitize(&error.to_string()));
        stores
    }))
}
