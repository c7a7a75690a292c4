//! Runs a scenario against a policy and reports mismatches. Each case starts from the file's initial nodes.

use super::expect::{Line, Owner, Taken};
use super::file::{ActionSpec, PlaceCase, RouteCase, Suite};
use crate::counters::Cause;
use crate::routing::{Action, Decision, Operation, RequestData};
use crate::trial::{Decided, Groups, Node, ResourceError, Situation, Trial};
use headwater_node_metadata::decision::{Rates, Trigger};
use headwater_node_metadata::{NodeId, StreamId, StreamLabels, Subject, canonical_name};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The result of one case.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Outcome {
    /// The name of the case.
    pub name: String,
    /// A description of the input.
    pub asked: String,
    /// The expected and actual results.
    pub lines: Vec<Line>,
}

impl Outcome {
    /// Whether every result is as expected.
    pub fn passed(&self) -> bool {
        self.lines.iter().all(Line::is_same)
    }
}

impl Suite {
    /// Runs all cases against a policy that the caller has configured.
    pub fn run(&self, policy: &Trial) -> Result<Vec<Outcome>, ResourceError> {
        let mut outcomes = Vec::new();
        if let Some(name) = self.policy.as_ref().filter(|name| **name != policy.description().name) {
            outcomes.push(Outcome {
                name: "policy name matches the scenario".to_owned(),
                asked: "policy name".to_owned(),
                lines: vec![Line::Differs {
                    expected: name.clone(),
                    found: policy.description().name.clone(),
                }],
            });
        }
        for case in &self.place {
            outcomes.push(place(policy, case, case.nodes.as_ref().unwrap_or(&self.nodes))?);
        }
        outcomes.extend(self.route.iter().map(|case| route(policy, case, &self.nodes)));
        Ok(outcomes)
    }

    /// The names and labels of the streams of the placement cases.
    pub(crate) fn streams(&self) -> impl Iterator<Item = (Arc<str>, StreamLabels)> {
        self.place.iter().flat_map(|case| {
            (1..=case.count).map(|number| (case.stream_name(number), case.stream_labels.iter().collect()))
        })
    }

    /// The requests of the routing cases.
    pub(crate) fn requests(&self) -> impl Iterator<Item = (Operation, &RequestData)> {
        self.route.iter().map(|case| (case.operation.into(), &case.request))
    }
}

impl PlaceCase {
    fn tenant(&self, number: u64) -> Option<u64> {
        self.tenants.map(|tenants| (number - 1) % tenants + 1)
    }

    fn stream_name(&self, number: u64) -> Arc<str> {
        if self.id.is_some() {
            return self.stream.as_str().into();
        }

        let mut name = self.stream.replace("{n}", &number.to_string());
        if let Some(tenant) = self.tenant(number) {
            name = name.replace("{tenant}", &tenant.to_string());
        }
        canonical_name(&name).into()
    }
}

/// One of a case's streams, with the policy's decision.
pub(super) struct PlacedStream {
    pub name: Arc<str>,
    tenant: u64,
    pub decided: Decided,
}

/// Places a case's streams in sequence. A stream fails over if its node in the run `before` is not among `nodes`.
pub(super) fn place_streams(
    policy: &Trial,
    case: &PlaceCase,
    nodes: &[Node],
    before: &[PlacedStream],
) -> Result<Vec<PlacedStream>, ResourceError> {
    policy.start_output_section();
    let mut nodes = nodes.to_vec();
    let proposer = case.proposer.or(nodes.first().map(|node| node.id)).unwrap_or_default();
    let proposer_labels =
        nodes.iter().find(|node| node.id == proposer).map(|node| policy.visible(&node.labels));
    let mut subject = Subject {
        id: StreamId(0),
        name: case.stream.as_str().into(),
        content_type: case.content_type.as_str().into(),
        proposer: NodeId(proposer),
        proposer_labels: proposer_labels.unwrap_or_default(),
        labels: case.stream_labels.iter().collect(),
    };

    let mut groups = Groups::default();
    let mut gained = BTreeMap::<NodeId, Rates>::new();
    let mut placed = Vec::new();
    for number in 1..=case.count {
        subject.id = StreamId(case.id.unwrap_or(number));
        subject.name = case.stream_name(number);
        let tenant = case.tenant(number);

        let mut situation = Situation {
            subject: &subject,
            nodes: &nodes,
            groups: &groups,
            previous: case.previous.map(NodeId),
            trigger: case.trigger().expect("validated when the file was parsed"),
        };
        if let Some(owner) = before.get(placed.len()).and_then(|stream| stream.decided.node)
            && nodes.iter().all(|node| node.id != owner.0)
        {
            situation.previous = Some(owner);
            situation.trigger = Trigger::Failover;
        }

        let (decided, group) =
            policy.decide_in(&situation, |context| case.state(policy.inputs(), &gained, context))?;
        if let Some(owner) = decided.node {
            if let Some(prefix) = &group {
                groups.give(prefix, owner.0, 1);
            }
            if let Some(node) = nodes.iter_mut().find(|node| node.id == owner.0) {
                node.give(1);
            }
            *gained.entry(owner).or_default() += case.total_traffic();
        }
        placed.push(PlacedStream { name: subject.name.clone(), tenant: tenant.unwrap_or(1), decided });
    }
    Ok(placed)
}

