//! Finds the separate WAL stores that the cluster still needs. Pure.

use headwater_node_metadata::{NodeId, View, WalStore};
use std::collections::BTreeMap;

/// A WAL store and the sessions that depend on it.
pub(crate) struct NeededWalStore<'a> {
    pub location: &'a WalStore,
    /// The nodes that write to it.
    pub nodes: Vec<NodeId>,
    /// Ended sessions whose WAL is not recovered yet.
    pub recoveries: u64,
    /// Recovered sessions whose WAL is retained because records were lost.
    pub retained: u64,
}

/// In the order of their ids.
pub(crate) fn needed(view: &View) -> Vec<NeededWalStore<'_>> {
    let mut stores = BTreeMap::new();
    for (session, location) in view.wal_stores() {
        let unused = || NeededWalStore { location, nodes: Vec::new(), recoveries: 0, retained: 0 };
        match view.retired(session) {
            None => stores.entry(location.id).or_insert_with(unused).nodes.push(session.node),
            Some(it) if !it.recovered => stores.entry(location.id).or_insert_with(unused).recoveries += 1,
            Some(it) if view.keeps_log(it) => stores.entry(location.id).or_insert_with(unused).retained += 1,
            Some(_) => {}
        }
    }
    stores.into_values().collect()
}
