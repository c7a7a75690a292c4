//! Keeps a copy of the store from using or sealing the WAL stores of its original.

use super::verdict::Verdict;
use super::{RETRY_INTERVAL, peers};
use crate::Components;
use crate::store_probe::retry;
use futures_util::future::try_join_all;
use headwater_node_metadata::WalStore;
use headwater_node_store::{Pairing, Store, StoreError};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a node waits for another that starts at the same time, and reaches the store at a recorded location.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Fails if a WAL store that this node may use or seal belongs to a store elsewhere. Returns those that do not know
/// this node's location of the store yet.
pub(crate) async fn check(parts: &Components) -> Result<Vec<Store>, StoreError> {
    let checks = Vec::from_iter(wal_stores(parts).into_iter().map(|location| check_one(parts, location)));
    Ok(try_join_all(checks).await?.into_iter().flatten().collect())
}

/// Adds this node's location of the store to the WAL stores that [`check`] has returned. The store must have passed
/// its other checks.
pub(crate) async fn record(parts: &Components, wal_stores: &[Store]) {
    for store in wal_stores {
        if let Err(error) = store.pair_with(&parts.stores.main).await {
            tracing::warn!(%error, "failed to record the location of --store in a WAL store; the next start retries");
        }
    }
}

/// This node's WAL store, and those with a WAL that is in use or awaits recovery.
fn wal_stores(parts: &Components) -> Vec<WalStore> {
    let view = parts.metadata.view();
    let live = view.sessions().map(|live| live.session);
    let ended = view.unrecovered().map(|ended| ended.session).filter(|session| view.open_count(*session) > 0);
    let recorded = live.chain(ended).filter_map(|session| view.wal_store(session));
    let own = parts.stores.separate().map(|(location, _)| location);

    let by_id = BTreeMap::from_iter(recorded.chain(own).map(|location| (location.id, location.clone())));
    by_id.into_values().collect()
}

async fn check_one(parts: &Components, location: WalStore) -> Result<Option<Store>, StoreError> {
    // A recovery checks it again once it can be reached.
    let Ok(store) = parts.stores.find_wal_to_read(Some(&location)).await else { return Ok(None) };

    match retry(&parts.env, || store.pairing(&parts.stores.main, &location.url)).await? {
        Pairing::Recorded => Ok(None),
        Pairing::Unrecorded => Ok(Some(store)),
        Pairing::Elsewhere(_) if is_confirmed(parts, &location).await => Ok(Some(store)),
        Pairing::Elsewhere(refusal) => Err(refusal),
    }
}

/// Whether a serving node shows that this node has the right store, under another address.
async fn is_confirmed(parts: &Components, location: &WalStore) -> bool {
    if peers::is_alone(parts) {
        return false;
    }

    let is_in_use = || {
        let view = parts.metadata.view();
        view.sessions().filter_map(|live| view.wal_store(live.session)).any(|used| used.id == location.id)
    };
    let confirmed = async {
        while !(is_in_use() && peers::compare(parts).await == Verdict::InUse) {
            parts.env.clock.sleep(RETRY_INTERVAL).await;
        }
    };
    parts.env.timeout(CONFIRMATION_TIMEOUT, confirmed).await.is_some()
}
