//! Describes what changed between two views. Pure.

use crate::set_aside;
use headwater_node_metadata::decision::Trigger;
use headwater_node_metadata::health::Health;
use headwater_node_metadata::{Audit, Node, NodeId, PolicyChange, RetiredBy, Session, StreamId, View};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) struct Change {
    pub kind: &'static str,
    pub node: Option<NodeId>,
    pub message: String,
}

impl Change {
    pub(crate) fn new(kind: &'static str, node: Option<NodeId>, message: String) -> Change {
        Change { kind, node, message }
    }
}

/// The parts of a view that are compared. Keeping the view itself would delay freeing its streams.
pub(crate) struct Summary {
    pub index: u64,
    version: u32,
    leader: Option<NodeId>,
    nodes: BTreeMap<NodeId, Node>,
    removed: BTreeSet<NodeId>,
    set_aside: BTreeMap<NodeId, Health>,
    unrecovered: BTreeSet<Session>,
}

impl Summary {
    pub(crate) fn new(view: &View, leader: Option<NodeId>) -> Summary {
        Summary {
            index: view.index(),
            version: view.version(),
            leader,
            nodes: view.nodes().map(|node| (node.id, node.clone())).collect(),
            removed: view.nodes().map(|node| node.id).filter(|id| view.is_removed(*id)).collect(),
            set_aside: view.nodes().filter_map(|node| Some((node.id, view.set_aside(node.id)?))).collect(),
            unrecovered: view.unrecovered().map(|retired| retired.session).collect(),
        }
    }
}

/// `new` is the summary of `view`.
pub(crate) fn between(old: &Summary, new: &Summary, view: &View) -> Vec<Change> {
    let mut changes = Vec::new();
    if let Some(leader) = new.leader.filter(|_| new.leader != old.leader) {
        changes.push(Change::new("leader", Some(leader), format!("node {leader} is the leader")));
    }
    if new.version != old.version {
        changes.push(Change::new("cluster", None, format!("cluster version raised to {}", new.version)));
    }

    for (id, node) in &new.nodes {
        let mut texts = node_changes(old.nodes.get(id), node, view);
        match (old.set_aside.get(id), new.set_aside.get(id)) {
            (before, Some(now)) if before != Some(now) => {
                texts.push(format!("is set aside and {}: {}", set_aside::effect(now.grade), now.evidence));
            }
            (Some(_), None) if !new.removed.contains(id) => texts.push("is no longer set aside".to_owned()),
            _ => {}
        }
        match (old.removed.contains(id), new.removed.contains(id)) {
            (false, true) => texts.push("was removed".to_owned()),
            (true, false) => texts.push("was readmitted".to_owned()),
            _ => {}
        }
        changes.extend(texts.iter().map(|text| Change::new("node", Some(*id), format!("node {id} {text}"))));
    }

    // A session can end and be recovered between two summaries.
    let ended = old.nodes.values().filter_map(Node::session);
    let ended = ended.filter(|session| view.retired(*session).is_some_and(|it| it.why == RetiredBy::Silent));
    for session in old.unrecovered.iter().copied().chain(ended).filter(|it| !new.unrecovered.contains(it)) {
        let message = format!("recovered the streams of node {}", session.node);
        changes.push(Change::new("recovery", Some(session.node), message));
    }

    let audit = view.audit().filter(|entry| entry.index > old.index);
    changes.extend(audit.filter_map(policy_change).map(|message| Change::new("policy", None, message)));
    changes.extend(moves(view, old.index));
    changes
}

fn node_changes(old: Option<&Node>, new: &Node, view: &View) -> Vec<String> {
    let Some(old) = old else { return vec!["joined".to_owned()] };
    let is_stopping = |node: &Node| node.live.as_ref().is_some_and(|live| live.leaving);
    let session = match (old.session(), new.session()) {
        (before, Some(now)) if before != Some(now) => Some("registered a new session"),
        (Some(ended), None) => Some(match view.retired(ended).map(|retired| retired.why) {
            Some(RetiredBy::Silent) => "was evicted because it did not respond or could not serve",
            _ if is_stopping(old) => "stopped",
            _ => "stopped or was evicted by an operator",
        }),
        _ => (is_stopping(new) && !is_stopping(old)).then_some("is stopping"),
    };
    let mut texts = Vec::from_iter(session.map(str::to_owned));
    if old.draining != new.draining {
        texts.push(if new.draining { "is draining" } else { "is no longer draining" }.to_owned());
    }
    if old.slots != new.slots {
        texts.push(format!("changed its slots from {} to {}", old.slots, new.slots));
    }
    if old.labels != new.labels {
        let labels: Vec<_> = new.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        texts.push(format!("changed its labels to [{}]", labels.join(", ")));
    }
    texts
}

fn policy_change(entry: &Audit) -> Option<String> {
    let name = if entry.name.is_empty() { "native" } else { &entry.name };
    let change = match entry.change {
        PolicyChange::Put => format!("policy {name} pushed"),
        PolicyChange::Refused => format!("policy {name} rejected: {}", entry.why),
        PolicyChange::Activated => format!("policy {name} activated"),
        PolicyChange::Removed => format!("policy {name} removed"),
        PolicyChange::Reset => "placement reset after replicas diverged".to_owned(),
        PolicyChange::RolledBack(_) if !entry.why.is_empty() => {
            format!("policy {name} rolled back: {}", entry.why)
        }
        PolicyChange::RolledBack(0) => format!("policy {name} rolled back"),
        PolicyChange::RolledBack(faults) => format!("policy {name} rolled back after {faults} faults"),
        PolicyChange::ShadowBegun => format!("started shadowing policy {name}"),
        PolicyChange::ShadowEnded => format!("stopped shadowing policy {name}"),
        // Part of an activation.
        PolicyChange::Limited(_) => return None,
    };

    match &entry.added.author {
        Some(author) => Some(format!("{change} (by {author})")),
        None => Some(change),
    }
}

/// One change for each source, target and cause, so that a large rebalance does not displace all other events.
fn moves(view: &View, after: u64) -> impl Iterator<Item = Change> {
    let mut groups = BTreeMap::<_, (StreamId, u64)>::new();
    for (stream, event) in view.decided_after(after) {
        let cause = match event.trigger {
            Trigger::FirstUse | Trigger::Revival => continue,
            Trigger::Failover => "failover",
            Trigger::Drain => "drain",
            Trigger::Shutdown => "shutdown",
            Trigger::Rebalance | Trigger::Check => "rebalance",
            Trigger::Manual | Trigger::Forced => "operator",
        };
        if let Some((from, to)) = event.from.zip(event.decision.node).filter(|(from, to)| from != to) {
            groups.entry((from, to, cause)).or_insert((stream, 0)).1 += 1;
        }
    }
    groups.into_iter().map(|((from, to, cause), (first, count))| {
        let streams = match view.stream(first) {
            Some(stream) if count == 1 => stream.name.to_string(),
            _ => format!("{count} streams"),
        };
        Change::new("transfer", Some(to), format!("moving {streams} from node {from} to node {to} ({cause})"))
    })
}
