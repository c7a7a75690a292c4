//! Runs a policy over simulated time, with the state machine and the rebalancer that a cluster runs. Pure.
//!
//! Transfers, drains and failovers take no time, and rates are exact.

mod cluster;
#[cfg(test)]
mod tests;
mod workload;

pub use workload::Workload;

use crate::simulate::{Event, Grouping, Named, SimulateError, Split};
use cluster::Cluster;
use headwater_node_admin_api::preview::Figures;
use headwater_node_control::figures;
use headwater_node_control::planner::{self, Rebalancer};
use headwater_node_metadata::decision::{Rates, Traffic};
use headwater_node_metadata::{AutoRebalance, Load, NodeId, Rejection, StreamId};
use headwater_node_peer::ClusterTraffic;
use headwater_node_policy::Trial;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A change to the simulated cluster.
#[derive(Clone, Debug)]
pub enum Change {
    /// Unlike in a placement simulation, a drain moves the node's streams.
    Event(Event),
    /// The named node accepts streams again.
    Undrain(String),
}

/// What happens in a simulation.
#[derive(Clone, Debug)]
pub struct Script {
    /// The nodes, streams and traffic.
    pub workload: Workload,
    /// Each change with its second.
    pub changes: Vec<(u64, Change)>,
    /// The simulated time.
    pub seconds: u64,
    /// The settings of automatic rebalancing.
    pub rebalance: AutoRebalance,
}

/// The result of a simulation.
#[derive(Clone, Debug)]
pub struct Timeline {
    /// The cluster at each second, starting with 0.
    pub samples: Vec<Sample>,
    /// The nodes at the end, in id order.
    pub nodes: Vec<NodeSample>,
    /// The groups at the end.
    pub groups: Split,
}

/// The cluster at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// Its moves are counted from the start.
    pub figures: Figures,
    /// Groups that are on several nodes.
    pub split: u64,
    /// Streams without an owner.
    pub unplaced: u64,
}

/// A node at one moment.
#[derive(Clone, Debug)]
pub struct NodeSample {
    /// Its name, settings and number of streams.
    pub named: Named,
    /// The traffic of its streams.
    pub load: Rates,
}

/// Why a simulation failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A node is unknown or listed twice.
    #[error(transparent)]
    Setup(#[from] SimulateError),
    /// The workload has no nodes.
    #[error("at least one node is required")]
    NoNodes,
    /// A stream's name, and what is wrong with it.
    #[error("cannot create stream {0:?}: {1}")]
    Stream(Arc<str>, String),
    /// A recorded stream has an impossible rate.
    #[error("stream {0:?} has a negative or excessive rate")]
    Rate(String),
    /// The state machine rejected a command.
    #[error(transparent)]
    Rejected(#[from] Rejection),
}

/// Runs `script` under `policy`, which was loaded from `component`.
pub fn run(policy: &Trial, component: &[u8], script: &Script) -> Result<Timeline, Error> {
    let mut world = World::new(policy, component, script)?;
    let mut rebalancer = Rebalancer::default();
    let mut samples = vec![world.observe(0)?];
    for second in 0..script.seconds {
        world.cluster.now = Duration::from_secs(second);
        let index = world.cluster.state.index();
        for (_, change) in script.changes.iter().filter(|(at, _)| *at == second) {
            world.change(change)?;
            world.settle()?;
        }
        let Cluster { state, placement, now, .. } = &world.cluster;
        for step in rebalancer.tick(*now, &state.view(), placement, &world.traffic) {
            world.cluster.transfer(step)?;
        }
        let is_same =
            world.cluster.state.index() == index && !script.workload.phases.contains_key(&(second + 1));
        let sample = samples.last().filter(|_| is_same).cloned();
        samples.push(sample.map_or_else(|| world.observe(second + 1), Ok)?);
    }
    Ok(Timeline { samples, nodes: world.nodes(), groups: world.split() })
}

struct World<'a> {
    cluster: Cluster<'a>,
    workload: &'a Workload,
    /// The names of the nodes that have a session.
    names: BTreeMap<NodeId, String>,
    /// In the order of the workload's streams.
    ids: Vec<StreamId>,
    grouping: Grouping,
    traffic: ClusterTraffic,
}

