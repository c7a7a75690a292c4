//! Peer addresses by member. They are hints, kept outside the Raft membership. The address with the higher epoch
//! wins.

use crate::counters::Counters;
use headwater_node_env::count;
use headwater_node_metadata::{NodeId, Session};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An address book entry.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Peer {
    /// The raft member.
    pub member: u64,
    /// Its node.
    pub node: NodeId,
    /// Start of its process; the higher one wins.
    pub epoch: u64,
    /// `host:port` of its peer listener.
    pub address: String,
}

/// The known addresses. Raft fills the book and saves it.
pub struct AddressBook {
    counters: Arc<Counters>,
    peers: Mutex<BTreeMap<u64, Peer>>,
}

impl AddressBook {
    pub(crate) fn new(counters: Arc<Counters>) -> AddressBook {
        AddressBook { counters, peers: Mutex::default() }
    }

    /// Replaces the contents with saved entries.
    pub fn load(&self, saved: Vec<Peer>) {
        *self.peers.lock() = saved.into_iter().map(|peer| (peer.member, peer)).collect();
    }

    /// Merges entries, keeping the newer ones. Returns whether anything changed.
    pub fn learn(&self, entries: impl IntoIterator<Item = Peer>) -> bool {
        let mut changed = false;
        let mut peers = self.peers.lock();
        for peer in entries {
            if peers.get(&peer.member).is_none_or(|known| known.epoch < peer.epoch) {
                count(&self.counters.addresses_learned);
                tracing::debug!(member = peer.member, node = %peer.node, address = peer.address, "peer address");
                peers.insert(peer.member, peer);
                changed = true;
            }
        }
        changed
    }

    /// Removes the former members that have left, or whose node has a later, current member. Returns whether there
    /// were any.
    pub fn remove_former(&self, has_member: impl Fn(u64) -> bool, has_left: impl Fn(&Peer) -> bool) -> bool {
        let mut peers = self.peers.lock();
        let (current, former): (Vec<&Peer>, Vec<&Peer>) =
            peers.values().partition(|it| has_member(it.member));
        let is_replaced =
            |old: &Peer| current.iter().any(|new| new.node == old.node && new.epoch > old.epoch);
        let gone = former.into_iter().filter(|old| has_left(old) || is_replaced(old));
        let gone: BTreeSet<u64> = gone.map(|old| old.member).collect();
        peers.retain(|member, _| !gone.contains(member));
        !gone.is_empty()
    }

    /// All entries, ordered by member.
    pub fn all(&self) -> Vec<Peer> {
        self.peers.lock().values().cloned().collect()
    }

    /// The entry of a member.
    pub fn get(&self, member: u64) -> Option<Peer> {
        self.peers.lock().get(&member).cloned()
    }

    /// The member that serves a node's session, or else its newest. A later process may have been refused.
    pub fn serving(&self, node: NodeId, session: Option<Session>) -> Option<Peer> {
        let peers = self.peers.lock();
        let preceded = |peer: &Peer| session.is_some_and(|session| peer.epoch <= session.epoch.0);
        peers
            .values()
            .filter(|peer| peer.node == node)
            .max_by_key(|peer| (preceded(peer), peer.epoch))
            .cloned()
    }

    /// The newest member of a node.
    pub fn of_node(&self, node: NodeId) -> Option<Peer> {
        let peers = self.peers.lock();
        peers.values().filter(|peer| peer.node == node).max_by_key(|peer| peer.epoch).cloned()
    }
}
