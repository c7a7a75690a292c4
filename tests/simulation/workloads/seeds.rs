//! Runs the seeded workloads over ranges of seeds, and checks that a seed is reproducible.
//!
//! | Variable | Meaning |
//! | --- | --- |
//! | `HEADWATER_SEED` | The first seed |
//! | `HEADWATER_SIMULATIONS` | The number of seeds |
//! | `HEADWATER_TRACE_DIR` | A directory to write `<seed>.trace` files to |
//! | `HEADWATER_LOG` | A filter that enables the nodes' logs |

use super::chaos::{Options, Report, simulate, wal_of};
use super::{
    any_node, availability, constraints, containers, database_failover, disaster, fleet, no_retry, outages,
    replies, revivals, scale, wrong_store,
};
use crate::harness::Wal;
use headwater_node_env::sim::SHARED_MOUNT;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

/// Seeds per child process. A node is built to live as long as its process and does not free all of its
/// memory when it is dropped.
const BATCH: usize = 10;
/// The most seeds at 50 nodes in a long run. Each takes about a minute.
const MAX_LARGE_SEEDS: u64 = 10;

/// A seeded workload and the test that runs its seeds in one process.
#[derive(Clone, Copy)]
pub struct Workload {
    pub simulate: fn(u64, Options) -> Report,
    test: &'static str,
}

pub const CHAOS: Workload = Workload { simulate, test: "a_few_seeds_pass" };
pub const ANY_NODE: Workload = Workload { simulate: any_node::simulate, test: "a_few_any_node_seeds_pass" };
pub const NO_RETRY: Workload = Workload { simulate: no_retry::simulate, test: "a_few_no_retry_seeds_pass" };
pub const AVAILABILITY: Workload =
    Workload { simulate: availability::simulate, test: "a_few_availability_seeds_pass" };
pub const FLEET: Workload = Workload { simulate: fleet::simulate, test: "a_few_fleet_seeds_pass" };
pub const SCALE: Workload = Workload { simulate: scale::simulate_small, test: "a_few_scale_seeds_pass" };
pub const LARGE_SCALE: Workload =
    Workload { simulate: scale::simulate_large, test: "a_few_large_scale_seeds_pass" };
pub const CONTAINERS: Workload =
    Workload { simulate: containers::simulate, test: "a_few_container_seeds_pass" };
pub const DISASTER: Workload = Workload { simulate: disaster::simulate, test: "a_few_disasters_pass" };
pub const WAL_STORES: Workload =
    Workload { simulate: disaster::wal_stores::simulate, test: "a_few_wal_store_disasters_pass" };
pub const CONSTRAINTS: Workload =
    Workload { simulate: constraints::simulate, test: "a_few_constrained_seeds_pass" };
pub const LABELS: Workload =
    Workload { simulate: constraints::simulate_labels, test: "a_few_label_seeds_pass" };
pub const OUTAGES: Workload = Workload { simulate: outages::simulate, test: "a_few_outage_seeds_pass" };
pub const REVIVALS: Workload = Workload { simulate: revivals::simulate, test: "a_few_revival_seeds_pass" };
pub const WRONG_STORE: Workload =
    Workload { simulate: wrong_store::simulate, test: "a_few_wrong_stores_pass" };
pub const REPLIES: Workload = Workload { simulate: replies::simulate, test: "a_few_reply_seeds_pass" };
pub const DATABASE_FAILOVER: Workload =
    Workload { simulate: database_failover::simulate, test: "a_few_database_failovers_pass" };

const OTHER_WORKLOADS: [Workload; 15] = [
    ANY_NODE,
    NO_RETRY,
    AVAILABILITY,
    FLEET,
    SCALE,
    CONTAINERS,
    DISASTER,
    WAL_STORES,
    CONSTRAINTS,
    LABELS,
    OUTAGES,
    REVIVALS,
    WRONG_STORE,
    REPLIES,
    DATABASE_FAILOVER,
];

fn seeds(first: u64, count: u64) -> Range<u64> {
    let variable = |name, default| std::env::var(name).map_or(default, |value| value.parse().expect(name));
    let first = variable("HEADWATER_SEED", first);
    first..first + variable("HEADWATER_SIMULATIONS", count)
}

fn replay_command(workload: Workload, seeds: &Range<u64>) -> String {
    format!(
        "HEADWATER_SEED={} HEADWATER_SIMULATIONS={} tests/run --test simulation --run-ignored all {}",
        seeds.start,
        seeds.end - seeds.start,
        workload.test
    )
}

