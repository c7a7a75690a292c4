//! Combines the flows of all nodes into the traffic of each stream. Pure. See `docs/design/placement.md`.

use crate::PerNode;
use headwater_node_metadata::decision::{Rates, Traffic};
use headwater_node_metadata::{Effective, NodeId, Stream, StreamId, View};
use headwater_node_stream::{Flow, FlowKey};
use std::collections::{BTreeMap, BTreeSet};

/// The rate of a single append after 30 s. Nodes remember less, so they agree on everything above it.
const MIN_APPENDS: f64 = 0.005;
/// Nodes count a request at slightly different moments, so a smaller remainder is not traffic.
const NOISE: f64 = 0.02;

/// The traffic of the cluster's streams.
#[derive(Clone, Debug, Default)]
pub struct ClusterTraffic {
    /// The streams that have any.
    pub streams: BTreeMap<StreamId, Traffic>,
    /// For each node with a session, the total of the streams that it owns now.
    pub nodes: BTreeMap<NodeId, Rates>,
    /// The nodes that did not report. What they sent to an owner seems to have arrived there directly.
    pub missing: Vec<NodeId>,
}

/// The node that a stream's requests go to: its owner, or the target of its transfer.
pub fn owner_of(view: &View, stream: &Stream) -> Option<NodeId> {
    match view.effective(stream) {
        Effective::Placed(node) => Some(node),
        Effective::Opened(session) => Some(session.node),
        Effective::Transferring(transfer) => Some(transfer.target),
        Effective::Unregistered | Effective::Unplaced | Effective::Released(_) => None,
    }
}

/// The appends per second that clients send to nodes other than `owner`.
pub fn forwarded_appends(traffic: &Traffic, owner: Option<NodeId>) -> f64 {
    let others = traffic.via.iter().filter(|(node, _)| Some(*node) != owner);
    // An empty `sum` is negative zero.
    others.fold(0.0, |sum, (_, rates)| sum + rates.appends)
}

/// One flow of one node's report.
#[derive(Clone, Copy)]
struct Row {
    stream: StreamId,
    /// The node that served the requests.
    server: NodeId,
    /// The node that sent them there. `None` in the server's own count, which includes them.
    sender: Option<NodeId>,
    flow: Flow,
}

impl ClusterTraffic {
    pub(crate) fn combine(view: &View, reports: PerNode<Vec<(FlowKey, Flow)>>) -> ClusterTraffic {
        let mut rows = Vec::new();
        let mut reporters = BTreeSet::new();
        for (node, flows) in reports {
            let Ok(flows) = flows else { continue };
            reporters.insert(node);
            rows.extend(flows.into_iter().map(|((stream, to), flow)| Row {
                stream,
                server: to.unwrap_or(node),
                sender: to.map(|_| node),
                flow,
            }));
        }
        rows.sort_by_key(|row| (row.stream, row.server));
        let mut nodes: BTreeMap<_, _> =
            view.sessions().map(|live| (live.session.node, Rates::default())).collect();
        let missing = nodes.keys().copied().filter(|node| !reporters.contains(node)).collect();
        let streams = rows.chunk_by(|a, b| a.stream == b.stream).filter_map(|rows| {
            let stream = view.stream(rows[0].stream).filter(|stream| !stream.deleted)?;
            let traffic = attribute(rows, &reporters)?;
            if let Some(total) = owner_of(view, stream).and_then(|owner| nodes.get_mut(&owner)) {
                *total += traffic.total;
            }
            Some((stream.id, traffic))
        });
        let streams = streams.collect();
        ClusterTraffic { streams, nodes, missing }
    }
}

