//! What a run checks before it changes the destination.

use super::journal::{self, Entry, Event, Manifest};
use anyhow::{Result, bail, ensure};
use headwater_node_metadata::State;
use headwater_node_protocol::time;
use headwater_node_store::{Store, layout};

/// How a run would start.
pub(super) struct NextStart {
    pub entry: Entry,
    /// The pin of the run that it would fence.
    pub unfinished: Option<u64>,
}

/// Checks that the destination can take a backup of `cluster`.
pub(super) async fn next_start(destination: &Store, cluster: u128) -> Result<NextStart> {
    const REMEDY: &str = "choose an empty directory or prefix";
    match destination.cluster_id().await? {
        Some(found) if found == cluster => bail!("it is the cluster's own store; {REMEDY}"),
        Some(found) => bail!("it holds cluster {found:032x}; {REMEDY}"),
        None => {}
    }
    let cluster = format!("{cluster:032x}");
    let last = journal::last(destination).await?;
    let unfinished = last.as_ref().filter(|last| last.event == Event::Started).map(|last| last.nonce);
    let entry = match last {
        Some(last) if last.cluster != cluster => {
            bail!("it holds a backup of another cluster, {}; {REMEDY}", last.cluster)
        }
        Some(last) if last.event == Event::Sealed => bail!("a restore has started in it; {REMEDY}"),
        Some(last) => last.next(Event::Started),
        None => {
            let mut listing = destination.listing(layout::all_data(), None);
            while let Some(page) = listing.next_page().await? {
                ensure!(page.is_empty(), "it holds data that is not part of a backup; {REMEDY}");
            }
            Entry::first(cluster)
        }
    };
    destination.probe().await?;
    Ok(NextStart { entry, unfinished })
}

/// Fails if the source has gone back in time, to before the destination's latest run.
pub(super) fn check_follows(source: &State, latest: &Manifest) -> Result<()> {
    // The index alone proves little, because an older store catches up. Below cluster version 23 there is no more.
    let has_record = latest.record().is_none_or(|record| source.follows_backup(record, latest.index));
    ensure!(
        has_record && source.index() >= latest.index,
        "the cluster has gone back in time to before the destination's latest state, of {}: it runs on an older \
         copy of its store, or another copy of it wrote that state. Nothing was changed. Keep this destination, \
         which may have the only copy of the newer data, and back up to an empty directory or prefix",
        time::format(latest.time_ms())
    );
    Ok(())
}
