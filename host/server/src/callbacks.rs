//! Callbacks from the Raft member: new policies, and the peer addresses in the store.

use crate::policy_sync;
use bytes::Bytes;
use headwater_node_env::{BoxFuture, Env};
use headwater_node_metadata::Digest;
use headwater_node_policy::Policies;
use headwater_node_raft::Callbacks;
use headwater_node_store::Store;
use std::sync::Arc;
use tokio::sync::Notify;

pub(crate) struct NodeCallbacks {
    pub policies: Arc<Policies>,
    pub store: Store,
    pub env: Env,
    /// Notified when a policy compilation finishes or fails.
    pub compiled: Arc<Notify>,
}

impl Callbacks for NodeCallbacks {
    fn policy_arrived(&self, digest: Digest, component: &Bytes) {
        // Register it now, because placement may need it. Compilation is slow and runs in the background.
        let policies = self.policies.clone();
        policies.arrive(digest, component.clone());
        let compiled = self.compiled.clone();
        let env = self.env.clone();
        let component = component.clone();
        tokio::spawn(async move {
            policy_sync::compile(&env, policies, digest, component).await;
            compiled.notify_one();
        });
    }

    fn addresses(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async {
            let stored = self.store.peers().await.unwrap_or_default();
            stored.into_iter().map(|(_, address)| address).collect()
        })
    }
}