impl<'a> World<'a> {
    fn new(policy: &'a Trial, component: &[u8], script: &'a Script) -> Result<World<'a>, Error> {
        let workload = &script.workload;
        let mut world = World {
            cluster: Cluster::new(policy),
            workload,
            names: BTreeMap::new(),
            ids: Vec::new(),
            grouping: Grouping::new(policy, workload.streams.iter().map(|stream| stream.name.clone())),
            traffic: ClusterTraffic::default(),
        };
        if workload.nodes.is_empty() {
            return Err(Error::NoNodes);
        }
        workload.nodes.iter().try_for_each(|named| world.join(named))?;
        world.cluster.upgrade()?;
        for stream in &workload.streams {
            world.ids.push(world.cluster.create(&stream.name, stream.owner)?);
        }
        world.cluster.activate(component, script.rebalance)?;
        world.settle()?;
        Ok(world)
    }

    fn join(&mut self, Named { name, node }: &Named) -> Result<(), Error> {
        if self.find(name).is_ok() || self.names.insert(NodeId(node.id), name.clone()).is_some() {
            return Err(SimulateError::Twice(name.clone()).into());
        }
        self.cluster.join(node)
    }

    fn find(&self, name: &str) -> Result<NodeId, SimulateError> {
        let found = self.names.iter().find(|(_, known)| *known == name);
        found.map(|(id, _)| *id).ok_or_else(|| SimulateError::NoNode(name.to_owned()))
    }

    fn change(&mut self, change: &Change) -> Result<(), Error> {
        let (name, slots, draining) = match change {
            Change::Event(Event::Join(named)) => return self.join(named),
            Change::Event(Event::Leave(name)) => {
                let node = self.find(name)?;
                self.names.remove(&node);
                return self.cluster.leave(node);
            }
            Change::Event(Event::Slots(name, slots)) => (name, Some(*slots), None),
            Change::Event(Event::Drain(name)) => (name, None, Some(true)),
            Change::Undrain(name) => (name, None, Some(false)),
        };
        let node = self.find(name)?;
        self.cluster.set_node(node, slots, draining)
    }

    /// Places the streams that have no owner, and empties draining nodes as far as the policy permits.
    fn settle(&mut self) -> Result<(), Error> {
        for (id, stream) in self.ids.iter().zip(&self.workload.streams) {
            self.cluster.place(*id, self.entry(*id, stream.proposer))?;
        }
        for &node in self.names.keys() {
            let view = self.cluster.state.view();
            if view.gives_away(node) {
                let placement = &self.cluster.placement;
                let streams = planner::open_streams(&view, node);
                let plan = planner::drain(
                    &view,
                    node,
                    placement,
                    &self.traffic,
                    streams.map(|it| it.id),
                    usize::MAX,
                );
                plan.steps.into_iter().try_for_each(|step| self.cluster.transfer(step))?;
            }
        }
        Ok(())
    }

    /// Where a stream's clients of `node` connect. Those of a node that has left spread over the others.
    fn entry(&self, stream: StreamId, node: NodeId) -> NodeId {
        if self.names.contains_key(&node) {
            return node;
        }
        let index = stream.0.checked_rem(self.names.len() as u64);
        index.and_then(|index| self.names.keys().nth(index as usize)).copied().unwrap_or(node)
    }

    fn owner(&self, stream: StreamId) -> Option<NodeId> {
        self.cluster.state.stream(stream)?.destination()
    }

    /// Updates the traffic and the nodes' load reports, and measures the cluster.
    fn observe(&mut self, second: u64) -> Result<Sample, Error> {
        let mut traffic = ClusterTraffic::default();
        traffic.nodes.extend(self.names.keys().map(|node| (*node, Rates::default())));
        let phase = self.workload.phases.range(..=second).next_back();
        for (index, recorded) in phase.into_iter().flat_map(|(_, streams)| streams) {
            let id = self.ids[*index];
            let Some(owner) = self.owner(id) else { continue };
            *traffic.nodes.entry(owner).or_default() += recorded.total;
            for &(node, total) in &recorded.via {
                *traffic.streams.entry(id).or_default() +=
                    &Traffic { total, via: vec![(self.entry(id, node), total)] };
            }
        }
        for (&node, rates) in &traffic.nodes {
            let open = self.cluster.state.assigned(node).total();
            let appends = rates.appends.round() as u64;
            let bytes = rates.bytes.round() as u64;
            self.cluster.report(node, Load { appends, bytes, open, memory: 0 })?;
        }
        self.traffic = traffic;
        let owners = self.ids.iter().filter_map(|id| Some((*id, self.owner(*id)?)));
        let unplaced = (self.ids.len() - owners.clone().count()) as u64;
        let figures = figures::measure(&self.cluster.state.view(), &self.traffic, owners, self.cluster.moves);
        Ok(Sample { figures, split: self.split().split, unplaced })
    }

    fn split(&self) -> Split {
        self.grouping.split(self.ids.iter().map(|id| self.owner(*id).map(|node| node.0)))
    }

    fn nodes(&self) -> Vec<NodeSample> {
        let state = &self.cluster.state;
        let sample = |(id, name): (&NodeId, &String)| {
            let node = state.node(*id)?;
            let node = headwater_node_policy::Node {
                assigned: state.assigned(*id).total(),
                draining: node.draining,
                ..headwater_node_policy::Node::new(id.0, node.slots)
            };
            let load = self.traffic.nodes.get(id).copied().unwrap_or_default();
            Some(NodeSample { named: Named { name: name.clone(), node }, load })
        };
        self.names.iter().filter_map(sample).collect()
    }
}
