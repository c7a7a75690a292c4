//! Selects the state that a restore takes from a backup, and discards the others.

use super::history::{self, History};
use super::inventory::Inventory;
use super::journal::{self, Entry, Event, Manifest};
use super::obsolete::Obsolete;
use anyhow::{Context, Result, ensure};
use headwater_node_metadata::State;
use headwater_node_protocol::time;
use headwater_node_store::{Pinned, Store};

const CHANGED: &str = "the backup changed during the restore; rerun the restore";

/// One of a backup's states.
pub struct Selection {
    history: History,
    selected: Manifest,
}

impl Selection {
    /// Selects the last state up to `at_ms`, or the latest, and returns the initial state of a cluster that is
    /// restored from it. Changes nothing.
    pub(crate) async fn load(store: &Store, at_ms: Option<u64>) -> Result<(Selection, State)> {
        loop {
            let history = History::read(store).await?;
            let selected = match at_ms {
                Some(at_ms) => last_state_until(&history, at_ms)?,
                None => history.latest,
            };

            match history::read_state(store, &selected).await? {
                Ok(mut state) => {
                    state.branch(store.env().entropy.u64())?;
                    return Ok((Selection { history, selected }, state));
                }
                Err(damage) => {
                    ensure!(
                        !history::is_kept(store, &selected).await?,
                        history::unreadable(&selected, &damage)
                    );
                }
            }
        }
    }

    /// The time of the state, in Unix milliseconds.
    pub fn time_ms(&self) -> u64 {
        self.selected.time_ms()
    }

    /// The times of the other states, which the restore discards.
    pub fn discarded_ms(&self) -> Vec<u64> {
        let others = self.history.states().filter(|manifest| manifest.run != self.selected.run);
        others.map(Manifest::time_ms).collect()
    }

    /// Stops running and future backups from changing the store, and deletes all that `state`, as loaded, does not
    /// need. Fails if a run has committed since. Idempotent.
    pub(crate) async fn seal(&self, store: &Pinned, state: &State) -> Result<()> {
        let mut last = journal::last(store).await?.context(CHANGED)?;
        let expected = if last.event == Event::Sealed { self.selected } else { self.history.latest };
        ensure!(last.manifest.is_some_and(|manifest| manifest.run == expected.run), CHANGED);

        if last.event != Event::Sealed {
            last = Entry {
                nonce: store.env().entropy.u64(),
                manifest: Some(self.selected),
                oldest: Some(self.selected.run),
                ..last.next(Event::Sealed)
            };
            ensure!(journal::append(store, &last).await?, CHANGED);
        }

        // The new cluster would never find these objects, so it may not start until they are gone.
        let discarded = discard_others(store, state, &last).await;
        discarded.context("cannot delete the backup's other states; rerun the restore")
    }
}

fn last_state_until(history: &History, at_ms: u64) -> Result<Manifest> {
    let candidates = history.states().filter(|manifest| manifest.time_ms() <= at_ms);
    candidates.max_by_key(|manifest| manifest.time_ms()).copied().with_context(|| {
        let oldest = history.earlier.first().unwrap_or(&history.latest);
        format!(
            "the backup has no state from before {}: its oldest is of {}. Nothing was changed; pass a later --at",
            time::format(at_ms),
            time::format(oldest.time_ms())
        )
    })
}

async fn discard_others(store: &Pinned, state: &State, sealed: &Entry) -> Result<()> {
    let inventory = Inventory::list(store).await?;
    // If a concurrent restore has finished, the listing may have the objects of its cluster.
    if store.cluster_id().await?.is_some() {
        return Ok(());
    }

    inventory.delete_unfinished(store, &Obsolete::default()).await;
    inventory.prune(store, inventory.unreferenced(state).collect(), sealed).await?;
    Ok(())
}
