//! Waits for a store that fails while a node starts: an outage that ends is no reason to give up, and one
//! that lasts is told.

use headwater_env::Env;
use headwater_metadata::NodeId;
use headwater_store::{Store, StoreError};
use std::future::Future;
use std::time::Duration;

/// So long a starting node waits for the store.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);
/// Between two tries of what no start waits for.
const LATER: Duration = Duration::from_secs(60);

/// Asks again while the store fails, or refuses what it may allow later.
pub async fn patiently<T, F>(env: &Env, ask: impl Fn() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let (started, mut told) = (env.clock.monotonic(), false);
    loop {
        let error = match ask().await {
            Err(error @ (StoreError::Failed { .. } | StoreError::Right { .. } | StoreError::Full(_))) => {
                error
            }
            other => return other,
        };
        if env.clock.monotonic().saturating_sub(started) > PATIENCE {
            return Err(error);
        }
        if !std::mem::replace(&mut told, true) {
            tracing::warn!(%error, patience = ?PATIENCE, "cannot start yet: waits for the store");
        }
        env.clock.sleep(PAUSE).await;
    }
}

/// Has the store proven; false when there is no room for that. A node that `has_log` goes on then: an earlier process
/// has proven the store, and without nodes that run nobody can empty it.
pub async fn prove(env: &Env, store: &Store, has_log: bool) -> Result<bool, StoreError> {
    let ask = || async {
        match store.probe().await {
            Err(StoreError::Full(reason)) if has_log => {
                tracing::warn!(reason, "the store is full: delete or trim streams");
                Ok(false)
            }
            proven => proven.map(|()| true),
        }
    };
    patiently(env, ask).await
}

/// Publishes the peer address of a node that has started on a full store, as soon as there is room for it.
pub async fn publish(env: Env, store: Store, node: NodeId, address: String) {
    let mut told = false;
    while let Err(why) = store.put_peer(node, &address).await {
        if !std::mem::replace(&mut told, true) {
            tracing::warn!(%why, %address, "until the store takes this peer address, others have to know it");
        }
        env.clock.sleep(LATER).await;
    }
}
