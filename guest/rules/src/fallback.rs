//! A `prefer` that is a list of selectors. The first choice that a node matches in full applies.

use crate::document::{Result, Value};
use crate::list::{self, List};
use crate::selector;
use headwater_policy_sdk::v3::Candidate;

pub fn compile(prefer: Option<Value>) -> Result<Vec<u8>> {
    let Some(prefer) = prefer else { return Ok(list::encode(&[])) };
    let items = prefer.one_or_more()?;
    let mut choices = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let not_a_table = |_| item.must("list tables, as in [{ zone = \"a\" }, { zone = \"b\" }]");
        let labels = item.entries().map_err(not_a_table)?;
        if !labels.is_empty() {
            choices.push(selector::compile(Some(*item))?);
        } else if index + 1 < items.len() {
            return Err(item.must("have {} only as its last choice, because it matches every node"));
        }
    }
    // One limit for the whole list, because a placement may try every choice.
    selector::check_size(prefer, choices.iter().flat_map(|choice| List(choice).iter()))?;
    Ok(list::encode(&choices))
}

/// Keeps the nodes of the first choice that has any, and returns its index. Keeps all nodes if there is none.
pub fn keep_first(nodes: &mut Vec<&Candidate>, choices: List) -> Option<usize> {
    choices.iter().position(|choice| selector::narrow(nodes, List(choice)))
}

/// Formats choices like `zone=a, else zone=b`.
pub fn describe(choices: List) -> String {
    let choices: Vec<_> = choices.iter().map(|choice| selector::describe(List(choice))).collect();
    choices.join(", else ")
}
