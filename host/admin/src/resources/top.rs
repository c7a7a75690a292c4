//! Ranks streams and prefixes by their traffic.

use crate::body::Json;
use crate::extract::{LocalNode, Query};
use crate::openapi::BadRequest;
use headwater_node_admin_api::top::{
    Arrivals, DEFAULT_LIMIT, Top, TopNode, TopPrefix, TopQuery, TopStream, TrafficRates, TrafficSum,
};
use headwater_node_metadata::decision::{Rates, Traffic};
use headwater_node_metadata::{NodeId, StreamId, View, canonical_prefix};
use headwater_node_peer::{ClusterTraffic, PerNode, forwarded_appends, owner_of};
use headwater_node_stream::{ReadFlow, TRAFFIC_WINDOW};
use std::collections::{BTreeMap, BTreeSet};

/// Prefixes have at most this many segments below the one in the query.
const MAX_DEPTH: usize = 4;
/// Hides the fading trace of a client's first redirect.
const MIN_VIA_SHARE: f64 = 0.005;

/// List the busiest streams and prefixes
///
/// Waits up to 2 s for the nodes. Needs no quorum.
#[utoipa::path(
    get,
    path = "/admin/top",
    operation_id = "top",
    params(TopQuery),
    responses((status = 200, body = Top, description = "The traffic that the nodes report."), BadRequest),
)]
pub(crate) async fn get(LocalNode(state): LocalNode, Query(query): Query<TopQuery>) -> Json<Top> {
    let (traffic, reads) = tokio::join!(state.peers.traffic(), state.peers.read_flows());
    let view = state.metadata.view();
    let time = state.env.now_ms();
    Json(state.env.blocking(move || rank(&view, &traffic, reads, &query, time)).await)
}

/// What policies see as traffic, and the reads, which they do not see.
#[derive(Clone, Copy, Default)]
struct Load {
    rates: Rates,
    reads: f64,
    read_bytes: f64,
}

impl Load {
    fn plus(self, other: Load) -> Load {
        Load {
            rates: self.rates + other.rates,
            reads: self.reads + other.reads,
            read_bytes: self.read_bytes + other.read_bytes,
        }
    }

    /// Weighs reads like appends.
    fn cost(&self) -> f64 {
        self.rates.cost() + Rates { appends: self.reads, bytes: self.read_bytes, readers: 0.0 }.cost()
    }
}

impl From<Rates> for Load {
    fn from(rates: Rates) -> Load {
        Load { rates, ..Load::default() }
    }
}

impl From<ReadFlow> for Load {
    fn from(flow: ReadFlow) -> Load {
        Load { reads: flow.reads.into(), read_bytes: flow.bytes.into(), ..Load::default() }
    }
}

/// A stream with traffic.
struct Active<'a> {
    name: &'a str,
    owner: Option<NodeId>,
    traffic: &'a Traffic,
    /// By the node that responded to the clients.
    reads: &'a [(NodeId, ReadFlow)],
}

impl Active<'_> {
    fn load(&self) -> Load {
        self.reads.iter().fold(self.traffic.total.into(), |sum: Load, (_, flow)| sum.plus((*flow).into()))
    }
}

#[derive(Clone, Copy, Default)]
struct Sum {
    streams: u64,
    load: Load,
    forwarded: f64,
}

impl Sum {
    fn with(self, stream: &Active<'_>) -> Sum {
        Sum {
            streams: self.streams + 1,
            load: self.load.plus(stream.load()),
            forwarded: self.forwarded + forwarded_appends(stream.traffic, stream.owner),
        }
    }

