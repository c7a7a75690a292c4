//! The states that a destination keeps, which its journal lists.

use super::journal::{self, Entry, Manifest};
use crate::scan::damage::Damage;
use anyhow::{Context, Error, Result, anyhow, bail};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use headwater_node_archive::{ArchiveError, parts};
use headwater_node_metadata::State;
use headwater_node_protocol::time;
use headwater_node_store::{Store, layout};
use std::time::Duration;

/// How long a state outlives the commit of the next one, unless a run says otherwise.
pub(super) const DEFAULT_KEEP: Duration = Duration::from_hours(7 * 24);
/// Concurrent reads of the journal.
const READ_AHEAD: usize = 16;

/// All states of a destination.
pub(crate) struct History {
    /// Oldest first.
    pub earlier: Vec<Manifest>,
    pub latest: Manifest,
}

impl History {
    /// Fails unless the store holds a complete backup.
    pub(crate) async fn read(store: &Store) -> Result<History> {
        let last = journal::last(store).await?;
        let last = last.context("the store holds neither a cluster nor a backup; check --store")?;
        let latest = last
            .manifest
            .context("the first backup to this store has not finished; rerun `headwater backup`")?;

        let mut earlier: Vec<Manifest> = manifests(store, &last, READ_AHEAD).try_collect().await?;
        earlier.dedup_by_key(|manifest| manifest.run);
        earlier.retain(|manifest| manifest.run != latest.run);
        Ok(History { earlier, latest })
    }

    /// Oldest first.
    pub(crate) fn states(&self) -> impl Iterator<Item = &Manifest> {
        self.earlier.iter().chain([&self.latest])
    }
}

/// The states that `last` keeps, oldest first. Each is repeated, so it survives the loss of an entry.
fn manifests<'a>(store: &'a Store, last: &Entry, read_ahead: usize) -> BoxStream<'a, Result<Manifest>> {
    let Some(latest) = last.manifest else { return stream::empty().boxed() };
    let numbers = last.oldest.unwrap_or(latest.run) + 1..=latest.run;

    let entries = stream::iter(numbers).map(move |number| journal::read(store, number)).buffered(read_ahead);
    let earlier =
        entries.try_filter_map(|entry| std::future::ready(Ok(entry.and_then(|entry| entry.manifest))));
    earlier.chain(stream::iter([Ok(latest)])).boxed()
}

/// The oldest state of `last` that a run must keep, if any. Reads no further than to that state's successor.
pub(super) async fn oldest_to_keep(
    store: &Store,
    last: &Entry,
    keep: Duration,
    now_ms: u64,
) -> Result<Option<Manifest>> {
    if keep.is_zero() {
        return Ok(None);
    }
    let mut states = manifests(store, last, 1);
    let Some(mut oldest) = states.try_next().await? else { return Ok(None) };

    while let Some(next) = states.try_next().await? {
        // The time of a wrong clock decides nothing. That of a later commit does.
        let is_ahead = next.commit_ms() > now_ms;
        let is_behind = next.commit_ms() < oldest.commit_ms() && oldest.commit_ms() <= now_ms;
        if next.run == oldest.run || is_ahead || is_behind {
            continue;
        }
        if Duration::from_millis(now_ms - next.commit_ms()) < keep {
            break;
        }
        oldest = next;
    }
    Ok(Some(oldest))
}

/// Whether the destination still keeps a state. A concurrent run deletes the objects of those that expire.
pub(crate) async fn is_kept(store: &Store, manifest: &Manifest) -> Result<bool> {
    Ok(journal::last(store).await?.is_some_and(|last| last.keeps(manifest.run)))
}

/// Reads the metadata of a state.
pub(crate) async fn read_state(store: &Store, manifest: &Manifest) -> Result<Result<State, Damage>> {
    let path = layout::backup_state(manifest.run);
    let (object, reason) = match parts::read(store, &path, parts::scratch(store.env())).await {
        Ok(state) if state.index() == manifest.index => return Ok(Ok(state)),
        Ok(_) => (path, "corrupt: it does not match the backup's journal".to_owned()),
        Err(ArchiveError::Missing(key)) => (key, "missing".to_owned()),
        Err(ArchiveError::Damaged { reason, .. }) => (path, format!("corrupt: {reason}")),
        Err(ArchiveError::UnsupportedVersion { reason, .. }) => bail!("cannot read {path}: {reason}"),
        Err(error) => return Err(error.into()),
    };
    Ok(Err(Damage { object: object.to_string(), reason, streams: [].into() }))
}

/// The error for a state whose metadata is damaged.
pub(crate) fn unreadable(manifest: &Manifest, damage: &Damage) -> Error {
    anyhow!(
        "cannot read the backup's state of {}: {} is {}. Back up again, or restore another state with --at",
        time::format(manifest.time_ms()),
        damage.object,
        damage.reason
    )
}
