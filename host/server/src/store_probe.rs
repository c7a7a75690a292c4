//! Store access during startup, which retries through a short outage.

use headwater_env::Env;
use headwater_metadata::NodeId;
use headwater_store::{Store, StoreError};
use std::future::Future;
use std::time::Duration;

/// How long a starting node waits for the store.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Retry interval of publishing the peer address in the background.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(60);

/// Retries transient, permission and capacity errors until the timeout.
pub async fn retry<T, F>(env: &Env, request: impl Fn() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let (started, mut logged) = (env.clock.monotonic(), false);
    loop {
        let error = match request().await {
            Err(error @ (StoreError::Failed { .. } | StoreError::Right { .. } | StoreError::Full(_))) => {
                error
            }
            other => return other,
        };
        if env.clock.monotonic().saturating_sub(started) > STARTUP_TIMEOUT {
            return Err(error);
        }
        if !std::mem::replace(&mut logged, true) {
            tracing::warn!(%error, timeout = ?STARTUP_TIMEOUT, "store request failed during startup; retrying");
        }
        env.clock.sleep(RETRY_INTERVAL).await;
    }
}

/// Probes the store and returns whether it has free space. A node that `has_log` starts on a full store: an
/// earlier process probed it, and only running nodes can free space.
pub async fn probe(env: &Env, store: &Store, has_log: bool) -> Result<bool, StoreError> {
    let request = || async {
        match store.probe().await {
            Err(StoreError::Full(reason)) if has_log => {
                tracing::warn!(reason, "the store is full: delete or trim streams");
                Ok(false)
            }
            probed => probed.map(|()| true),
        }
    };
    retry(env, request).await
}

/// Publishes the peer address once a full store has space again.
pub async fn publish(env: Env, store: Store, node: NodeId, address: String) {
    let mut logged = false;
    while let Err(why) = store.put_peer(node, &address).await {
        if !std::mem::replace(&mut logged, true) {
            tracing::warn!(%why, %address, "failed to publish peer address; other nodes need --join until this succeeds");
        }
        env.clock.sleep(PUBLISH_INTERVAL).await;
    }
}
