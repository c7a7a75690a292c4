//! Measures store requests, and infers the health of the store from them.

pub(crate) mod counters;
pub(crate) mod health;
pub(crate) mod stats;
