//! Placement simulation: places streams on described nodes, then applies joins, departures, drains and slot
//! changes. Reports the distribution, what moved, and what placing every stream again would move.
//!
//! Results are deterministic. `parse.rs` reads the command-line syntax, `replay.rs` replays recorded
//! placements, and `spread.rs` and `split.rs` measure a distribution.

mod parse;
mod replay;
#[cfg(test)]
mod shipped_test;
mod split;
mod spread;

pub use parse::{parse_event, parse_nodes};
pub use replay::{recorded, replay};
pub use split::{Grouping, Split};
pub use spread::{Share, Spread};

use headwater_node_metadata::decision::{self, Trigger};
use headwater_node_metadata::{NodeId, StreamId, StreamLabels, Subject};
use headwater_node_policy::{Cause, Description, Groups, Node, ResourceError, Situation, Trial};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The default name template of simulated streams.
pub const NAMES: &str = "/tenant-{tenant}/stream-{n}";

/// A node with a display name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// Its name, which defaults to its id.
    pub name: String,
    /// The node.
    pub node: Node,
}

/// A change to the simulated cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A node joins.
    Join(Named),
    /// A node leaves, and its streams are placed again.
    Leave(String),
    /// A node stops accepting streams but keeps those it has.
    Drain(String),
    /// A node's slots change. This alone moves no streams.
    Slots(String, u32),
}

/// The parameters of a simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setup {
    /// The initial nodes.
    pub nodes: Vec<Named>,
    /// The number of streams to place.
    pub streams: u64,
    /// The path template, in which `{n}` is the stream's number, starting at 1, and `{tenant}` is its
    /// tenant's number. Defaults to [`NAMES`].
    pub names: Option<String>,
    /// The number of tenants, assigned pseudo-randomly. There is one tenant if the template has no
    /// `{tenant}`.
    pub tenants: u64,
    /// The name of the node that receives all requests. If absent, proposers are chosen pseudo-randomly.
    pub proposer: Option<String>,
    /// The events to apply after the initial placement, in order.
    pub events: Vec<Event>,
    /// Whether every stream is placed again after each event.
    pub rebalance: bool,
}

/// The cluster after one step.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Step {
    /// A description of the step.
    pub what: String,
    /// How the streams are spread.
    pub spread: Spread,
    /// Streams that moved from one owner to another in this step.
    pub moved: u64,
    /// Streams that would get another node if each were placed again after this step. A cluster's rebalance plans
    /// the fewest transfers, so it may move fewer. `None` for a replay.
    pub would_move: Option<u64>,
    /// Placements that the native rule decided, by cause.
    pub fallbacks: BTreeMap<&'static str, u64>,
    /// The owner of each stream, by node id.
    #[serde(skip)]
    pub owners: Vec<Option<u64>>,
}

/// The result of a simulation.
#[derive(Clone, Debug, PartialEq)]
pub struct Simulated {
    /// The policy.
    pub policy: Description,
    /// The initial placement, followed by one step per event.
    pub steps: Vec<Step>,
}

/// Why a simulation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SimulateError {
    /// The setup or an event refers to an unknown node.
    #[error("unknown node {0:?}")]
    NoNode(String),
    /// A node is listed twice.
    #[error("duplicate node {0:?}")]
    Twice(String),
    /// The simulation timed out.
    #[error("simulation timed out: simulate fewer streams")]
    TooSlow,
    /// The host ran out of resources.
    #[error(transparent)]
    Lacking(#[from] ResourceError),
}

/// Runs a simulation with a policy.
pub fn simulate(policy: &Trial, setup: &Setup) -> Result<Simulated, SimulateError> {
    simulate_while(policy, setup, &|| true)
}

/// Like [`simulate`], but fails once `time` returns false.
pub fn simulate_while(
    policy: &Trial,
    setup: &Setup,
    time: &dyn Fn() -> bool,
) -> Result<Simulated, SimulateError> {
    let nodes = Vec::new();
    let streams = Vec::new();
    let fallbacks = BTreeMap::new();
    let mut world = World { policy, time, nodes, streams, groups: Groups::default(), fallbacks };
    for named in &setup.nodes {
        world.join(named.clone())?;
    }

    world.create(setup)?;
    let mut steps = vec![world.step(format!("{} streams placed", setup.streams), 0)?];

    for event in &setup.events {
        let before = world.owners();
        let what = world.apply_event(event)?;
        if setup.rebalance {
            world.place_all_again()?;
        } else {
            world.retry_refused()?;
        }
        let moved = before
            .iter()
            .zip(world.owners())
            .filter(|(was, is)| was.is_some() && is.is_some() && *was != is)
            .count();
        steps.push(world.step(what, moved as u64)?);
    }

    Ok(Simulated { policy: policy.description().clone(), steps })
}