/// Runs seeds in a child process. The error is its output.
fn run_in_child(workload: Workload, seeds: Range<u64>, trace_dir: Option<&Path>) -> Result<(), String> {
    let output = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            &format!("workloads::seeds::{}", workload.test),
            "--include-ignored",
            "--nocapture",
        ])
        .env("HEADWATER_SEED", seeds.start.to_string())
        .env("HEADWATER_SIMULATIONS", (seeds.end - seeds.start).to_string())
        .envs(trace_dir.map(|dir| ("HEADWATER_TRACE_DIR", dir)))
        .output()
        .unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.success() && seeds.clone().all(|seed| stdout.contains(&format!("seed {seed} passed"))) {
        return Ok(());
    }
    Err(format!("`{}` failed ({}):\n{stderr}", replay_command(workload, &seeds), output.status))
}

#[test]
fn a_few_seeds_pass() {
    run_here(CHAOS, seeds(2, 2));
}

#[test]
fn a_few_any_node_seeds_pass() {
    run_here(ANY_NODE, seeds(1, 4));
}

#[test]
fn a_few_no_retry_seeds_pass() {
    run_here(NO_RETRY, seeds(3, 3));
}

#[test]
fn a_few_availability_seeds_pass() {
    run_here(AVAILABILITY, seeds(1, 4));
}

#[test]
fn a_few_fleet_seeds_pass() {
    run_here(FLEET, seeds(1, 2));
}

#[test]
fn a_few_scale_seeds_pass() {
    run_here(SCALE, seeds(1, 1));
}

#[test]
#[ignore = "long"]
fn a_few_large_scale_seeds_pass() {
    run_here(LARGE_SCALE, seeds(1, 1));
}

#[test]
fn a_few_container_seeds_pass() {
    run_here(CONTAINERS, seeds(1, 2));
}

#[test]
fn a_few_disasters_pass() {
    run_here(DISASTER, seeds(6, 2));
}

#[test]
fn a_few_wal_store_disasters_pass() {
    run_here(WAL_STORES, seeds(1, 3));
}

#[test]
fn a_few_constrained_seeds_pass() {
    run_here(CONSTRAINTS, seeds(1, 2));
}

#[test]
fn a_few_label_seeds_pass() {
    run_here(LABELS, seeds(1, 2));
}

#[test]
fn a_few_outage_seeds_pass() {
    run_here(OUTAGES, seeds(1, 3));
}

#[test]
fn a_few_revival_seeds_pass() {
    run_here(REVIVALS, seeds(1, 2));
}

#[test]
fn a_few_wrong_stores_pass() {
    run_here(WRONG_STORE, seeds(1, 2));
}

#[test]
fn a_few_reply_seeds_pass() {
    run_here(REPLIES, seeds(1, 3));
}

#[test]
fn a_few_database_failovers_pass() {
    run_here(DATABASE_FAILOVER, seeds(1, 4));
}

