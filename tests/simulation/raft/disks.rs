//! A member with a full disk stops. A slow disk causes no election or eviction. `HEADWATER_SLOW_SECONDS` sets
//! how long disks are slow.

use super::harness::*;
use headwater_node_env::sim::World;
use headwater_node_raft::{Fatal, Settings};
use std::time::Duration;

/// Cases: RFT-04.
#[test]
fn full_disk_stops_only_its_member() {
    run(async {
        let world = World::new(503);
        let (mut nodes, mut setup) = three(&world, small).await;
        // The leader, a follower, and the leader in the middle of a snapshot.
        for case in 0..3 {
            let lead = leader(&nodes);
            let at = if case == 1 { (lead + 1) % 3 } else { lead };
            if case == 2 {
                world.disk(&nodes[at].name).fail_sync("building.tmp", 0);
            } else {
                world.disk(&nodes[at].name).set_full(true);
            }
            for i in 0..60 {
                let _ = nodes[lead].metadata.propose(create(&format!("/no-room/{case}/{i}"))).await;
                if nodes[at].metadata.fatal().borrow().is_some() {
                    break;
                }
            }
            until(|| nodes[at].metadata.fatal().borrow().is_some()).await;
            let fatal = nodes[at].metadata.fatal().borrow().clone();
            assert!(matches!(fatal, Some(Fatal::Disk(_) | Fatal::Raft(_))), "{fatal:?}");
            let out = nodes.remove(at);
            out.metadata.shutdown().await;
            world.kill(&out.name);
            let started_at = tokio::time::Instant::now();
            for node in &nodes {
                node.create_stream(&format!("/room/{case}/{}", node.name)).await;
            }
            assert!(started_at.elapsed() < Duration::from_secs(10), "{:?}", started_at.elapsed());
            world.disk(&out.name).set_full(false);
            setup.join = nodes.iter().map(|node| format!("{}:4637", node.name)).collect();
            nodes.insert(at, start(&world, &out.name, &setup).await);
            assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        }
    });
}

fn small(settings: &mut Settings) {
    settings.snapshot_every = 25;
    settings.keep_entries = 5;
}

fn evicting(settings: &mut Settings) {
    settings.evict = true;
}

/// The result of a run with slow disks.
struct SlowDiskReport {
    elections: u64,
    succeeded: usize,
    slowest: Duration,
    slow_batches: u64,
    evictions: u64,
}

fn seconds() -> u64 {
    headwater_harness::scale("HEADWATER_SLOW_SECONDS", 20, 120)
}

/// Creates streams through every member while the leader's disk, or all disks, are slow.
async fn run_with_slow_disks(seed: u64, flush: Duration, all: bool) -> SlowDiskReport {
    let world = World::new(seed);
    let (nodes, _) = three(&world, evicting).await;
    let lead = leader(&nodes);
    let term = nodes[lead].metadata.status().term;
    for (at, node) in nodes.iter().enumerate() {
        if all || at == lead {
            world.disk(&node.name).set_slow(flush);
        }
    }
    let end = tokio::time::Instant::now() + Duration::from_secs(seconds());
    let creating = nodes.iter().map(|node| async move {
        let (mut succeeded, mut slowest) = (0, Duration::ZERO);
        for number in 0.. {
            let started_at = tokio::time::Instant::now();
            if started_at >= end {
                break;
            }
            if node.metadata.propose(create(&format!("/{}/{number}", node.name))).await.is_ok() {
                succeeded += 1;
                slowest = slowest.max(started_at.elapsed());
            }
            tokio::time::sleep(Duration::from_millis(600)).await;
        }
        (succeeded, slowest)
    });
    let done = futures_util::future::join_all(creating).await;
    let last = nodes.iter().map(|node| node.metadata.status().term).max().unwrap();
    let counters: Vec<_> = nodes.iter().map(|node| node.metadata.status().counters).collect();
    assert!(counters.iter().all(|it| it.log_batches > 0));
    assert!(counters[lead].log_batch_micros >= counters[lead].log_batches_slow * 200_000);
    for node in &nodes {
        world.disk(&node.name).set_slow(Duration::ZERO);
    }
    assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    SlowDiskReport {
        elections: last - term,
        succeeded: done.iter().map(|(succeeded, _)| succeeded).sum(),
        slowest: done.iter().map(|(_, slowest)| *slowest).max().unwrap(),
        slow_batches: counters.iter().map(|it| it.log_batches_slow).sum(),
        evictions: counters.iter().map(|it| it.evictions_proposed).sum(),
    }
}

/// Cases: RFT-05.
#[test]
fn slow_leader_disk_causes_no_election_or_delay() {
    run(async {
        for (seed, flush) in [(521, 200), (522, 1_000), (523, 4_000)] {
            let flush = Duration::from_millis(flush);
            let seen = run_with_slow_disks(seed, flush, false).await;
            assert!(seen.slow_batches > 0, "{flush:?}: no slow batch was counted");
            assert_eq!((seen.elections, seen.evictions), (0, 0), "{flush:?}");
            // The two followers form a quorum without the leader's disk.
            assert!(seen.slowest < Duration::from_secs(1), "{flush:?}: {:?}", seen.slowest);
            assert!(seen.succeeded as u64 > 3 * seconds(), "{flush:?}: {}", seen.succeeded);
        }
    });
}

/// Cases: RFT-05.
#[test]
fn slow_disks_cause_no_election_or_eviction() {
    run(async {
        for (seed, flush) in [(524, 200), (525, 1_000), (526, 4_000)] {
            let flush = Duration::from_millis(flush);
            let seen = run_with_slow_disks(seed, flush, true).await;
            assert!(seen.slow_batches > 0, "{flush:?}: no slow batch was counted");
            assert_eq!((seen.elections, seen.evictions), (0, 0), "{flush:?}");
            assert!(seen.slowest <= flush * 6 + Duration::from_secs(1), "{flush:?}: {:?}", seen.slowest);
            assert!(seen.succeeded as u64 >= seconds() / 10, "{flush:?}: {}", seen.succeeded);
        }
    });
}
