//! Subscriptions: their types, commands, indexes and path matching. The rules are in `apply/subscriptions.rs`.

pub(crate) mod command;
pub(crate) mod follow;
pub mod glob;
mod matching;
pub(crate) mod model;
