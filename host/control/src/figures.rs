//! Measures a placement, for previews and simulations. Pure.

use headwater_node_admin_api::preview::Figures;
use headwater_node_metadata::{NodeId, StreamId, View};
use headwater_node_peer::{ClusterTraffic, forwarded_appends};
use std::collections::BTreeMap;

/// The figures of a cluster whose streams have these owners. Other streams do not count.
pub fn measure(
    view: &View,
    traffic: &ClusterTraffic,
    owners: impl Iterator<Item = (StreamId, NodeId)>,
    moves: u64,
) -> Figures {
    let mut streams = BTreeMap::<NodeId, f64>::new();
    let mut costs = BTreeMap::<NodeId, f64>::new();
    let mut appends = 0.0;
    let mut forwarded = 0.0;
    for (stream, owner) in owners {
        *streams.entry(owner).or_default() += 1.0;
        if let Some(traffic) = traffic.streams.get(&stream) {
            *costs.entry(owner).or_default() += traffic.total.cost();
            appends += traffic.total.appends;
            forwarded += forwarded_appends(traffic, Some(owner));
        }
    }
    let forwarded = (appends > 0.0).then(|| (forwarded / appends).min(1.0));
    Figures {
        imbalance: imbalance(view, if forwarded.is_some() { &costs } else { &streams }),
        forwarded,
        moves,
    }
}

/// How far the highest load per slot is above the mean of the nodes that accept streams.
fn imbalance(view: &View, loads: &BTreeMap<NodeId, f64>) -> f64 {
    let mut total = 0.0;
    let mut slots = 0.0;
    let mut highest = 0.0_f64;
    for node in view.registered_nodes().filter(|node| node.takes_streams()) {
        let load = loads.get(&node.id).copied().unwrap_or(0.0);
        total += load;
        slots += f64::from(node.slots);
        highest = highest.max(load / f64::from(node.slots));
    }
    if total > 0.0 { (highest * slots / total - 1.0).max(0.0) } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::decision::{Rates, Traffic};
    use headwater_node_metadata::testing::{drain, session, slots, three};

    #[test]
    fn imbalance_is_by_load_per_slot_or_else_by_streams() {
        let mut cluster = three();
        cluster.propose(session(1, 10), slots(2, 3));
        cluster.propose(session(1, 10), drain(3));
        let owners = || (1..=3).map(|n| (StreamId(n), NodeId(n)));
        let through = |node, appends| {
            let total = Rates { appends, ..Rates::default() };
            Traffic { total, via: vec![(NodeId(node), total)] }
        };
        let streams =
            (1..).map(StreamId).zip([through(1, 30.0), through(1, 10.0), through(3, 40.0)]).collect();
        let view = cluster.state.view();
        let traffic = ClusterTraffic { streams, ..ClusterTraffic::default() };
        assert_eq!(
            measure(&view, &traffic, owners(), 7),
            Figures { imbalance: 2.0, forwarded: Some(0.125), moves: 7 }
        );
        assert_eq!(
            measure(&view, &ClusterTraffic::default(), owners(), 0),
            Figures { imbalance: 1.0, forwarded: None, moves: 0 }
        );
    }
}