/// The number of streams that have the same owner in two steps of simulations with the same setup.
pub fn agreement(one: &Step, other: &Step) -> u64 {
    one.owners.iter().zip(&other.owners).filter(|(a, b)| a == b).count() as u64
}

/// A stream that a [`Setup`] describes.
#[derive(Clone, Debug)]
pub struct NewStream {
    /// Its path.
    pub name: Arc<str>,
    /// Its tenant, counted from 0.
    pub tenant: u64,
    /// The node that its clients connect to.
    pub proposer: u64,
}

impl Setup {
    /// The streams, in the order of [`Step::owners`].
    pub fn new_streams(&self) -> Result<impl Iterator<Item = NewStream>, SimulateError> {
        let is_proposer = |named: &&Named| self.proposer.as_ref().is_none_or(|name| *name == named.name);
        let mut proposers: Vec<u64> = self.nodes.iter().filter(is_proposer).map(|it| it.node.id).collect();
        proposers.sort_unstable();
        if let Some(name) = self.proposer.as_ref().filter(|_| proposers.is_empty()) {
            return Err(SimulateError::NoNode(name.clone()));
        }
        let names = self.names.as_deref().unwrap_or(NAMES);
        let tenants = if names.contains("{tenant}") { self.tenants.max(1) } else { 1 };
        Ok((0..self.streams).map(move |number| {
            let tenant = mixed(2 * number) % tenants;
            let proposer = mixed(2 * number + 1) % (proposers.len() as u64).max(1);
            let name = names.replace("{tenant}", &(tenant + 1).to_string());
            NewStream {
                name: name.replace("{n}", &(number + 1).to_string()).into(),
                tenant,
                proposer: proposers.get(proposer as usize).copied().unwrap_or_default(),
            }
        }))
    }
}

#[derive(Clone)]
struct Stream {
    name: Arc<str>,
    tenant: u64,
    proposer: u64,
    group: Option<Arc<str>>,
    owner: Option<u64>,
    /// The previous owner and the trigger of a placement that was refused.
    refused: Option<(Option<u64>, Trigger)>,
}

/// A deterministic pseudo-random sequence (splitmix64). Assigning tenants and proposers round-robin would
/// correlate with a policy that also cycles through the nodes.
fn mixed(number: u64) -> u64 {
    let bits = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[derive(Clone)]
struct World<'a> {
    policy: &'a Trial,
    time: &'a dyn Fn() -> bool,
    /// In id order.
    nodes: Vec<Named>,
    streams: Vec<Stream>,
    groups: Groups,
    fallbacks: BTreeMap<Cause, u64>,
}

