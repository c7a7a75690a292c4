//! Deterministic simulation: complete nodes in one process, with a simulated clock, network, disks and object
//! store.
//!
//! - `harness/`: the simulated cluster; `executor.rs` explains the scheduling
//! - `raft/`: Raft members without the rest of a node
//! - `scenarios/`: scripted tests, one folder per subject
//! - `workloads/`: random faults under load; `seeds.rs` explains how to replay a run

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests use tokio's paused clock directly")]

mod harness;
mod raft;
mod scenarios;
mod workloads;
