//! Ranks streams and prefixes by their traffic.

use crate::body::Json;
use crate::extract::{LocalNode, Query};
use crate::openapi::BadRequest;
use headwater_node_admin_api::top::{
    Arrivals, DEFAULT_LIMIT, Top, TopNode, TopPrefix, TopQuery, TopStream, TrafficRates, TrafficSum,
};
use headwater_node_metadata::decision::{Rates, Traffic};
use headwater_node_metadata::{NodeId, View, canonical_prefix};
use headwater_node_peer::{ClusterTraffic, forwarded_appends, owner_of};
use headwater_node_stream::TRAFFIC_WINDOW;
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
    let traffic = state.peers.traffic().await;
    let view = state.metadata.view();
    let time = state.env.now_ms();
    Json(state.env.blocking(move || rank(&view, &traffic, &query, time)).await)
}

/// A stream with traffic.
struct Active<'a> {
    name: &'a str,
    owner: Option<NodeId>,
    traffic: &'a Traffic,
}

#[derive(Clone, Copy, Default)]
struct Sum {
    streams: u64,
    rates: Rates,
    forwarded: f64,
}

impl Sum {
    fn with(self, stream: &Active<'_>) -> Sum {
        Sum {
            streams: self.streams + 1,
            rates: self.rates + stream.traffic.total,
            forwarded: self.forwarded + forwarded_appends(stream.traffic, stream.owner),
        }
    }

    fn of(streams: &[Active<'_>]) -> Sum {
        streams.iter().fold(Sum::default(), Sum::with)
    }

    fn describe(self) -> TrafficSum {
        let forwarded = (self.rates.appends > 0.0).then(|| round(self.forwarded / self.rates.appends));
        TrafficSum { streams: self.streams, rates: describe(self.rates), forwarded }
    }
}

fn rank(view: &View, traffic: &ClusterTraffic, query: &TopQuery, time: u64) -> Top {
    let prefix = query.prefix.as_deref().unwrap_or_default();
    let limit = query.limit.unwrap_or(DEFAULT_LIMIT);
    let prefix = canonical_prefix(prefix);
    let streams = traffic.streams.iter().filter_map(|(id, traffic)| {
        let stream = view.stream(*id).filter(|stream| stream.name.starts_with(&prefix))?;
        Some(Active { name: &stream.name, owner: owner_of(view, stream), traffic })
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
    streams.sort_by(|a, b| b.traffic.total.cost().total_cmp(&a.traffic.total.cost()));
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
    found.sort_by(|a, b| b.2.rates.cost().total_cmp(&a.2.rates.cost()));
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
    let least = stream.traffic.total.cost() * MIN_VIA_SHARE;
    let is_notable = |rates: &Rates| rates.cost() >= least || rates.readers >= 0.5;
    let via = stream
        .traffic
        .via
        .iter()
        .filter(|(_, rates)| is_notable(rates))
        .map(|(node, rates)| Arrivals { node: node.0, rates: describe(*rates) });
    let name = stream.name.to_owned();
    let owner = stream.owner.map(|owner| owner.0);
    TopStream { name, owner, rates, forwarded, via: via.collect() }
}

fn describe(rates: Rates) -> TrafficRates {
    TrafficRates { appends: round(rates.appends), bytes: round(rates.bytes), readers: round(rates.readers) }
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
        let streams =
            Vec::from_iter(traffic.iter().map(|(name, traffic)| Active { name, owner: None, traffic }));
        let ranked = |streams, common, limit| {
            let prefixes = busiest_prefixes(streams, common, limit).into_iter();
            Vec::from_iter(prefixes.map(|it| format!("{} {}", it.prefix, it.total.rates.appends)))
        };
        assert_eq!(ranked(&streams[..], 1, 9), ["/t/ 13", "/t/acme/logs/ 7", "/t/acme2/ 5", "/a/b/c/d/ 1"]);
        assert_eq!(ranked(&streams[2..], "/t/".len(), 1), ["/t/acme/logs/ 7"]);
    }
}
