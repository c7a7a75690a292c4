//! Parses the command-line syntax of nodes and events: `a:4:zone=eu,b:1` and `join:c:2`, `leave:a`,
//! `drain:b`, `slots:b:3`.

use super::{Event, Named};
use headwater_node_policy::Node;

/// An invalid node or event specification.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseError(String);

const NODE: &str = "a node is NAME, NAME:SLOTS or NAME:SLOTS:LABEL=VALUE...";
const EVENT: &str = "an event is join:NODE, leave:NAME, drain:NAME or slots:NAME:SLOTS";

/// Parses a comma-separated list of nodes. A numeric name is the node's id. Other nodes get the lowest free
/// ids in order, so all must be parsed together. A bare name after a label is rejected, because it could be
/// part of the label's value.
pub fn parse_nodes(text: &str) -> Result<Vec<Named>, ParseError> {
    let mut nodes: Vec<Named> = Vec::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        if !part.contains([':', '=']) && nodes.last().is_some_and(|before| !before.node.labels.is_empty()) {
            return Err(ParseError(format!(
                "{part:?} may be a node or belong to the label before it: write {part}:1 for a node, and \
                 labels with commas in a file, for --nodes-from"
            )));
        }
        nodes.push(parse_node(part)?);
    }
    if nodes.is_empty() {
        return Err(ParseError("at least one node is required".to_owned()));
    }
    number(&mut nodes, &[]);
    Ok(nodes)
}

/// Parses an event. A joining node gets an id that neither `nodes` nor earlier events use.
pub fn parse_event(text: &str, nodes: &[Named], earlier: &[Event]) -> Result<Event, ParseError> {
    let invalid = || ParseError(format!("invalid event {text:?}: {EVENT}"));
    let (verb, rest) = text.split_once(':').ok_or_else(invalid)?;
    if rest.is_empty() {
        return Err(invalid());
    }

    match verb {
        "join" => {
            let joined = earlier.iter().filter_map(|event| match event {
                Event::Join(named) => Some(named.clone()),
                _ => None,
            });
            let taken: Vec<Named> = nodes.iter().cloned().chain(joined).collect();
            let mut node = [parse_node(rest)?];
            // A node that rejoins keeps its id.
            match taken.iter().find(|known| known.name == node[0].name) {
                Some(known) => node[0].node.id = known.node.id,
                None => number(&mut node, &taken),
            }
            let [named] = node;
            Ok(Event::Join(named))
        }
        "leave" => Ok(Event::Leave(rest.to_owned())),
        "drain" => Ok(Event::Drain(rest.to_owned())),
        "slots" => {
            let (name, slots) = rest.split_once(':').ok_or_else(invalid)?;
            Ok(Event::Slots(name.to_owned(), slots.parse().map_err(|_| invalid())?))
        }
        _ => Err(invalid()),
    }
}

/// Parses one node. Its id is 0 unless its name is numeric.
fn parse_node(text: &str) -> Result<Named, ParseError> {
    let invalid = || ParseError(format!("invalid node {text:?}: {NODE}"));
    let mut parts = text.split(':');
    let name = parts.next().filter(|name| !name.is_empty() && !name.contains('=')).ok_or_else(invalid)?;
    let mut node = Node::new(name.parse().unwrap_or(0), 1);
    for (at, part) in parts.enumerate() {
        match part.split_once('=') {
            Some((key, value)) if !key.is_empty() => {
                node.labels.insert(key.to_owned(), value.to_owned());
            }
            None if at == 0 => node.slots = part.parse().map_err(|_| invalid())?,
            _ => return Err(invalid()),
        }
    }
    Ok(Named { name: name.to_owned(), node })
}

/// Assigns ids to the nodes whose names are not numeric.
fn number(nodes: &mut [Named], taken: &[Named]) {
    let is_id = |named: &Named| named.name.parse::<u64>().is_ok();
    let mut used: Vec<u64> =
        taken.iter().chain(nodes.iter().filter(|n| is_id(n))).map(|n| n.node.id).collect();
    for named in nodes.iter_mut().filter(|named| !is_id(named)) {
        named.node.id = (1..).find(|id| !used.contains(id)).unwrap_or_default();
        used.push(named.node.id);
    }
}
