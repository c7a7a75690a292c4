//! The `operations` key of a route.

use crate::document::{Result, Value};
use headwater_policy_sdk::v3::Operation;

pub const NAMES: [&str; 6] = ["create", "append", "read", "tail", "inspect", "delete"];
pub const ALL: [Operation; 6] = [
    Operation::Create,
    Operation::Append,
    Operation::Read,
    Operation::Tail,
    Operation::Inspect,
    Operation::Delete,
];

/// The position of an operation in [`NAMES`].
pub fn index(operation: Operation) -> usize {
    match operation {
        Operation::Create => 0,
        Operation::Append => 1,
        Operation::Read => 2,
        Operation::Tail => 3,
        Operation::Inspect => 4,
        Operation::Delete => 5,
    }
}

/// Returns the indexes of the listed operations, or of all if the key is absent.
pub fn parse(value: Option<Value>) -> Result<Vec<usize>> {
    match value {
        Some(value) => value.one_or_more()?.into_iter().map(parse_name).collect(),
        None => Ok((0..NAMES.len()).collect()),
    }
}

fn parse_name(value: Value) -> Result<usize> {
    let name = value.string()?;
    let unknown = || format!("unknown operation \"{name}\", expected one of \"{}\"", NAMES.join("\", \""));
    NAMES.iter().position(|known| *known == name).ok_or_else(|| value.error(&unknown()))
}
