//! Runs a policy against described nodes, without a cluster but with the same limits and fallback. Used by
//! `scenario/` and `simulate/`.

mod adapter;
mod groups;

pub use adapter::TrialPlacement;
pub use groups::{Groups, Situation};

use crate::check::{CheckError, Description, load_for_trial};
use crate::code::CompilationCache;
use crate::console::Console;
use crate::context;
use crate::counters::{Cause, Counters};
use crate::engine::Limits;
use crate::fault::Fault;
use crate::labels::LabelKeys;
use crate::placement::{self, MeteredVerdict, PlaceInput};
use crate::program::{Linked, Program};
use crate::routing::Pool;
use headwater_node_metadata::decision::{Config, Context, Inputs, OnFailure, Trigger};
use headwater_node_metadata::{Candidate, Load, NodeId, Reported, StreamLabels, Subject, least_ratio};
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// A node in a scenario or simulation.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// Its id.
    pub id: u64,
    /// Capacity weight. With 0, it is not a candidate.
    #[serde(default = "one")]
    pub slots: u32,
    /// Streams placed or open on it.
    #[serde(default)]
    pub assigned: u64,
    /// Its labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Its load report, if any. Only policies that request load see it.
    #[serde(default)]
    pub load: Option<NodeLoad>,
    /// A draining node is not a candidate, but still receives requests.
    #[serde(default)]
    pub draining: bool,
}

/// A node's load report in a scenario or simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeLoad {
    /// Appends per second.
    pub appends: u64,
    /// Appended bytes per second.
    pub bytes: u64,
    /// Open streams.
    pub open: u64,
    /// Process memory in bytes.
    pub memory: u64,
    /// Streams placed on the node since the report.
    pub placed_since: u64,
}

impl From<NodeLoad> for Reported {
    fn from(from: NodeLoad) -> Reported {
        let NodeLoad { appends, bytes, open, memory, placed_since } = from;
        Reported { load: Load { appends, bytes, open, memory }, placed_since }
    }
}

impl From<Reported> for NodeLoad {
    fn from(from: Reported) -> NodeLoad {
        let Reported { load: Load { appends, bytes, open, memory }, placed_since } = from;
        NodeLoad { appends, bytes, open, memory, placed_since }
    }
}

fn one() -> u32 {
    1
}

impl Node {
    /// Creates an empty node that is not draining.
    pub fn new(id: u64, slots: u32) -> Node {
        Node { id, slots, assigned: 0, labels: BTreeMap::new(), load: None, draining: false }
    }

    /// Adds streams to its counts, or removes them if `streams` is negative.
    pub fn give(&mut self, streams: i64) {
        self.assigned = self.assigned.saturating_add_signed(streams);
        if let Some(load) = &mut self.load {
            load.placed_since = load.placed_since.saturating_add_signed(streams);
        }
    }

    /// Whether it can be assigned streams.
    pub fn is_candidate(&self) -> bool {
        self.slots > 0 && !self.draining
    }
}

/// The host has no memory or free instance for the policy. The policy is not at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot allocate {0}")]
pub struct ResourceError(String);

/// A placement with its reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decided {
    /// The node. `None` after a refusal, and without candidates.
    pub node: Option<NodeId>,
    /// Why the policy did not decide, if it did not.
    pub fallback: Option<Cause>,
    /// Whether the stream is refused.
    pub refused: bool,
    /// The policy's reason, or the message of its failure.
    pub reason: Arc<str>,
}

/// A compiled component, to try with any number of configurations.
pub struct Loaded {
    linked: Linked,
    description: Description,
}

impl Loaded {
    /// Compiles a component, unless `cache` has its code. Blocks.
    pub fn new(component: &[u8], cache: Option<&CompilationCache>) -> Result<Loaded, CheckError> {
        let (linked, description) = load_for_trial(component, cache)?;
        Ok(Loaded { linked, description })
    }

    /// Shows what the policy prints in its trials.
    pub fn with_console(mut self, console: Arc<Console>) -> Loaded {
        self.linked.console = Some(console);
        self
    }

    /// A copy that prints nothing.
    pub fn without_console(&self) -> Loaded {
        let mut linked = self.linked.clone();
        linked.console = None;
        Loaded { linked, description: self.description.clone() }
    }

    /// The policy's self-description.
    pub fn description(&self) -> &Description {
        &self.description
    }

    /// Configures the policy.
    pub fn trial(&self, config: &Config) -> Result<Trial, CheckError> {
        Ok(Trial::new(self.linked.configure(config)?, self.description.clone()))
    }
}

/// A configured policy that runs outside a cluster.
pub struct Trial {
    placement: Program,
    pub(crate) routing: Pool,
    pub(crate) counters: Counters,
    description: Description,
    pub(crate) on_failure: OnFailure,
    /// Replace those of each stream.
    stream_labels: Option<StreamLabels>,
    first_refusal: OnceLock<String>,
    first_failure: OnceLock<String>,
}

impl Trial {
    /// Loads and configures a component. Blocks while it compiles.
    pub fn load(component: &[u8], config: &Config) -> Result<Trial, CheckError> {
        Loaded::new(component, None)?.trial(config)
    }

    /// The same component with another configuration.
    pub fn configured(&self, config: &Config) -> Result<Trial, CheckError> {
        let program = self.placement.linked().configure(config)?;
        Ok(Trial::new(program, self.description.clone()).with_on_failure(self.on_failure))
    }

