//! Keeps the signing key readable while the cluster secret is rotated.
//!
//! A node whose secondary secret alone decrypts the key stores a copy encrypted with its primary secret. Nodes
//! use any copy that they can decrypt, so those with the secrets in opposite order do not undo each other's work.

use super::{RequestError, Subscriptions};
use headwater_node_env::BoxFuture;
use headwater_node_metadata::Subscribe;
use std::time::Duration;

/// Another node may create the first key at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Subscriptions {
    /// Encrypts the signing key with the primary secret, if needed.
    pub fn reseal_key(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Err(why) = self.try_reseal_key().await {
                tracing::warn!(%why, "failed to encrypt the signing key with the new cluster secret; will retry");
            }
        })
    }

    async fn try_reseal_key(&self) -> Result<(), RequestError> {
        let inner = &self.inner;
        loop {
            let Some((key, known)) = inner.keys.reseal(&inner.env, &inner.log.view()) else { return Ok(()) };
            if inner.propose(Subscribe::AddKey { key, known }).await?.1 {
                // The operator may now remove the old secret, without which a restore needs this copy.
                let archived = inner.log.archive_observable().await;
                archived.map_err(|error| RequestError::Unavailable(error.to_string()))?;
                tracing::info!("encrypted the signing key with the new cluster secret");
            }
        }
    }

    /// Repeats [`Subscriptions::reseal_key`] until the future is dropped.
    pub fn keep_key_sealed(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while self.inner.keys.is_rotating() {
                self.inner.env.clock.sleep(CHECK_INTERVAL).await;
                self.reseal_key().await;
            }
        })
    }
}
