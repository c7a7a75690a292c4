//! Named client addresses, which a routing policy can redirect to.

use crate::digest::{EntryHash, Sums, hash};
use crate::model::NodeId;
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of named addresses per node.
pub const MAX_ADDRESSES: usize = 8;
/// Maximum length of an address name.
pub const MAX_ADDRESS_NAME: usize = 32;
/// Maximum length of an address.
pub const MAX_ADDRESS: usize = 512;

/// Base URLs by name. They end with the session that advertised them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Addresses(pub(crate) BTreeMap<String, String>);

impl EntryHash<NodeId> for Addresses {
    fn hash_entry(&self, node: &NodeId) -> Sums {
        Sums::fencing(hash("addresses", &(node, &self.0)))
    }
}

impl State {
    /// The named addresses of a node's live session, if it has advertised any.
    pub fn addresses(&self, node: NodeId) -> Option<&BTreeMap<String, String>> {
        self.addresses.get(&node).map(|addresses| &addresses.0)
    }
}