impl World<'_> {
    fn create(&mut self, setup: &Setup) -> Result<(), SimulateError> {
        for (index, NewStream { name, tenant, proposer }) in setup.new_streams()?.enumerate() {
            self.streams.push(Stream { name, tenant, proposer, group: None, owner: None, refused: None });
            self.place(index, Trigger::FirstUse)?;
        }
        Ok(())
    }

    fn apply_event(&mut self, event: &Event) -> Result<String, SimulateError> {
        Ok(match event {
            Event::Join(named) => {
                self.join(named.clone())?;
                format!("{} joins with slots {}", named.name, named.node.slots)
            }
            Event::Leave(name) => {
                let id = self.find(name)?.node.id;
                self.nodes.retain(|named| named.node.id != id);
                self.place_those_of(id)?;
                format!("{name} leaves")
            }
            Event::Drain(name) => {
                self.find(name)?.node.draining = true;
                format!("{name} drains")
            }
            Event::Slots(name, slots) => {
                self.find(name)?.node.slots = *slots;
                format!("{name} has slots {slots} now")
            }
        })
    }

    fn join(&mut self, named: Named) -> Result<(), SimulateError> {
        if self.nodes.iter().any(|known| known.name == named.name || known.node.id == named.node.id) {
            return Err(SimulateError::Twice(named.name));
        }
        self.nodes.push(named);
        self.nodes.sort_by_key(|named| named.node.id);
        Ok(())
    }

    fn find(&mut self, name: &str) -> Result<&mut Named, SimulateError> {
        let found = self.nodes.iter_mut().find(|named| named.name == name);
        found.ok_or_else(|| SimulateError::NoNode(name.to_owned()))
    }

    fn place_those_of(&mut self, node: u64) -> Result<(), SimulateError> {
        for index in 0..self.streams.len() {
            if self.streams[index].owner == Some(node) {
                self.place(index, Trigger::Failover)?;
            }
        }
        Ok(())
    }

    fn retry_refused(&mut self) -> Result<(), SimulateError> {
        for index in 0..self.streams.len() {
            if let Some((_, trigger)) = self.streams[index].refused {
                self.place(index, trigger)?;
            }
        }
        Ok(())
    }

    /// Places the streams again one at a time, and a group as one. Each counts on its current node until it moves.
    /// Streams on a node that accepts no new ones are treated like the others.
    fn place_all_again(&mut self) -> Result<(), SimulateError> {
        let mut members: BTreeMap<Arc<str>, Vec<usize>> = BTreeMap::new();
        for (index, stream) in self.streams.iter().enumerate() {
            stream.group.iter().for_each(|prefix| members.entry(prefix.clone()).or_default().push(index));
        }
        for index in 0..self.streams.len() {
            let others = match self.streams[index].group.as_ref().and_then(|prefix| members.get(prefix)) {
                Some(all) if all[0] != index => continue,
                Some(all) => &all[1..],
                None => &[],
            };
            others.iter().for_each(|other| self.count(self.streams[*other].owner, -1));
            self.place(index, Trigger::Rebalance)?;
            others.iter().for_each(|other| self.count(self.streams[*other].owner, 1));
            for other in others {
                self.place_near(*other, Trigger::Revival, self.streams[index].owner)?;
            }
        }
        Ok(())
    }

    fn place(&mut self, index: usize, trigger: Trigger) -> Result<(), SimulateError> {
        self.place_near(index, trigger, None)
    }

    /// Places a stream. `home` overrides where most of its group is.
    fn place_near(&mut self, index: usize, trigger: Trigger, home: Option<u64>) -> Result<(), SimulateError> {
        if !(self.time)() {
            return Err(SimulateError::TooSlow);
        }

        let stream = self.streams[index].clone();
        let before = stream.owner;
        let (previous, trigger) = stream.refused.unwrap_or((before, trigger));
        let labels = self.nodes.iter().find(|named| named.node.id == stream.proposer);
        let subject = &Subject {
            id: StreamId(index as u64 + 1),
            name: stream.name.clone(),
            content_type: "application/json".into(),
            proposer: NodeId(stream.proposer),
            proposer_labels: labels.map(|named| self.policy.visible(&named.node.labels)).unwrap_or_default(),
            labels: StreamLabels::default(),
        };

        self.count(before, -1);
        let nodes: Vec<Node> = self.nodes.iter().map(|named| named.node.clone()).collect();
        let current = nodes.iter().find(|node| Some(node.id) == before);
        let trigger = if current.is_some_and(|node| node.draining) { Trigger::Drain } else { trigger };
        let situation = Situation {
            subject,
            nodes: &nodes,
            groups: &self.groups,
            previous: previous.map(NodeId),
            trigger,
        };
        let (placed, group) = self.policy.decide_in(&situation, |context| {
            if trigger == Trigger::FirstUse {
                context.cause = decision::PlacementCause::Write;
            }
            if let Some(group) = &mut context.group {
                group.home = home.map(NodeId).or(group.home);
            }
        })?;

        // A refusal does not take a stream from a live owner.
        let owner = if placed.refused { current.map(|node| node.id) } else { placed.node.map(|node| node.0) };
        self.count(owner, 1);
        for (group, node, by) in [(&stream.group, before, -1), (&group, owner, 1)] {
            if let Some((prefix, node)) = group.as_ref().zip(node) {
                self.groups.give(prefix, node, by);
            }
        }

        let refused = (placed.refused && owner.is_none()).then_some((previous, trigger));
        self.streams[index] = Stream { group, owner, refused, ..stream };
        if let Some(cause) = placed.fallback.filter(|_| !placed.refused) {
            *self.fallbacks.entry(cause).or_default() += 1;
        }
        Ok(())
    }

    fn count(&mut self, node: Option<u64>, by: i64) {
        let found = self.nodes.iter_mut().find(|named| Some(named.node.id) == node);
        if let Some(named) = found {
            named.node.give(by);
        }
    }

    fn owners(&self) -> Vec<Option<u64>> {
        self.streams.iter().map(|stream| stream.owner).collect()
    }

    fn step(&mut self, what: String, moved: u64) -> Result<Step, SimulateError> {
        let owners = self.owners();
        let mut again = self.clone();
        again.place_all_again()?;
        let would_move = owners.iter().zip(again.owners()).filter(|(is, would)| *is != would).count() as u64;
        let fallbacks = std::mem::take(&mut self.fallbacks);
        Ok(Step {
            what,
            spread: Spread::of(&self.nodes, self.streams.iter().map(|stream| (stream.tenant, stream.owner))),
            moved,
            would_move: Some(would_move),
            fallbacks: fallbacks.into_iter().map(|(cause, n)| (cause.as_str(), n)).collect(),
            owners,
        })
    }
}

#[cfg(test)]
#[path = "simulate_test.rs"]
mod tests;
