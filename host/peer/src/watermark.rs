//! Applied-index watermarks, which prevent redirect loops.
//!
//! A node with a stale view would redirect a client back to the sender. So a node announces its applied index
//! before it redirects a client to a peer, and the peer issues no redirect until it has applied that index.
//! This costs nothing while the metadata does not change.

use crate::Peers;
use headwater_node_env::Env;
use headwater_node_metadata::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// After this the client is redirected anyway, which may cost it a hop.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(250);

/// The highest applied indexes received from and sent to other nodes.
#[derive(Default)]
pub struct Watermarks {
    received: AtomicU64,
    sent: Mutex<BTreeMap<NodeId, Arc<Announcement>>>,
}

#[derive(Default)]
struct Announcement {
    index: AtomicU64,
    /// Lets concurrent redirects share one RPC.
    in_flight: tokio::sync::Mutex<()>,
}

impl Watermarks {
    /// Records that another node has applied `index`.
    pub(crate) fn hear(&self, index: u64) {
        self.received.fetch_max(index, Relaxed);
    }

    /// The highest index that another node has announced.
    pub fn heard(&self) -> u64 {
        self.received.load(Relaxed)
    }

    /// Announces `index` to `node` unless it already knows. Returns whether an RPC was needed.
    pub async fn tell(&self, env: &Env, peers: &dyn Peers, node: NodeId, index: u64) -> bool {
        let sent = self.sent.lock().entry(node).or_default().clone();
        if sent.index.load(Relaxed) >= index {
            return false;
        }
        // The timeout includes the wait for the lock, so that concurrent callers do not queue up.
        let announce = async {
            let _in_flight = sent.in_flight.lock().await;
            let known = sent.index.load(Relaxed) >= index;
            let acknowledged = known || peers.tell_seen(node, index).await;
            if acknowledged {
                sent.index.fetch_max(index, Relaxed);
            }
            (!known, acknowledged)
        };
        let (needed, acknowledged) = env.timeout(ANNOUNCE_TIMEOUT, announce).await.unwrap_or((true, false));
        if !acknowledged {
            tracing::debug!(%node, index, "failed to announce applied index to redirect target");
        }
        needed
    }

    /// Whether `node` has acknowledged this index or a later one.
    pub fn was_told(&self, node: NodeId, index: u64) -> bool {
        self.sent.lock().get(&node).is_some_and(|sent| sent.index.load(Relaxed) >= index)
    }
}
