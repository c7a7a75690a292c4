//! Nodes at their limits, and clients that take more than their share.

mod cuts;
mod fairness;
pub mod memory;
mod overload;
mod slow_clients;
mod slow_readers;
