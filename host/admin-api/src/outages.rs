//! The outages that a rehearsal tries.

use crate::rehearsal::RegressionExample;
use serde::{Deserialize, Serialize};
use std::str::FromStr;
use utoipa::ToSchema;

const MAX_EXAMPLES: usize = 200;
const MAX_EXAMPLES_PER_REASON: usize = 50;

/// The outages in which every stream must keep a node: the loss of any `node`, or also of any `zone`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Survive {
    /// The loss of any one node.
    Node,
    /// The loss of any one node or zone.
    Zone,
}

impl FromStr for Survive {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "node" => Ok(Self::Node),
            "zone" => Ok(Self::Zone),
            _ => Err("expected `node` or `zone`"),
        }
    }
}

/// What the loss of a node or a zone would do to the sampled streams.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Outage {
    /// What is lost, in words, such as `node 2` or `zone a`.
    pub lost: String,
    /// The lost zone. Empty for the nodes without a zone, and null for the loss of one node.
    pub zone: Option<String>,
    /// The lost nodes.
    pub nodes: Vec<u64>,
    /// The streams that were tried, without those that have no node even before the outage.
    pub streams: u64,
    /// How many of them would have no node.
    pub stranded: u64,
    /// Up to 200 of those, and up to 50 for one reason.
    pub examples: Vec<RegressionExample>,
    /// The streams on which the policy would fail, so that the native rule would choose their node.
    pub fallbacks: u64,
    /// For a `change` of a node, the open streams that the policy permits where they are now, but not afterwards.
    #[serde(default)]
    pub forbidden: u64,
    /// The remaining nodes that accept or have streams.
    pub survivors: Vec<Survivor>,
    /// The survivor with most streams. Null if no stream has a node.
    pub busiest: Option<BusiestSurvivor>,
    /// Whether the active policy would do better for some stream, which ends a probation with a rollback.
    pub ends_probation: bool,
    /// Whether half or more of the voters are lost or down already. No stream moves until a quorum is back.
    pub loses_quorum: bool,
}

/// A node that remains in an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Survivor {
    /// Node id.
    pub node: u64,
    /// The sampled streams that it would have.
    pub streams: u64,
}

/// The node that would have most streams in an outage.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BusiestSurvivor {
    /// Node id.
    pub node: u64,
    /// Its share of the sampled streams that would have a node, from 0 to 1.
    pub share: f64,
}

impl Outage {
    /// Whether this is one of the outages that `survive` names.
    pub fn is_among(&self, survive: Survive) -> bool {
        survive == Survive::Zone || self.zone.is_none()
    }

    /// Counts streams for a survivor.
    pub fn add_streams(&mut self, node: u64, streams: u64) {
        match self.survivors.binary_search_by_key(&node, |survivor| survivor.node) {
            Ok(index) => self.survivors[index].streams += streams,
            Err(index) => self.survivors.insert(index, Survivor { node, streams }),
        }
    }

    /// Lists a stranded stream, if there is room.
    pub fn add_example(&mut self, example: RegressionExample) {
        let similar = self.examples.iter().filter(|other| other.reason == example.reason).count();
        if self.examples.len() < MAX_EXAMPLES && similar < MAX_EXAMPLES_PER_REASON {
            let position = self.examples.partition_point(|other| other.input < example.input);
            self.examples.insert(position, example);
        }
    }

    /// Sets `busiest` from `survivors`. The lowest id wins a tie.
    pub fn find_busiest(&mut self) {
        let total: u64 = self.survivors.iter().map(|survivor| survivor.streams).sum();
        self.busiest = match self.survivors.iter().rev().max_by_key(|survivor| survivor.streams) {
            Some(&Survivor { node, streams }) if streams > 0 => {
                Some(BusiestSurvivor { node, share: streams as f64 / total as f64 })
            }
            _ => None,
        };
    }

    /// Adds the same outage for another part of the sample.
    pub(crate) fn merge(&mut self, other: Outage) {
        self.streams += other.streams;
        self.stranded += other.stranded;
        self.fallbacks += other.fallbacks;
        self.forbidden += other.forbidden;
        self.ends_probation |= other.ends_probation;
        for example in other.examples {
            self.add_example(example);
        }
        for survivor in other.survivors {
            self.add_streams(survivor.node, survivor.streams);
        }
        self.find_busiest();
    }
}
