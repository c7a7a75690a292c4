//! Nodes at their limits, and clients that take more than their share.

mod cuts;
mod fairness;
mod forwarded_stalls;
pub mod memory;
mod overload;
mod slow_clients;
mod slow_readers;
