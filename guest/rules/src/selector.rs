//! Label selectors. A selector is a list of terms, and a term is a label key followed by its accepted values.

use crate::document::{Result, Value};
use crate::list::{self, List};
use headwater_policy_sdk::v3::Candidate;

// These bound the fuel per candidate.
const MAX_LABELS: usize = 8;
const MAX_VALUES: usize = 32;

pub fn compile(selector: Option<Value>) -> Result<Vec<u8>> {
    let Some(selector) = selector else { return Ok(list::encode(&[])) };
    let (mut terms, mut values) = (Vec::new(), 0);
    for label in selector.entries()? {
        let mut term = vec![label.key.into()];
        for value in label.one_or_more()? {
            term.push(value.string()?.into());
            values += 1;
        }
        terms.push(list::encode(&term));
    }
    if terms.len() > MAX_LABELS || values > MAX_VALUES {
        return Err(selector.must(&format!("have at most {MAX_LABELS} labels and {MAX_VALUES} values")));
    }
    Ok(list::encode(&terms))
}

/// Counts the terms that a node satisfies.
pub fn score(selector: List, node: &Candidate) -> usize {
    let satisfied = |term: &List| {
        let value = node.label(term.text(0));
        value.is_some_and(|value| (1..term.len()).any(|index| term.get(index) == value.as_bytes()))
    };
    selector.iter().map(List).filter(satisfied).count()
}

/// Formats a selector like `kind=gpu, zone=a|b`.
pub fn describe(selector: List) -> String {
    let mut text = String::new();
    for term in selector.iter().map(List) {
        for index in 0..term.len() {
            text += match index {
                0 if text.is_empty() => "",
                0 => ", ",
                1 => "=",
                _ => "|",
            };
            text += term.text(index);
        }
    }
    text
}