/// Runs seeds in this process. Unless the variables choose the seeds, the last one must also give the same trace in a
/// process of its own, so a trace can depend neither on the process nor on what ran before it.
fn run_here(workload: Workload, seeds: Range<u64>) {
    let trace_dir = std::env::var_os("HEADWATER_TRACE_DIR");
    let compared = std::env::var_os("HEADWATER_SEED").is_none().then(|| seeds.end - 1);
    let mut failed = Vec::new();
    for seed in seeds {
        let trace = trace_dir.is_some() || compared == Some(seed);
        let report = (workload.simulate)(seed, Options { trace, bug: None });
        if let Some(dir) = &trace_dir {
            std::fs::create_dir_all(dir).unwrap();
            std::fs::write(Path::new(dir).join(format!("{seed}.trace")), report.trace.join("\n")).unwrap();
        }
        match report.result {
            Ok(()) => {
                println!("seed {seed} passed");
                if compared == Some(seed) {
                    assert_same_trace(workload, seed, &report.trace);
                }
            }
            Err(error) => {
                eprintln!(
                    "seed {seed} failed: {error:#}\nreplay: {}",
                    replay_command(workload, &(seed..seed + 1))
                );
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[test]
#[ignore = "long"]
fn many_seeds_pass() {
    run_in_parallel(CHAOS, seeds(1, 1_000));
}

#[test]
#[ignore = "long"]
fn many_any_node_seeds_pass() {
    run_in_parallel(ANY_NODE, seeds(1, 500));
}

#[test]
#[ignore = "long"]
fn many_no_retry_seeds_pass() {
    run_in_parallel(NO_RETRY, seeds(1, 300));
}

#[test]
#[ignore = "long"]
fn many_availability_seeds_pass() {
    run_in_parallel(AVAILABILITY, seeds(1, 1_000));
}

#[test]
#[ignore = "long"]
fn many_fleet_seeds_pass() {
    run_in_parallel(FLEET, seeds(1, 500));
}

#[test]
#[ignore = "long"]
fn many_scale_seeds_pass() {
    run_in_parallel(SCALE, seeds(1, 100));
}

#[test]
#[ignore = "long"]
fn many_large_scale_seeds_pass() {
    let Range { start, end } = seeds(1, MAX_LARGE_SEEDS);
    run_in_batches(LARGE_SCALE, start..end.min(start + MAX_LARGE_SEEDS), 1);
}

#[test]
#[ignore = "long"]
fn many_container_seeds_pass() {
    run_in_parallel(CONTAINERS, seeds(1, 500));
}

#[test]
#[ignore = "long"]
fn many_disasters_pass() {
    run_in_parallel(DISASTER, seeds(1, 500));
}

#[test]
#[ignore = "long"]
fn many_wal_store_disasters_pass() {
    run_in_parallel(WAL_STORES, seeds(1, 500));
}

#[test]
#[ignore = "long"]
fn many_constrained_seeds_pass() {
    run_in_parallel(CONSTRAINTS, seeds(1, 500));
}

#[test]
#[ignore = "long"]
fn many_label_seeds_pass() {
    run_in_parallel(LABELS, seeds(1, 200));
}

#[test]
#[ignore = "long"]
fn many_revival_seeds_pass() {
    run_in_parallel(REVIVALS, seeds(1, 100));
}

#[test]
#[ignore = "long"]
fn many_outage_seeds_pass() {
    run_in_parallel(OUTAGES, seeds(1, 50));
}

#[test]
#[ignore = "long"]
fn many_wrong_stores_pass() {
    run_in_parallel(WRONG_STORE, seeds(1, 300));
}

#[test]
#[ignore = "long"]
fn many_reply_seeds_pass() {
    run_in_parallel(REPLIES, seeds(1, 200));
}

#[test]
#[ignore = "long"]
fn many_database_failovers_pass() {
    run_in_parallel(DATABASE_FAILOVER, seeds(1, 500));
}

fn run_in_parallel(workload: Workload, seeds: Range<u64>) {
    run_in_batches(workload, seeds, BATCH);
}

/// Runs `size` seeds in each child process, with one child for each core.
fn run_in_batches(workload: Workload, seeds: Range<u64>, size: usize) {
    let batches = seeds.clone().step_by(size).map(|first| first..seeds.end.min(first + size as u64));
    let (batches, failed) = (Mutex::new(batches), Mutex::new(Vec::new()));
    let next_batch = || batches.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(batch) = next_batch() {
                    match run_in_child(workload, batch.clone(), None) {
                        Ok(()) => println!("seeds {batch:?} passed"),
                        Err(output) => {
                            eprintln!("{output}");
                            failed.lock().unwrap().push(batch);
                        }
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "failed batches: {failed:?}");
}

/// Runs the seed in a child process, and compares its trace with `ours`.
fn assert_same_trace(workload: Workload, seed: u64, ours: &[String]) {
    let dir = tempfile::tempdir().unwrap();
    run_in_child(workload, seed..seed + 1, Some(dir.path())).unwrap_or_else(|output| panic!("{output}"));
    let theirs = std::fs::read_to_string(dir.path().join(format!("{seed}.trace"))).unwrap();

    for (index, (ours, theirs)) in ours.iter().zip(theirs.lines()).enumerate() {
        assert_eq!(ours, theirs, "the traces of seed {seed} diverge at event {index}");
    }
    assert_eq!(ours.len(), theirs.lines().count(), "the traces of seed {seed} differ in length");
    for kind in [" net ", " disk ", " store "] {
        assert!(theirs.contains(kind), "seed {seed} recorded no{kind}events");
    }
    println!("seed {seed}: {} identical events", ours.len());
}

/// Returns the seed's trace, which must be the same in a process of its own.
fn reproduce(workload: Workload, seed: u64) -> Vec<String> {
    let trace = (workload.simulate)(seed, Options { trace: true, bug: None }).trace;
    assert_same_trace(workload, seed, &trace);
    trace
}

/// Also checks that the traces cover faults, responses and the seed's form of WAL.
fn assert_chaos_is_reproducible(seeds: Range<u64>) {
    for seed in seeds {
        let trace = reproduce(CHAOS, seed).join("\n");
        for kind in [" fault ", " history "] {
            assert!(trace.contains(kind), "seed {seed} recorded no{kind}events");
        }
        assert_eq!(trace.contains(&format!(" sync {SHARED_MOUNT}/")), wal_of(seed) == Wal::Files);
        assert_eq!(trace.contains(" put wal/"), wal_of(seed) == Wal::Objects);
    }
}

#[test]
fn a_seed_gives_the_same_trace_in_two_processes() {
    assert_chaos_is_reproducible(5..7);
}

#[test]
#[ignore = "long"]
fn many_seeds_give_the_same_trace_in_two_processes() {
    let first = seeds(1, 0).start;
    assert_chaos_is_reproducible(first..first + 20);

    for workload in OTHER_WORKLOADS {
        println!("{}", workload.test);
        for seed in first..first + 5 {
            reproduce(workload, seed);
        }
    }
    reproduce(LARGE_SCALE, first);
}
