//! The nodes, streams and traffic of a simulation, generated or recorded.

use super::Error;
use crate::simulate::{Named, Setup};
use headwater_node_admin_api::top::{Top, TrafficRates};
use headwater_node_metadata::NodeId;
use headwater_node_metadata::decision::{Rates, Traffic};
use headwater_node_policy::Node;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The size of a generated append.
const APPEND_BYTES: f64 = 1024.0;
/// Far above what a cluster serves, and low enough that sums stay finite.
const MAX_RATE: f64 = 1e15;

/// What a simulated cluster has to serve.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The initial nodes.
    pub nodes: Vec<Named>,
    pub(super) streams: Vec<Stream>,
    /// The traffic from each second on, by the index of the stream.
    pub(super) phases: BTreeMap<u64, Vec<(usize, Traffic)>>,
}

#[derive(Clone, Debug)]
pub(super) struct Stream {
    pub name: Arc<str>,
    /// The node that requests its placements.
    pub proposer: NodeId,
    /// Its owner before the policy is activated.
    pub owner: Option<NodeId>,
}

impl Workload {
    /// Divides `appends` per second among the streams of `setup`, each with its writers on one node. The rate of the
    /// nth stream is proportional to n to the power of `-skew`.
    pub fn zipf(setup: &Setup, appends: f64, skew: f64) -> Result<Workload, Error> {
        let streams = setup.new_streams()?;
        let streams: Vec<_> =
            streams.map(|it| Stream { name: it.name, proposer: NodeId(it.proposer), owner: None }).collect();
        let weight = |index: usize| ((index + 1) as f64).powf(-skew);
        let sum: f64 = (0..streams.len()).map(weight).sum();
        let traffic = streams.iter().enumerate().map(|(index, stream)| {
            let appends = appends * weight(index) / sum;
            let total = Rates { appends, bytes: appends * APPEND_BYTES, readers: 0.0 };
            (index, Traffic { total, via: vec![(stream.proposer, total)] })
        });
        let phases = BTreeMap::from([(0, Vec::from_iter(traffic))]);
        Ok(Workload { nodes: setup.nodes.clone(), streams, phases })
    }

    /// Replays samples of a cluster's traffic. Each holds until the next. Nodes and owners are as first seen.
    pub fn recorded(mut samples: Vec<Top>) -> Result<Workload, Error> {
        samples.sort_by_key(|sample| sample.time);
        let start = samples.first().map_or(0, |sample| sample.time);
        let mut nodes = BTreeMap::new();
        let mut streams = Vec::new();
        let mut phases = BTreeMap::new();
        let mut indexes: BTreeMap<&str, usize> = BTreeMap::new();

        for sample in &samples {
            for it in &sample.nodes {
                let node =
                    Node { labels: it.labels.clone(), draining: it.draining, ..Node::new(it.id, it.slots) };
                nodes.entry(it.id).or_insert(Named { name: it.id.to_string(), node });
            }

            let mut phase = Vec::new();
            for stream in &sample.streams {
                let mut traffic = Traffic::default();
                for arrivals in &stream.via {
                    let total = rates(arrivals.rates).ok_or_else(|| Error::Rate(stream.name.clone()))?;
                    traffic += &Traffic { total, via: vec![(NodeId(arrivals.node), total)] };
                }
                let index = *indexes.entry(&stream.name).or_insert_with(|| {
                    let busiest = traffic.via.iter().max_by(|a, b| a.1.cost().total_cmp(&b.1.cost()));
                    let proposer = busiest.map_or(NodeId(0), |(node, _)| *node);
                    streams.push(Stream {
                        name: stream.name.as_str().into(),
                        proposer,
                        owner: stream.owner.map(NodeId),
                    });
                    streams.len() - 1
                });
                phase.push((index, traffic));
            }
            phases.insert((sample.time - start).div_ceil(1000), phase);
        }

        Ok(Workload { nodes: nodes.into_values().collect(), streams, phases })
    }

    /// The number of streams.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// The second at which the traffic changes for the last time.
    pub fn last_change(&self) -> u64 {
        self.phases.keys().next_back().copied().unwrap_or(0)
    }
}

fn rates(TrafficRates { appends, bytes, readers, .. }: TrafficRates) -> Option<Rates> {
    let is_valid = [appends, bytes, readers].iter().all(|rate| (0.0..=MAX_RATE).contains(rate));
    is_valid.then_some(Rates { appends, bytes, readers })
}
