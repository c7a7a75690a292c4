//! Store access during startup, which retries through a short outage.

use crate::Components;
use headwater_node_env::{Backoff, Env};
use headwater_node_store::{Store, StoreError};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// How long a starting node waits for the store.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const MAX_PUBLISH_INTERVAL: Duration = Duration::from_secs(60);
/// How long a node looks for a quorum before it publishes its address in an unverified store.
const QUORUM_WAIT: Duration = Duration::from_secs(2);

/// Retries transient, permission and capacity errors until the timeout.
pub(crate) async fn retry<T, F>(env: &Env, request: impl Fn() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let started = env.clock.monotonic();
    let mut logged = false;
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

/// Probes the store. A node that `has_log` starts on a full store: an earlier process probed it, and only running
/// nodes can free space.
pub(crate) async fn probe(env: &Env, store: &Store, has_log: bool) -> Result<(), StoreError> {
    let request = || async {
        match store.probe().await {
            Err(StoreError::Full(reason)) if has_log => {
                tracing::warn!(reason, "the store is full: delete or trim streams");
                Ok(())
            }
            // Waiting does not correct a password, so this bypasses the retries.
            Err(error) if store.is_login_rejected() => return Ok(Err(error)),
            probed => probed,
        }
        .map(Ok)
    };
    retry(env, request).await?
}

/// Publishes the peer address once the store is verified. Verifying needs a quorum, so a node without one
/// publishes earlier: its peers may have no other way to find it. It does so again for each new session, because
/// the leader deletes the addresses of nodes that have departed.
pub(crate) async fn publish(parts: Arc<Components>, address: String) {
    let env = &parts.env;
    while env.timeout(QUORUM_WAIT, parts.registered()).await.is_none() && parts.metadata.status().quorum {}
    loop {
        let published_for = parts.own_session(&parts.metadata.view());
        put_address(&parts, &address).await;
        parts
            .metadata
            .wait_for(|view| parts.own_session(view).is_some_and(|it| Some(it) != published_for))
            .await;
    }
}

async fn put_address(parts: &Components, address: &str) {
    let mut backoff = Backoff::new(RETRY_INTERVAL, MAX_PUBLISH_INTERVAL);
    let mut logged = false;
    while let Err(why) = parts.stores.main.put_peer(parts.node, address).await {
        if !std::mem::replace(&mut logged, true) {
            tracing::warn!(%why, %address, "failed to publish peer address; other nodes need --join until this succeeds");
        }
        backoff.wait(&parts.env).await;
    }
}