    /// Sets what a failed placement means.
    pub fn with_on_failure(self, on_failure: OnFailure) -> Trial {
        Trial { on_failure, ..self }
    }

    /// Places every stream as if it had these labels.
    pub fn with_stream_labels(self, labels: StreamLabels) -> Trial {
        Trial { stream_labels: Some(labels), ..self }
    }

    fn labelled<'a>(&self, subject: &'a Subject) -> Cow<'a, Subject> {
        match &self.stream_labels {
            Some(labels) => Cow::Owned(Subject { labels: labels.clone(), ..subject.clone() }),
            None => Cow::Borrowed(subject),
        }
    }

    pub(crate) fn new(placement: Program, description: Description) -> Trial {
        let routing = Pool::new(placement.clone(), Limits::STANDARD, 1);
        Trial {
            placement,
            routing,
            counters: Counters::default(),
            description,
            on_failure: OnFailure::Fallback,
            stream_labels: None,
            first_refusal: OnceLock::new(),
            first_failure: OnceLock::new(),
        }
    }

    /// The policy's self-description.
    pub fn description(&self) -> &Description {
        &self.description
    }

    /// Describes the first refused and the first failed placement, if there were any.
    pub fn problems(&self) -> Vec<String> {
        self.first_refusal.get().into_iter().chain(self.first_failure.get()).cloned().collect()
    }

    /// The candidates among `nodes` as this policy sees them: sorted by id, and with labels only if it
    /// requests them.
    pub fn candidates(&self, nodes: &[Node]) -> Vec<Candidate> {
        let mut candidates: Vec<_> = nodes
            .iter()
            .filter(|node| node.is_candidate())
            .map(|node| Candidate {
                id: NodeId(node.id),
                slots: node.slots,
                assigned: node.assigned,
                labels: self.visible(&node.labels),
                load: node.load.filter(|_| self.description.needs.load).map(Reported::from),
            })
            .collect();
        candidates.sort_by_key(|candidate| candidate.id);
        candidates
    }

    /// Labels as this policy sees them.
    pub fn visible(&self, labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        if self.description.needs.labels { labels.clone() } else { BTreeMap::new() }
    }

    /// The optional inputs that the configuration uses.
    pub fn inputs(&self) -> Inputs {
        self.placement.inputs()
    }

    /// The stream labels that the configuration reads.
    pub fn label_keys(&self) -> &LabelKeys {
        self.placement.label_keys()
    }

    /// A stream's group. The error is the message of a failure.
    pub fn group(&self, name: &str) -> Result<Option<Arc<str>>, Arc<str>> {
        context::group(&self.placement, Limits::STANDARD, name).map_err(|Fault { message, .. }| {
            self.first_failure.get_or_init(|| format!("first failure: {name}: {message}"));
            message
        })
    }

    /// The policy's warnings about its configuration on these nodes.
    pub fn warnings(&self, candidates: &[Candidate]) -> Vec<String> {
        context::warnings(&self.placement, candidates)
            .unwrap_or_else(|fault| vec![format!("the policy failed while listing its warnings: {fault}")])
    }

    /// Chooses an owner as apply does. The policy is not called without candidates, and the native rule decides if it
    /// fails. A stream joins its group as it does in a cluster.
    pub fn decide(
        &self,
        subject: &Subject,
        candidates: &[Candidate],
        previous: Option<NodeId>,
        trigger: Trigger,
        context: &Context,
    ) -> Result<Decided, ResourceError> {
        if candidates.is_empty() {
            return Ok(Decided::default());
        }
        let subject = &*self.labelled(subject);
        let input = PlaceInput { subject, candidates, previous, trigger, context: Some(context) };
        self.interpret(
            subject,
            candidates,
            placement::place_in_group(&self.placement, Limits::STANDARD, input),
        )
    }

    pub(crate) fn program(&self) -> &Program {
        &self.placement
    }

    pub(crate) fn start_output_section(&self) {
        self.placement.linked().start_output_section();
    }

    /// Applies the fallback to the result of a call.
    fn interpret(
        &self,
        subject: &Subject,
        candidates: &[Candidate],
        result: Result<MeteredVerdict, Fault>,
    ) -> Result<Decided, ResourceError> {
        let (cause, refused, reason) = match result
            .and_then(|result| result.validate(candidates).map(|()| result))
        {
            Ok(MeteredVerdict { node: None, refused: false, reason, .. }) => (Cause::NoAnswer, false, reason),
            Ok(MeteredVerdict { node, refused, reason, .. }) => {
                if refused {
                    self.first_refusal.get_or_init(|| format!("first refusal: {}: {reason}", subject.name));
                }
                return Ok(Decided { node, fallback: None, refused, reason });
            }
            Err(Fault { cause: Cause::Host, message, .. }) => return Err(ResourceError(message.to_string())),
            Err(Fault { cause, message, .. }) => {
                self.first_failure.get_or_init(|| format!("first failure: {}: {message}", subject.name));
                (cause, self.on_failure == OnFailure::Refuse, message)
            }
        };
        let node = least_ratio::choose(candidates).filter(|_| !refused);
        Ok(Decided { node, fallback: Some(cause), refused, reason })
    }
}