/// The input of a placement case, in words.
pub(super) fn describe_case(case: &PlaceCase, nodes: &[Node]) -> String {
    format!("{} for {}", described(nodes), streams(case))
}

fn place(policy: &Trial, case: &PlaceCase, nodes: &[Node]) -> Result<Outcome, ResourceError> {
    let mut taken: BTreeMap<u64, Taken> = BTreeMap::new();
    let mut fallbacks: BTreeMap<Cause, u64> = BTreeMap::new();
    let mut failure = None;
    let mut refusal = None;
    let mut wrong_reason = None;

    for PlacedStream { name, tenant, decided } in place_streams(policy, case, nodes, &[])? {
        let detail = || format!("{name}: {}", decided.reason);
        let owner = match decided.node {
            Some(node) => Owner::Node(node.0),
            None if decided.refused => Owner::Refused,
            None => Owner::None,
        };
        *taken.entry(tenant).or_default().entry(owner).or_default() += 1;
        if decided.refused {
            refusal.get_or_insert_with(detail);
        }
        if let Some(cause) = decided.fallback {
            *fallbacks.entry(cause).or_default() += 1;
            if cause != Cause::NoAnswer {
                failure.get_or_insert_with(detail);
            }
        }
        wrong_reason = wrong_reason.or_else(|| compare_reason(case.reason.as_deref(), &decided.reason));
    }

    if case.expect.is("any") && case.fallback.is_none() {
        fallbacks.remove(&Cause::NoAnswer);
    }
    let mut lines = case.expect.compare(&taken, case.within, nodes);
    if let Some(found) = refusal.filter(|_| !case.expect.is("refused") && !case.expect.is("any")) {
        lines.push(Line::Differs { expected: "no refusal".to_owned(), found });
    }
    if let Some(mut line) = who_decided(case, &fallbacks) {
        if let (Line::Differs { found, .. }, Some(failure)) = (&mut line, failure) {
            *found += &format!("; {failure}");
        }
        lines.push(line);
    }
    lines.extend(wrong_reason);
    Ok(Outcome { name: case.name.clone(), asked: describe_case(case, nodes), lines })
}

/// Reports whether the policy or the native rule decided. Returns `None` if the policy did, as expected.
fn who_decided(case: &PlaceCase, fallbacks: &BTreeMap<Cause, u64>) -> Option<Line> {
    let in_words = |cause: &str| format!("the native rule decided: {cause}");
    let policy = || "the policy decided".to_owned();
    let found = match fallbacks.is_empty() {
        true => policy(),
        false => in_words(
            &fallbacks
                .iter()
                .map(|(cause, n)| format!("{} ({n})", cause.as_str()))
                .collect::<Vec<_>>()
                .join(", "),
        ),
    };
    match &case.fallback {
        None if fallbacks.is_empty() => None,
        None => Some(Line::Differs { expected: policy(), found }),
        Some(cause) => {
            let only = fallbacks.iter().all(|(found, n)| found.as_str() == cause && *n == case.count);
            Some(match only && !fallbacks.is_empty() {
                true => Line::Same { same: in_words(cause) },
                false => Line::Differs { expected: in_words(cause), found },
            })
        }
    }
}

