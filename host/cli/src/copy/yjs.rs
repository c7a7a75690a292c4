//! Keeps the documents of the official Yjs server whole.
//!
//! `DOCUMENT/.updates` has every edit. `DOCUMENT/.index` names the latest of `DOCUMENT/.snapshots/` by an offset of the
//! source, from which a copy would load without its last edits. Without an index, the server loads all updates.

use super::Run;
use super::side::Side;
use crate::paths;
use anyhow::{Result, ensure};
use headwater_client::{Client, Metadata};

const UPDATES: &str = "/.updates";
const INDEX: &str = "/.index";
const SNAPSHOTS: &str = "/.snapshots";

/// Whether a stream of the source is the index or a snapshot of a document.
pub(crate) async fn is_snapshot(run: &Run, path: &str) -> Result<bool> {
    let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
    let Some(document) = path.strip_suffix(INDEX).or_else(|| directory.strip_suffix(SNAPSHOTS)) else {
        return Ok(false);
    };
    exists(Side::Source, &run.source, format!("{document}{UPDATES}")).await
}

/// Fails if `from` has the updates of a document, and its copy `to` would load without some of them.
pub(crate) async fn check_updates(run: &Run, from: &str, to: &str, source: &Metadata) -> Result<()> {
    let Some(document) = from.strip_suffix(UPDATES) else { return Ok(()) };
    if !exists(Side::Source, &run.source, format!("{document}{INDEX}")).await? {
        return Ok(());
    }

    ensure!(
        source.earliest_offset.is_none(),
        "it was trimmed, so only a snapshot has the first edits of this Yjs document; load the document with a Yjs \
         client, and write it to the new server"
    );

    let Some(copy) = to.strip_suffix(UPDATES) else { return Ok(()) };
    let index = format!("{copy}{INDEX}");
    ensure!(
        !exists(Side::Destination, &run.destination, index.clone()).await?,
        "the destination has {}, with which this Yjs document may load without its last edits; delete that stream, \
         which holds no edits, and repeat the command",
        paths::display(&index)
    );
    Ok(())
}

async fn exists(side: Side, client: &Client, path: String) -> Result<bool> {
    match side.head(&client.stream_at(path)).await {
        Ok(_) => Ok(true),
        Err(failure) if failure.is_gone() => Ok(false),
        Err(failure) => Err(failure.into()),
    }
}
