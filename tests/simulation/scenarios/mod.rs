//! Scripted failure scenarios whose outcome depends on timeouts, clocks or a precise interleaving.
//!
//! By default a test that uses [`scenario`] runs once, with seed 1 on the file WAL. `tests/run long` draws a seed,
//! and runs it with that and the next on both WAL formats. `HEADWATER_SEED` sets the first seed. Tests that call
//! `run` choose their own seed.

mod access;
mod backup;
mod balance;
mod capacity;
mod endings;
mod failover;
mod lifecycle;
mod membership;
mod network;
mod operations;
mod policies;
mod protocol;
mod reads;
mod recovery;
mod requests;
mod settings;
mod single;
mod start;
mod storage;
mod subscriptions;
mod tenants;
mod wal_store;

use crate::harness::{Cluster, Wal, run};
use anyhow::Result;
use headwater_harness::{chaos, is_long};

/// Runs a scenario on a cluster whose nodes have not been started yet.
fn scenario(test: impl AsyncFn(&mut Cluster) -> Result<()>) {
    scenario_on(Wal::Files, &test);
    if is_long() {
        scenario_on(Wal::Objects, &test);
    }
}

/// Like [`scenario`], for one WAL format only.
fn scenario_on(wal: Wal, test: impl AsyncFn(&mut Cluster) -> Result<()>) {
    for seed in (chaos::seed()..).take(if is_long() { 2 } else { 1 }) {
        println!("seed {seed}, WAL {wal:?}");
        let result = run(async { test(&mut Cluster::with_wal(seed, wal)).await });
        result.unwrap_or_else(|error| panic!("{error:#}"));
    }
}
