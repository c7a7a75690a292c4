//! Writes the input of a call as a scenario file. The case of a failure passes once the call no longer fails.

use super::file::TRIGGERS;
use crate::routing::{Operation, Ownership, RequestData};
use crate::trial::NodeLoad;
use headwater_node_metadata::decision::{Context, PlaceRequest, PlacementCause, Rates, Traffic, Verdict};
use headwater_node_metadata::{NodeId, least_ratio};
use std::collections::BTreeMap;

const FAILED: &str = "A call that failed on a cluster.";
const DECIDED: &str = "A decision on a cluster.";
const REBUILT: &str = "The cluster at the time of a decision, without traffic or groups.";
const ANY: &str = "expect = \"any\"";

pub(crate) fn export_placement(request: &PlaceRequest<'_>) -> String {
    placement(request, FAILED, ANY)
}

/// The case expects `verdict`. A rebuilt input has none.
pub(crate) fn export_decision(request: &PlaceRequest<'_>, verdict: Option<&Verdict>) -> String {
    match verdict.map(|verdict| expectation(request, verdict)) {
        Some(Some(expectation)) => placement(request, DECIDED, &expectation),
        Some(None) => export_placement(request),
        None => placement(request, REBUILT, ANY),
    }
}

/// `None` for a failure.
fn expectation(request: &PlaceRequest<'_>, verdict: &Verdict) -> Option<String> {
    match verdict {
        Verdict::Node(node, _) if request.candidates.iter().any(|it| it.id == *node) => {
            Some(format!("expect = {node}"))
        }
        Verdict::Refuse(_) => Some("expect = \"refused\"".to_owned()),
        Verdict::NoPreference(_) => Some(format!("{ANY}\nfallback = \"no-answer\"")),
        Verdict::Node(..) | Verdict::Fault(_) => None,
    }
}

/// The case passes once the stream gets one of the candidates, which are the nodes that the loss of `lost` leaves.
pub fn export_outage(request: &PlaceRequest<'_>, lost: &str) -> String {
    let survivors = Vec::from_iter(request.candidates.iter().map(|node| node.id.to_string()));
    let about = format!("A placement after the loss of {lost}.");
    placement(request, &about, &format!("expect = [{}]", survivors.join(", ")))
}

/// One case of a file with many, which has its own nodes and no configuration. It expects what `verdict` led to.
pub(crate) fn export_case(request: &PlaceRequest<'_>, name: &str, verdict: &Verdict) -> String {
    let expectation = match (verdict, least_ratio::choose(request.candidates)) {
        (Verdict::NoPreference(_), Some(node)) => format!(
            "expect = {node}
fallback = \"no-answer\""
        ),
        _ => expectation(request, verdict).unwrap_or_else(|| ANY.to_owned()),
    };
    let lines = [case(request, name), vec![expectation], nodes(request, "place.nodes")].concat();
    lines.join(
        "
",
    ) + "
"
}

fn placement(request: &PlaceRequest<'_>, about: &str, expectation: &str) -> String {
    let header = header(about, request.config.text());
    finish(&[header, nodes(request, "nodes"), case(request, "recorded placement")].concat(), expectation)
}

fn nodes(request: &PlaceRequest<'_>, section: &str) -> Vec<String> {
    let subject = request.subject;
    let mut lines = Vec::new();
    for node in request.candidates {
        lines.push(format!(
            "\n[[{section}]]\nid = {}\nslots = {}\nassigned = {}",
            node.id, node.slots, node.assigned
        ));
        lines.extend(table("labels", &node.labels));
        if let Some(NodeLoad { appends, bytes, open, memory, placed_since }) = node.load.map(NodeLoad::from) {
            lines.push(format!(
                "load = {{ appends = {appends}, bytes = {bytes}, open = {open}, memory = {memory}, \
                 placed_since = {placed_since} }}"
            ));
        }
    }

    let no_labels = BTreeMap::new();
    let mut others = BTreeMap::from([(subject.proposer, &subject.proposer_labels)]);
    if let Some(context) = request.context {
        others.extend(context.nodes.iter().map(|node| (node.id, &node.labels)));
        let of_group = context.group.as_ref().and_then(|group| group.traffic.as_ref());
        for (node, _) in context.traffic.iter().chain(of_group).flat_map(|traffic| &traffic.via) {
            others.entry(*node).or_insert(&no_labels);
        }
    }
    for (id, labels) in others {
        if request.candidates.iter().all(|node| node.id != id) {
            lines.push(format!("\n[[{section}]]\nid = {id}\nslots = 0 # not a candidate"));
            lines.extend(table("labels", labels));
        }
    }
    lines
}

