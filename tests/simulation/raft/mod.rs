//! Complete Raft members in one process, with a simulated clock, network and disks.

mod bootstrap;
mod consistency;
mod copied_directories;
mod disks;
mod footprint;
mod harness;
mod interleavings;
mod lifecycle;
mod liveness;
mod proposals;
mod real;
mod storage;
mod upgrades;
