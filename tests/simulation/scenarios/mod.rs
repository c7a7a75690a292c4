//! Scripted failure scenarios whose outcome depends on timeouts, clocks or a precise interleaving.
//!
//! By default a test that uses [`scenario`] runs once, on the file WAL. `tests/run long` runs it with several
//! seeds on both WAL formats. `HEADWATER_SEED` sets the first seed. Tests that call `run` choose their own
//! seed.

mod access;
mod admin;
mod ageing;
mod append_cost;
mod archive;
mod auto_restore;
mod background_requests;
mod backup;
mod balance;
mod batches;
mod clocks;
mod compression;
mod conditional_changes;
mod defaults;
mod diagnosis;
mod distance;
mod dns;
mod endings;
mod erasure;
mod expiry;
mod failed_starts;
mod failover;
mod failover_time;
mod fairness;
mod fan_out;
mod fast_failover;
mod finished;
mod first_token;
mod forwarding;
mod half_working;
mod helpers;
mod history;
mod if_match;
mod in_flight;
mod initial_policy;
mod lost_objects;
mod memory;
mod metadata_disk;
mod no_quorum;
mod operations;
mod outages;
mod overload;
mod ownership;
mod partitions;
mod policy_settings;
mod power_cut;
mod probation;
mod producers;
mod pruning;
mod quotas;
mod readiness;
mod reads;
mod recent_in_main_store;
mod recent_segments;
mod redeployment;
mod rehearsal;
mod relays;
mod removal;
mod repairs;
mod replacement;
mod responses;
mod restarts;
mod restore;
mod retention;
mod revivals;
mod scale_to_zero;
mod short_streams;
mod single_volume;
mod slow_clients;
mod slow_readers;
mod stale_directories;
mod stale_views;
mod standby;
mod started;
mod startup;
mod storage_class;
mod store_faults;
mod store_identity;
mod stragglers;
mod subscriptions;
mod tls;
mod traffic;
mod transfers;
mod uploads;
mod versions;
mod wal;
mod wal_store;
mod webhooks;
mod zones;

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