fn route(policy: &Trial, case: &RouteCase, nodes: &[Node]) -> Outcome {
    policy.start_output_section();
    let ownership = case.ownership.into();
    let is_node = |id: NodeId| nodes.is_empty() || nodes.iter().any(|node| node.id == id.0);
    let (action, fault) =
        policy.route(NodeId(case.here), case.operation.into(), ownership, &case.request, is_node);
    let (actual, reason) = match &action {
        Action::Route(Decision::Here) => (ActionSpec::Here, None),
        Action::Route(Decision::Redirect(node)) => (ActionSpec::Redirect(node.0), None),
        Action::Route(Decision::Forward(node)) => (ActionSpec::Forward(node.0), None),
        Action::RedirectTo(node, name) => (ActionSpec::RedirectTo(node.0, name.to_string()), None),
        Action::Reject(status, reason) => (ActionSpec::Reject(*status), Some(reason)),
    };
    let passed = fault.is_none() && (case.expect == actual || case.expect == ActionSpec::Any);
    let mut found = describe_action(&actual);
    found.extend(reason.map(|reason| format!(": {reason}")));
    found.extend(fault.map(|fault| format!(", by the native rule: {}; {fault}", fault.cause.as_str())));
    let mut lines = vec![Line::new(passed, describe_action(&case.expect), found)];
    lines.extend(reason.and_then(|reason| compare_reason(case.reason.as_deref(), reason)));
    let asked = format!(
        "{:?} at node {} of a stream that is {}{}{}",
        case.operation,
        case.here,
        describe_ownership(case),
        describe_stream_labels(&case.stream_labels),
        describe_request(&case.request)
    );
    Outcome { name: case.name.clone(), asked, lines }
}

/// Returns a line if the reason lacks the expected text.
fn compare_reason(expected: Option<&str>, reason: &str) -> Option<Line> {
    let expected = expected.filter(|expected| !reason.contains(expected))?;
    Some(Line::Differs {
        expected: format!("a reason containing {expected:?}"),
        found: format!("{reason:?}"),
    })
}

fn describe_action(action: &ActionSpec) -> String {
    match action {
        ActionSpec::Here => "here".to_owned(),
        ActionSpec::Redirect(node) => format!("redirect to node {node}"),
        ActionSpec::Forward(node) => format!("forward to node {node}"),
        ActionSpec::RedirectTo(node, name) => format!("redirect to address {name:?} of node {node}"),
        ActionSpec::Reject(status) => format!("reject with {status}"),
        ActionSpec::Any => "any decision".to_owned(),
    }
}

fn describe_request(request: &RequestData) -> String {
    let client = request.client.map(|client| client.to_string()).unwrap_or_default();
    let fields = [("path", &request.path), ("host", &request.host), ("client", &client)];
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let headers = request.headers.iter().map(|(name, value)| (name.as_str(), value));
    fields.chain(headers).map(|(name, value)| format!(", {name} {value:?}")).collect()
}

fn describe_stream_labels(labels: &BTreeMap<String, String>) -> String {
    if labels.is_empty() { String::new() } else { format!(", labelled {}", StreamLabels::from_iter(labels)) }
}

fn describe_ownership(case: &RouteCase) -> String {
    use super::OwnershipSpec::{Closed, Opened, Placed, Transferring, Unplaced, Unregistered};
    match case.ownership {
        Unregistered => "unregistered".to_owned(),
        Unplaced => "unplaced".to_owned(),
        Placed(node) => format!("placed on node {node}"),
        Opened(node) => format!("opened by node {node}"),
        Transferring(source, target) => format!("moving from node {source} to node {target}"),
        Closed(node) => format!("closed by node {node}"),
    }
}

fn streams(case: &PlaceCase) -> String {
    let mut from = case.proposer.map(|node| format!(", asked for at node {node}")).unwrap_or_default();
    from.extend(case.trigger.as_ref().map(|trigger| format!(", trigger {trigger}")));
    from.extend(case.previous.map(|node| format!(", previous owner {node}")));
    from += &describe_stream_labels(&case.stream_labels);
    from += &case.describe_inputs();
    match case.count {
        1 => format!("{}{from}", case.stream),
        count => format!("{count} streams {}{from}", case.stream),
    }
}

/// Formats nodes on one line, omitting defaults: `1 (4 slots, 7 streams), 2, 3 (draining)`.
fn described(nodes: &[Node]) -> String {
    let described = nodes.iter().map(|node| {
        let plural = |n: u64, what: &str| format!("{n} {what}{}", if n == 1 { "" } else { "s" });
        let mut facts = Vec::new();
        facts.extend((node.slots != 1).then(|| plural(node.slots.into(), "slot")));
        facts.extend((node.assigned > 0).then(|| plural(node.assigned, "stream")));
        facts.extend(node.labels.iter().map(|(key, value)| format!("{key}={value}")));
        facts.extend(node.draining.then(|| "draining".to_owned()));
        match facts.is_empty() {
            true => node.id.to_string(),
            false => format!("{} ({})", node.id, facts.join(", ")),
        }
    });
    let described: Vec<_> = described.collect();
    if described.is_empty() { "no nodes".to_owned() } else { format!("nodes {}", described.join(", ")) }
}