    fn of(streams: &[Active<'_>]) -> Sum {
        streams.iter().fold(Sum::default(), Sum::with)
    }

    fn describe(self) -> TrafficSum {
        let appends = self.load.rates.appends;
        let forwarded = (appends > 0.0).then(|| round(self.forwarded / appends));
        TrafficSum { streams: self.streams, rates: describe(self.load), forwarded }
    }
}

/// A node of an earlier release reports no reads.
fn by_stream(reports: PerNode<Vec<(StreamId, ReadFlow)>>) -> BTreeMap<StreamId, Vec<(NodeId, ReadFlow)>> {
    let mut streams = BTreeMap::<_, Vec<_>>::new();
    for (node, flows) in reports {
        for (stream, flow) in flows.unwrap_or_default() {
            streams.entry(stream).or_default().push((node, flow));
        }
    }
    streams
}

fn rank(
    view: &View,
    traffic: &ClusterTraffic,
    reads: PerNode<Vec<(StreamId, ReadFlow)>>,
    query: &TopQuery,
    time: u64,
) -> Top {
    let prefix = query.prefix.as_deref().unwrap_or_default();
    let limit = query.limit.unwrap_or(DEFAULT_LIMIT);
    let prefix = canonical_prefix(prefix);

    let reads = by_stream(reads);
    let only_read = reads.keys().filter(|id| !traffic.streams.contains_key(id));
    let no_traffic = Traffic::default();
    let streams = traffic.streams.keys().chain(only_read).filter_map(|id| {
        let stream = view.stream(*id).filter(|stream| !stream.deleted && stream.name.starts_with(&prefix))?;
        Some(Active {
            name: &stream.name,
            owner: owner_of(view, stream),
            traffic: traffic.streams.get(id).unwrap_or(&no_traffic),
            reads: reads.get(id).map(Vec::as_slice).unwrap_or_default(),
        })
    });
    let mut streams: Vec<_> = streams.collect();
    streams.sort_unstable_by_key(|stream| stream.name);

    let mut by_owner = BTreeMap::<_, Sum>::new();
    for stream in &streams {
        let sum = by_owner.entry(stream.owner).or_default();
        *sum = sum.with(stream);
    }
    let nodes = view.registered_nodes().map(|node| TopNode {
        id: node.id.0,
        slots: node.slots,
        labels: (*node.labels).clone(),
        draining: node.draining,
        total: by_owner.get(&Some(node.id)).copied().unwrap_or_default().describe(),
    });
    let prefixes = busiest_prefixes(&streams, prefix.len().max(1), limit);
    let total = Sum::of(&streams).describe();
    streams.sort_by(|a, b| b.load().cost().total_cmp(&a.load().cost()));
    Top {
        time,
        window_seconds: TRAFFIC_WINDOW.as_secs(),
        total,
        nodes: nodes.collect(),
        prefixes,
        streams: streams.iter().take(limit).map(describe_stream).collect(),
        missing_nodes: traffic.missing.iter().map(|node| node.0).collect(),
    }
}

/// `streams` are ordered by name, and share their first `common` bytes.
fn busiest_prefixes(streams: &[Active<'_>], common: usize, limit: usize) -> Vec<TopPrefix> {
    let mut found = Vec::new();
    find_prefixes(streams, common, MAX_DEPTH, &mut found);
    let mut found: Vec<_> =
        found.into_iter().map(|(prefix, streams)| (prefix, streams, Sum::of(streams))).collect();
    found.sort_by(|a, b| b.2.load.cost().total_cmp(&a.2.load.cost()));
    let busiest = found.into_iter().take(limit).map(|(prefix, streams, sum)| {
        let owners: BTreeSet<_> = streams.iter().filter_map(|stream| Some(stream.owner?.0)).collect();
        TopPrefix { prefix: prefix.to_owned(), owners: owners.into_iter().collect(), total: sum.describe() }
    });
    busiest.collect()
}

fn find_prefixes<'s, 'a>(
    streams: &'s [Active<'a>],
    common: usize,
    depth: usize,
    found: &mut Vec<(&'a str, &'s [Active<'a>])>,
) {
    for group in streams.chunk_by(|a, b| next_prefix(a.name, common) == next_prefix(b.name, common)) {
        let Some(prefix) = next_prefix(group[0].name, common) else { continue };
        let longer = next_prefix(group[0].name, prefix.len()).filter(|_| depth > 1);
        if !longer.is_some_and(|longer| group[group.len() - 1].name.starts_with(longer)) {
            found.push((prefix, group));
        }
        if depth > 1 {
            find_prefixes(group, prefix.len(), depth - 1, found);
        }
    }
}

/// The name up to and including its first slash after `start`.
fn next_prefix(name: &str, start: usize) -> Option<&str> {
    Some(&name[..=start + name.get(start..)?.find('/')?])
}

fn describe_stream(stream: &Active<'_>) -> TopStream {
    let TrafficSum { rates, forwarded, .. } = Sum::default().with(stream).describe();

    // Not a share of the reads too, which could hide the writers.
    let least = stream.traffic.total.cost() * MIN_VIA_SHARE;
    let notable =
        stream.traffic.via.iter().filter(|(_, rates)| rates.cost() >= least || rates.readers >= 0.5);
    let mut via = BTreeMap::from_iter(notable.map(|(node, rates)| (*node, Load::from(*rates))));
    for (node, flow) in stream.reads {
        let load = via.entry(*node).or_default();
        *load = load.plus((*flow).into());
    }
    let via = via.into_iter().map(|(node, load)| Arrivals { node: node.0, rates: describe(load) });

    let name = stream.name.to_owned();
    let owner = stream.owner.map(|owner| owner.0);
    TopStream { name, owner, rates, forwarded, via: via.collect() }
}

fn describe(Load { rates, reads, read_bytes }: Load) -> TrafficRates {
    TrafficRates {
        appends: round(rates.appends),
        bytes: round(rates.bytes),
        readers: round(rates.readers),
        reads: round(reads),
        read_bytes: round(read_bytes),
    }
}

fn round(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_are_ranked_without_repeating_the_same_streams() {
        let rates = [
            ("/a/b/c/d/e/f", 1.0),
            ("/plain", 50.0),
            ("/t/acme/logs/1", 3.0),
            ("/t/acme/logs/2", 4.0),
            ("/t/acme2/x", 5.0),
            ("/t/y", 1.0),
        ];
        let traffic = rates.map(|(name, appends)| {
            (name, Traffic { total: Rates { appends, ..Rates::default() }, via: Vec::new() })
        });
        let streams = traffic.iter().map(|(name, traffic)| Active { name, owner: None, traffic, reads: &[] });
        let streams = Vec::from_iter(streams);
        let ranked = |streams, common, limit| {
            let prefixes = busiest_prefixes(streams, common, limit).into_iter();
            Vec::from_iter(prefixes.map(|it| format!("{} {}", it.prefix, it.total.rates.appends)))
        };
        assert_eq!(ranked(&streams[..], 1, 9), ["/t/ 13", "/t/acme/logs/ 7", "/t/acme2/ 5", "/a/b/c/d/ 1"]);
        assert_eq!(ranked(&streams[2..], "/t/".len(), 1), ["/t/acme/logs/ 7"]);
    }
}
