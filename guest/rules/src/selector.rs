//! Label selectors. A selector is a list of terms, and a term is a label key followed by its accepted values.

use crate::bytes;
use crate::document::{Result, Value};
use crate::list::{self, List};
use headwater_policy_sdk::v3::{Candidate, StreamLabels};

// These bound the fuel per candidate.
const MAX_LABELS: usize = 8;
const MAX_VALUES: usize = 32;

pub fn compile(selector: Option<Value>) -> Result<Vec<u8>> {
    let Some(selector) = selector else { return Ok(list::encode(&[])) };
    let mut terms = Vec::new();
    for label in selector.entries()? {
        let mut term = vec![label.key.into()];
        for value in label.one_or_more()? {
            term.push(value.string()?.into());
        }
        terms.push(list::encode(&term));
    }
    check_size(selector, terms.iter().map(Vec::as_slice))?;
    Ok(list::encode(&terms))
}

pub fn check_size<'a>(selector: Value, terms: impl Iterator<Item = &'a [u8]>) -> Result<()> {
    let (mut labels, mut values) = (0, 0);
    for term in terms {
        labels += 1;
        values += List(term).len() - 1;
    }
    if labels > MAX_LABELS || values > MAX_VALUES {
        return Err(selector.must(&format!("have at most {MAX_LABELS} labels and {MAX_VALUES} values")));
    }
    Ok(())
}

/// Whether a node satisfies every term.
pub fn matches(selector: List, node: &Candidate) -> bool {
    score(selector, node) == selector.len()
}

/// Keeps only the matching nodes if there are any, and returns whether there are.
pub fn narrow(nodes: &mut Vec<&Candidate>, selector: List) -> bool {
    let mut matching = nodes.clone();
    matching.retain(|node| matches(selector, node));
    if matching.is_empty() {
        return false;
    }
    *nodes = matching;
    true
}

/// Counts the terms that a node satisfies.
pub fn score(selector: List, node: &Candidate) -> usize {
    // This runs for each candidate, and comparing bytes in plain loops takes the least fuel.
    let mut score = 0;
    for index in 0..selector.len() {
        let term = List(selector.get(index));
        let key = term.get(0);
        let Some(label) = node.labels.iter().find(|label| equal(label.key.as_bytes(), key)) else { continue };
        score += usize::from((1..term.len()).any(|index| equal(term.get(index), label.value.as_bytes())));
    }
    score
}

pub fn value_of<'a>(labels: &'a StreamLabels, key: &[u8]) -> Option<&'a str> {
    let is_wanted =
        |(own, _): &(&str, &str)| own.len() == key.len() && bytes::starts_with(own.as_bytes(), key);
    labels.iter().find(is_wanted).map(|(_, value)| value)
}

/// Labels tend to differ at their end.
#[inline(always)]
fn equal(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.last() == b.last() && a == b
}

/// Formats a selector like `kind=gpu, zone=a|b`.
pub fn describe(selector: List) -> String {
    let mut text = String::new();
    for term in selector.iter().map(List) {
        if !text.is_empty() {
            text += ", ";
        }
        add_term(&mut text, term);
    }
    text
}

pub fn describe_term(term: List) -> String {
    let mut text = String::new();
    add_term(&mut text, term);
    text
}

fn add_term(text: &mut String, term: List) {
    for index in 0..term.len() {
        *text += match index {
            0 => "",
            1 => "=",
            _ => "|",
        };
        *text += term.text(index);
    }
}