fn case(request: &PlaceRequest<'_>, name: &str) -> Vec<String> {
    let subject = request.subject;
    let mut lines = vec![
        format!("\n[[place]]\nname = {}", quote(name)),
        format!("stream = {}", quote(&subject.name)),
        format!("id = {}", subject.id.0),
        format!("content-type = {}", quote(&subject.content_type)),
        format!("proposer = {}", subject.proposer),
    ];
    lines.extend(table("stream-labels", &subject.labels.to_map()));
    lines.extend(request.previous.map(|node| format!("previous = {node}")));
    let trigger = TRIGGERS.iter().find(|(_, trigger)| *trigger == request.trigger);
    lines.extend(trigger.map(|(name, _)| format!("trigger = \"{name}\"")));
    lines.extend(request.context.into_iter().flat_map(inputs));
    lines
}

fn inputs(context: &Context) -> Vec<String> {
    let arrivals = |traffic: &Traffic| by_node(traffic.via.iter().map(|(node, it)| (*node, rates(it))));
    let mut lines = Vec::new();
    match context.cause {
        PlacementCause::Read => lines.push("cause = \"read\"".to_owned()),
        PlacementCause::Write => lines.push("cause = \"write\"".to_owned()),
        PlacementCause::Unknown => {}
    }
    lines.extend(context.traffic.as_ref().map(|traffic| format!("traffic = {}", arrivals(traffic))));
    let loads = context.nodes.iter().filter_map(|node| Some((node.id, rates(node.load.as_ref()?))));
    lines.push(format!("load = {}", by_node(loads)));
    lines
        .push(format!("groups = {}", by_node(context.nodes.iter().map(|it| (it.id, it.groups.to_string())))));
    if let Some(group) = &context.group {
        lines.push(format!("group.streams = {}", group.streams));
        lines.extend(group.home.map(|node| format!("group.home = {node}")));
        lines.extend(group.traffic.as_ref().map(|traffic| format!("group.traffic = {}", arrivals(traffic))));
    }
    lines
}

fn by_node(entries: impl Iterator<Item = (NodeId, String)>) -> String {
    let entries: Vec<_> = entries.map(|(node, value)| format!(" {node} = {value}")).collect();
    format!("{{{} }}", entries.join(","))
}

fn rates(Rates { appends, bytes, readers }: &Rates) -> String {
    format!("{{ appends = {appends:?}, bytes = {bytes:?}, readers = {readers:?} }}")
}

pub(crate) fn export_route(
    config: &str,
    here: NodeId,
    operation: Operation,
    ownership: Ownership,
    request: RequestData,
) -> String {
    let ownership = match ownership {
        Ownership::Unregistered => quote("unregistered"),
        Ownership::Unplaced => quote("unplaced"),
        Ownership::Placed(node) => format!("{{ placed = {node} }}"),
        Ownership::Opened(node) => format!("{{ opened = {node} }}"),
        Ownership::Transferring { source, target } => format!("{{ transferring = [{source}, {target}] }}"),
        Ownership::Closed(node) => format!("{{ closed = {node} }}"),
    };
    let mut lines = header(FAILED, config);
    lines.extend([
        "\n[[route]]\nname = \"recorded route\"".to_owned(),
        format!("here = {here}"),
        format!("operation = \"{operation:?}\"").to_ascii_lowercase(),
        format!("ownership = {ownership}"),
        format!("request.path = {}", quote(&request.path)),
        format!("request.host = {}", quote(&request.host)),
    ]);
    lines.extend(request.client.map(|client| format!("request.client = \"{client}\"")));
    lines.extend(table("request.headers", &request.headers));
    lines.extend(table("stream-labels", &request.labels.to_map()));
    finish(&lines, ANY)
}

fn header(about: &str, config: &str) -> Vec<String> {
    let mut lines = vec![format!("about = {}", quote(about))];
    if config.contains("'''") || !config.chars().all(|c| is_printable(c) || c == '\n') {
        lines.push(format!("config = {}", quote(config)));
    } else if !config.is_empty() {
        lines.push(format!("config = '''\n{config}'''"));
    }
    lines
}

fn finish(lines: &[String], expectation: &str) -> String {
    format!("{}\n{expectation}\n", lines.join("\n"))
}

fn table(name: &str, entries: &BTreeMap<String, String>) -> Option<String> {
    let entries: Vec<_> =
        entries.iter().map(|(key, value)| format!("{} = {}", quote(key), quote(value))).collect();
    (!entries.is_empty()).then(|| format!("{name} = {{ {} }}", entries.join(", ")))
}

/// Returns a TOML string that is also safe to print on a terminal.
fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' | '\n' | '\r' | '\t' => quoted.extend(c.escape_default()),
            _ if is_printable(c) => quoted.push(c),
            _ => quoted += &format!("\\U{:08X}", u32::from(c)),
        }
    }
    quoted + "\""
}

fn is_printable(c: char) -> bool {
    c == ' ' || c.is_ascii_graphic() || c.is_alphanumeric()
}
