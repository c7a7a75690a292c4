//! Callbacks from the Raft member into the node.

use bytes::Bytes;
use headwater_node_env::BoxFuture;
use headwater_node_metadata::Digest;

/// Callbacks into the node. Invoked from dedicated tasks, never from apply.
pub trait Callbacks: Send + Sync + 'static {
    /// Called once for each upload of a policy that the state contains, in log order. May block.
    fn policy_arrived(&self, digest: Digest, component: &Bytes);

    /// Peer addresses (`host:port`) discovered outside Raft. Queried while there is no leader, because all
    /// members may have changed address at once.
    fn addresses(&self) -> BoxFuture<'_, Vec<String>>;
}
