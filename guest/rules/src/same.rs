//! The `same` key, which requires a node to have some of the stream's labels.

use crate::document::{Result, Value};
use crate::list::{self, List};
use crate::selector;
use headwater_policy_sdk::v3::StreamLabels;

/// Bounds the fuel per candidate.
const MAX_LABELS: usize = 4;

/// Returns the list of the labels' keys.
pub fn compile(same: Option<Value>) -> Result<Vec<u8>> {
    let Some(same) = same else { return Ok(list::encode(&[])) };
    let mut keys = Vec::new();
    for item in same.one_or_more()? {
        let key = item.string().ok().filter(|key| !key.is_empty() && !key.contains(['=', ',', ' ']));
        keys.push(
            key.ok_or_else(|| item.must("list the keys of labels, as in [\"region\", \"pool\"]"))?.into(),
        );
    }

    if keys.len() > MAX_LABELS {
        return Err(same.must(&format!("have at most {MAX_LABELS} labels")));
    }
    Ok(list::encode(&keys))
}

/// The selector of the nodes that have the stream's value for each key. The error is a key that the stream lacks.
pub fn selector<'a>(keys: List<'a>, labels: &StreamLabels) -> std::result::Result<Vec<u8>, &'a str> {
    let mut terms = Vec::new();
    for index in 0..keys.len() {
        let value = selector::value_of(labels, keys.get(index)).ok_or_else(|| keys.text(index))?;
        terms.push(list::encode(&[keys.get(index).to_vec(), value.into()]));
    }
    Ok(list::encode(&terms))
}
