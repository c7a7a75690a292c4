//! The tests of whole clusters that `cargo test` runs. They need no program but `headwater` and a shell.

#![allow(clippy::disallowed_methods, reason = "the tests use real files, processes and sockets")]

mod cores;
mod failover;
mod hot_swap;
mod quickstart;
// The simulation needs fail points.
#[cfg(any(debug_assertions, feature = "faults"))]
mod seeds;

#[cfg(any(debug_assertions, feature = "faults"))]
#[allow(unused, clippy::unwrap_used, reason = "shared with the other simulations")]
#[path = "../simulation"]
mod simulation {
    #[path = "workloads/chaos/mod.rs"]
    pub mod chaos;
    pub mod harness;
}
#[cfg(any(debug_assertions, feature = "faults"))]
use simulation::harness;