/// Divides what each node served among the nodes that clients sent it to. `rows` are ordered by server.
fn attribute(rows: &[Row], reporters: &BTreeSet<NodeId>) -> Option<Traffic> {
    let mut traffic = Traffic::default();
    for rows in rows.chunk_by(|a, b| a.server == b.server) {
        let sum = |is_sent: bool, field: fn(&Flow) -> f32| {
            let rows = rows.iter().filter(|row| row.sender.is_some() == is_sent);
            rows.fold(0.0, |sum, row| sum + f64::from(field(&row.flow)))
        };

        let server = rows[0].server;
        // Only the senders know what a failed node served.
        let is_lost = !reporters.contains(&server);
        let served = Rates {
            appends: sum(is_lost, |flow| flow.appends),
            bytes: sum(is_lost, |flow| flow.bytes),
            readers: sum(false, |flow| flow.readers as f32),
        };

        let appends = sum(true, |flow| flow.appends);
        let bytes = sum(true, |flow| flow.bytes);
        let reads = sum(true, |flow| flow.reads);
        let append_share = share(appends, served.appends);
        // A redirected body may have no announced length.
        let byte_share =
            if append_share < 1.0 && bytes > 0.0 { share(bytes, served.bytes) } else { append_share };
        let read_share = share(reads, sum(false, |flow| flow.reads));

        for row in rows {
            let Some(sender) = row.sender else { continue };
            let of_appends = ratio(row.flow.appends.into(), appends);
            let of_bytes = if bytes > 0.0 { ratio(row.flow.bytes.into(), bytes) } else { of_appends };
            let rates = Rates {
                appends: served.appends * append_share * of_appends,
                bytes: served.bytes * byte_share * of_bytes,
                readers: served.readers * read_share * ratio(row.flow.reads.into(), reads),
            };
            add(&mut traffic, sender, rates);
        }

        let direct = Rates {
            appends: served.appends * (1.0 - append_share),
            bytes: served.bytes * (1.0 - byte_share),
            readers: served.readers * (1.0 - read_share),
        };
        add(&mut traffic, server, direct);
    }

    (traffic.total.appends >= MIN_APPENDS || traffic.total.readers > 0.0).then_some(traffic)
}

/// At most 1, because a redirect may not be followed or its append refused.
fn share(sent: f64, served: f64) -> f64 {
    if sent > 0.0 && sent >= served * (1.0 - NOISE) { 1.0 } else { ratio(sent, served) }
}

fn ratio(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { part / whole } else { 0.0 }
}

fn add(traffic: &mut Traffic, node: NodeId, rates: Rates) {
    if rates == Rates::default() {
        return;
    }
    traffic.total += rates;
    match traffic.via.binary_search_by_key(&node, |(node, _)| *node) {
        Ok(at) => traffic.via[at].1 += rates,
        Err(at) => traffic.via.insert(at, (node, rates)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn appends(appends: f32, bytes: f32) -> Flow {
        Flow { appends, bytes, ..Flow::default() }
    }

    /// Rows are a server, a sender or 0, and a flow. Node 9 does not report.
    fn via(rows: &[(u64, u64, Flow)]) -> Vec<(u64, [f64; 3])> {
        let row = |&(server, sender, flow): &(u64, u64, Flow)| Row {
            stream: StreamId(1),
            server: NodeId(server),
            sender: (sender > 0).then_some(NodeId(sender)),
            flow,
        };
        let traffic = attribute(&Vec::from_iter(rows.iter().map(row)), &[1, 2, 3].map(NodeId).into());
        let via = traffic.unwrap_or_default().via.into_iter();
        via.map(|(node, it)| (node.0, [it.appends, it.bytes, it.readers].map(f64::round))).collect()
    }

    #[test]
    fn the_owner_gets_what_no_other_node_sent() {
        let rows = [(1, 0, appends(10.0, 1000.0)), (1, 2, appends(4.0, 900.0)), (1, 3, appends(1.0, 10.0))];
        assert_eq!(via(&rows), [(1, [5.0, 90.0, 0.0]), (2, [4.0, 900.0, 0.0]), (3, [1.0, 10.0, 0.0])]);
    }

    #[test]
    fn a_transfer_to_the_writers_node_changes_nothing() {
        let rows = [(1, 0, appends(6.0, 60.0)), (1, 2, appends(5.95, 0.0)), (2, 0, appends(4.0, 40.0))];
        assert_eq!(via(&rows), [(2, [10.0, 100.0, 0.0])]);
    }

    #[test]
    fn redirects_that_were_not_followed_are_not_traffic() {
        assert_eq!(via(&[(1, 2, appends(50.0, 500.0))]), []);
        assert_eq!(via(&[(1, 0, appends(2.0, 20.0)), (1, 2, appends(50.0, 500.0))]), [(2, [2.0, 20.0, 0.0])]);
    }

    #[test]
    fn senders_stand_in_for_a_failed_owner() {
        assert_eq!(via(&[(1, 0, appends(1.0, 10.0)), (9, 1, appends(5.0, 50.0))]), [(1, [6.0, 60.0, 0.0])]);
    }

    #[test]
    fn redirected_readers_are_divided_by_their_requests() {
        let reads = |reads, readers| Flow { reads, readers, ..Flow::default() };
        let rows = [(1, 0, reads(4.0, 8)), (1, 2, reads(3.0, 0)), (3, 0, reads(0.1, 5))];
        assert_eq!(via(&rows), [(1, [0.0, 0.0, 2.0]), (2, [0.0, 0.0, 6.0]), (3, [0.0, 0.0, 5.0])]);
    }
}
