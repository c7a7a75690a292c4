//! Events in a member's lifetime: partitions, slow links, wrong addresses, replacement, a failed apply and
//! shutdown.

use super::harness::*;
use headwater_node_env::sim::World;
use headwater_node_metadata::decision::{PlaceRequest, Verdict};
use headwater_node_metadata::{Command, Digest, Needs, NodeId, Placement, sha256};
use headwater_node_raft::Settings;
use headwater_node_transport::PeerError;
use http_body_util::{BodyExt, Full};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

/// Cases: RFT-06.
#[test]
fn rejoining_member_causes_no_election() {
    run(async {
        let world = World::new(501);
        let (nodes, _) = three(&world, |_| {}).await;
        let at = (0..3).find(|i| !nodes[*i].is_leader()).unwrap();
        let lead = leader(&nodes);
        let name = nodes[at].name.clone();
        let others: Vec<String> = nodes.iter().map(|n| n.name.clone()).filter(|n| *n != name).collect();
        let term = nodes[lead].metadata.status().term;
        others.iter().for_each(|other| world.cut(&name, other));
        nodes[lead].create_stream("/meanwhile").await;
        tokio::time::sleep(Duration::from_secs(120)).await;
        others.iter().for_each(|other| world.heal(&name, other));
        nodes[at].metadata.barrier().await.unwrap();
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        assert_eq!(nodes[lead].metadata.status().term, term);
        assert!(nodes[lead].is_leader());
        nodes[at].create_stream("/back").await;
    });
}

/// Cases: RFT-06.
#[test]
fn one_way_and_flapping_partitions_converge() {
    run(async {
        let world = World::new(502);
        let (nodes, _) = three(&world, |_| {}).await;
        let lead = leader(&nodes);
        let other = nodes[(lead + 1) % 3].name.clone();
        let mut succeeded = 0;
        for round in 0..10 {
            match round % 2 {
                // First the leader can only send, then it can only receive.
                0 if round % 4 == 0 => world.cut_one_way(&other, &nodes[lead].name),
                0 => world.cut_one_way(&nodes[lead].name, &other),
                _ => world.heal(&other, &nodes[lead].name),
            }
            for node in &nodes {
                succeeded += usize::from(
                    node.metadata.propose(create(&format!("/{round}/{}", node.name))).await.is_ok(),
                );
            }
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
        assert!(succeeded >= 20, "{succeeded}");
        until(|| nodes.iter().filter(|node| node.is_leader()).count() == 1).await;
        for node in &nodes {
            node.metadata.barrier().await.unwrap();
        }
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

/// Cases: RFT-07.
#[test]
fn unreachable_member_stays_a_learner() {
    run(async {
        let world = World::new(504);
        let (nodes, setup) = three(&world, |_| {}).await;
        let wrong = |settings: &mut Settings| {
            settings.advertise = Some("nowhere:1".to_owned());
            settings.join_deadline = Duration::from_secs(15);
        };
        let joined =
            start_bare(&world, "n4", &super::harness::Setup { change: wrong, ..setup.clone() }).await;
        let why = joined.err().expect("an unreachable member joined").to_string();
        assert!(why.contains("nowhere:1"), "{why}");
        let status = nodes[0].metadata.status();
        assert_eq!(status.voters.len(), 3);
        assert!(status.learners.iter().any(|member| member.node == NodeId(4)));
        for node in &nodes {
            node.create_stream(&format!("/fine/{}", node.name)).await;
        }
        // The same directory with the right address.
        world.kill("n4");
        let fourth = start(&world, "n4", &setup).await;
        assert_converged(&[&nodes[0], &nodes[1], &nodes[2], &fourth]).await;
    });
}

fn evicting(settings: &mut Settings) {
    settings.evict = true;
    settings.evict_after = Duration::from_secs(1);
}

/// Creates streams through a member until `stop` is set. Returns the highest latency.
async fn create_until_stopped(node: &Node, stop: &Cell<bool>) -> Duration {
    let mut longest = Duration::ZERO;
    for number in 0.. {
        if stop.get() {
            break;
        }
        let started_at = tokio::time::Instant::now();
        while node.metadata.propose(create(&format!("/creating/{number}"))).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        longest = longest.max(started_at.elapsed());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    longest
}

/// Cases: RFT-07.
#[test]
fn dead_member_is_replaced_by_earlier_or_later_learner() {
    run(async {
        for before in [false, true] {
            let world = World::new(530 + u64::from(before));
            let (nodes, setup) = three(&world, evicting).await;
            let lead = leader(&nodes);
            // A follower, then the leader.
            let dead = &nodes[if before { lead } else { (lead + 1) % 3 }];
            let alive = &nodes[(lead + 2) % 3];
            let stop = Cell::new(false);
            let changing = async {
                let mut joined = Vec::new();
                if before {
                    joined.push(start(&world, "n4", &setup).await);
                }
                world.kill(&dead.name);
                if !before {
                    joined.push(start(&world, "n4", &setup).await);
                }
                let status = || alive.metadata.status();
                until(|| status().voters.iter().any(|member| member.node == NodeId(4))).await;
                // Two members join concurrently.
                let (fifth, sixth) = tokio::join!(start(&world, "n5", &setup), start(&world, "n6", &setup));
                joined.extend([fifth, sixth]);
                // The dead member is eventually removed.
                let gone = dead.metadata.me();
                until(|| !status().voters.contains(&gone) && !status().learners.contains(&gone)).await;
                assert_eq!((status().voters.len(), status().learners.len()), (3, 2));
                stop.set(true);
                joined
            };
            let (longest, joined) = tokio::join!(create_until_stopped(alive, &stop), changing);
            assert!(longest < Duration::from_secs(5), "{longest:?}");
            let others = nodes.iter().filter(|node| node.name != dead.name);
            assert_converged(&others.chain(&joined).collect::<Vec<_>>()).await;
            // It restarts with its old directory and rejoins as a learner.
            let back = start(&world, &dead.name, &setup).await;
            assert_eq!(back.metadata.me(), dead.metadata.me());
            assert_converged(&[alive, &back, &joined[0]]).await;
        }
    });
}

/// Its first response arrives after the leader's next reconciliation.
///
/// Cases: RFT-07.
#[test]
fn new_learner_is_not_removed_as_dead() {
    run(async {
        let world = World::new(535);
        let (nodes, setup) = three(&world, evicting).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        for node in ["n1", "n2", "n3"] {
            world.delay(node, "n4", Duration::from_millis(100));
            world.delay("n4", node, Duration::from_millis(100));
        }
        let changes =
            || nodes.iter().map(|node| node.metadata.status().counters.membership_changes).sum::<u64>();
        let before = changes();
        let fourth = start(&world, "n4", &setup).await;
        assert_eq!(changes() - before, 1, "expected only the addition");
        assert_converged(&[&nodes[0], &fourth]).await;
    });
}

/// Cases: RFT-07.
#[test]
fn join_completes_when_the_quorum_returns() {
    run(async {
        let world = World::new(533);
        let (nodes, setup) = three(&world, evicting).await;
        let lead = leader(&nodes);
        let (dead, restarts) = (&nodes[(lead + 1) % 3], &nodes[(lead + 2) % 3]);
        world.kill(&dead.name);
        let joining = start(&world, "n4", &setup);
        let losing = async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            world.kill(&restarts.name);
            let started_at = tokio::time::Instant::now();
            assert!(nodes[lead].metadata.propose(create("/meanwhile")).await.is_err());
            assert!(
                started_at.elapsed() < Duration::from_secs(12),
                "the proposal hung: {:?}",
                started_at.elapsed()
            );
            start(&world, &restarts.name, &setup).await
        };
        let (fourth, back) = tokio::join!(joining, losing);
        until(|| fourth.metadata.status().voters.contains(&fourth.metadata.me())).await;
        assert_converged(&[&nodes[lead], &fourth, &back]).await;
    });
}

/// Cases: RFT-07.
#[test]
fn interrupted_swap_of_voters_is_completed() {
    run(async {
        let world = World::new(535);
        let (nodes, joining) = three(&world, |_| {}).await;
        let learner = start(&world, "n4", &joining).await;
        for follower in ["n2", "n3", "n4"] {
            world.delay(follower, "n1", Duration::from_millis(50));
        }
        // Kill the leader after the first of the swap's two entries, which has the old and the new voters.
        let voters = || nodes[1].metadata.status().voters.len();
        let dying = async {
            until(|| voters() == 4).await;
            assert!(nodes[0].is_leader());
            world.kill("n1");
        };
        tokio::join!(nodes[2].metadata.announce_stop(), dying);
        until(|| voters() == 3).await;
        let survivors = [&nodes[1], &nodes[2], &learner];
        until(|| survivors.iter().any(|node| node.metadata.status().counters.membership_changes > 0)).await;
        world.kill("n3");
        learner.create_stream("/goes-on").await;
    });
}

/// Cases: RFT-07.
#[test]
fn interrupted_promotion_is_completed() {
    run(async {
        let world = World::new(534);
        let founding = Setup { join: Vec::new(), ..Setup::default() };
        let first = start(&world, "n1", &founding).await;
        let cluster = Some(first.metadata.status().cluster);
        let joining = Setup { cluster, ..Setup::default() };
        let second = start(&world, "n2", &joining).await;
        until(|| second.metadata.status().voters.len() == 2).await;
        for (a, b) in [("n1", "n2"), ("n1", "n3"), ("n2", "n3")] {
            world.delay(a, b, Duration::from_millis(20));
            world.delay(b, a, Duration::from_millis(20));
        }
        // Kill the leader while the promotion is in flight.
        let dying = async {
            until(|| second.metadata.status().voters.len() == 3).await;
            world.kill("n1");
        };
        let (third, ()) = tokio::join!(start_bare(&world, "n3", &joining), dying);
        let (third, ..) = third.unwrap();
        let join = vec!["n2:4637".to_owned()];
        let first = start(&world, "n1", &Setup { join, ..joining }).await;
        let members = [&first.metadata, &second.metadata, &third];
        until(|| members.iter().all(|member| member.status().voters.len() == 3)).await;
        // Any two of the three form a quorum.
        world.kill("n2");
        first.create_stream("/goes-on").await;
    });
}

/// Snapshot size in megabytes. A large cluster has 200.
fn megabytes() -> u64 {
    std::env::var("HEADWATER_SNAPSHOT_MB").ok().and_then(|megabytes| megabytes.parse().ok()).unwrap_or(7)
}

/// Cases: RFT-11.
#[test]
fn snapshot_transfer_resumes_after_a_reset() {
    run(async {
        let world = World::new(505);
        let small = |settings: &mut Settings| {
            settings.snapshot_every = 10;
            settings.keep_entries = 2;
        };
        let (mut nodes, setup) = three(&world, small).await;
        let needed = nodes[2].metadata.status().last_log;
        world.kill("n3");
        nodes.pop();
        for batch in 0..megabytes() * 6 {
            let names: Vec<String> = (0..200).map(|i| format!("/{batch}/{i}/{}", "x".repeat(900))).collect();
            let load =
                names.iter().map(|name| nodes[usize::from(batch % 2 == 0)].metadata.propose(create(name)));
            assert!(futures_util::future::join_all(load).await.iter().all(Result::is_ok));
        }
        until(|| nodes.iter().all(|node| node.metadata.status().purged > Some(needed))).await;
        let last = nodes[0].metadata.status().applied;
        // About five megabytes a second.
        for other in ["n1", "n2"] {
            world.delay(other, "n3", Duration::from_millis(13));
        }
        let bare = start_bare(&world, "n3", &setup).await.unwrap().0;
        let breaking = async {
            for _ in 0..6 {
                tokio::time::sleep(Duration::from_millis(megabytes() * 40)).await;
                world.reset("n1", "n3");
                world.reset("n2", "n3");
            }
        };
        let arriving = until(|| bare.status().applied >= last);
        tokio::join!(breaking, arriving);
        let counters = bare.status().counters;
        let sent = nodes.iter().map(|node| node.metadata.status().counters.snapshot_chunks_sent).sum::<u64>();
        assert!(counters.snapshot_chunks_received >= megabytes(), "{counters:?}");
        // The overhead is at most a tenth of the names, and each reset repeats one chunk.
        let most = megabytes() * 11 / 10 + 8;
        assert!(counters.snapshot_chunks_received <= most, "the transfer restarted: {counters:?} of {sent}");
        assert_eq!(counters.snapshots_installed, 1);
    });
}

/// Simulates a bug in placement.
struct Panicking;

impl Placement for Panicking {
    fn decide(&self, _: &PlaceRequest<'_>) -> Verdict {
        panic!("a bug in placement")
    }
    headwater_node_metadata::plain_placement!();
    fn engine(&self) -> Digest {
        headwater_node_metadata::NativePlacement.engine()
    }
}

/// Cases: RFT-12.
#[test]
fn failed_apply_stops_only_its_member() {
    run(async {
        let world = World::new(506);
        let (mut nodes, setup) = three(&world, |_| {}).await;
        world.kill("n2");
        nodes.remove(1);
        let broken = Setup { placement: || Arc::new(Panicking), ..setup };
        let second = start(&world, "n2", &broken).await;
        let component = bytes::Bytes::from_static(b"\0asm");
        let put = Command::PutPolicy {
            name: "p".into(),
            version: "1".into(),
            needs: Needs::default(),
            component: component.clone(),
        };
        nodes[0].metadata.propose(put).await.unwrap();
        nodes[0]
            .metadata
            .propose(Command::ActivatePolicy { policy: sha256(&component), after: None })
            .await
            .unwrap();
        let stream = nodes[0].create_stream("/placed").await;
        let waiting = (0..20).map(|i| second.metadata.propose(create(&format!("/w/{i}"))));
        let waiting: Vec<_> = waiting.collect();
        let placed = nodes[0].metadata.propose(Command::Place { stream });
        let started_at = tokio::time::Instant::now();
        let (placed, outcomes) = tokio::join!(placed, futures_util::future::join_all(waiting));
        placed.unwrap();
        assert!(started_at.elapsed() <= Duration::from_secs(10));
        assert_eq!(outcomes.len(), 20);
        until(|| second.metadata.fatal().borrow().is_some()).await;
        nodes[1].create_stream("/others-go-on").await;
    });
}

#[test]
fn leader_hands_over_on_shutdown() {
    run(async {
        let world = World::new(507);
        let (mut nodes, _) = three(&world, |_| {}).await;
        let old = nodes.remove(leader(&nodes));
        old.metadata.shutdown().await;
        let started_at = tokio::time::Instant::now();
        nodes[0].create_stream("/soon").await;
        assert!(started_at.elapsed() < Duration::from_millis(400), "{:?}", started_at.elapsed());
    });
}

/// A later process of the node registers with an empty directory. The first exits before or after the new
/// member is promoted.
///
/// Cases: RFT-07.
#[test]
fn moving_a_node_keeps_the_quorum() {
    run(async {
        for (count, moves, voters) in [(1, 0, 3), (1, 0, 1), (2, 0, 3), (2, 1, 3)] {
            for later in [0, 1] {
                let world = World::new(511);
                let change: fn(&mut Settings) = match voters {
                    1 => |settings: &mut Settings| settings.voters = 1,
                    _ => |_: &mut Settings| {},
                };
                let (nodes, setup) = bootstrap(&world, count, change).await;
                let old = &nodes[moves];
                tokio::time::sleep(Duration::from_secs(1)).await;
                let new = start(&world, &format!("{}.new", old.name), &setup).await;
                tokio::time::sleep(Duration::from_secs(later)).await;
                let ended = old.metadata.session_end();
                until(|| ended.borrow().is_some()).await;
                old.metadata.shutdown().await;
                world.kill(&old.name);
                new.create_stream("/goes-on").await;
            }
        }
    });
}

/// The node is stopped during startup, or its registration is rejected.
///
/// Cases: RFT-07.
#[test]
fn unregistered_second_node_keeps_the_quorum() {
    run(async {
        let world = World::new(512);
        let (nodes, setup) = bootstrap(&world, 1, |_| {}).await;
        let (second, ..) = start_bare(&world, "n2", &setup).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        second.shutdown().await;
        world.kill("n2");
        nodes[0].create_stream("/goes-on").await;
    });
}

#[test]
fn leader_hands_over_to_a_live_member() {
    run(async {
        for dead in [1, 2] {
            let world = World::new(509);
            let (nodes, _) = three(&world, |_| {}).await;
            let lead = leader(&nodes);
            world.kill(&nodes[(lead + dead) % 3].name);
            tokio::time::sleep(Duration::from_secs(2)).await;
            assert!(nodes[lead].metadata.hand_over().await);
            until(|| nodes[(lead + 3 - dead) % 3].is_leader()).await;
        }
    });
}

/// Pending writes wait for the flush, but shutdown does not.
#[test]
fn member_with_a_hung_disk_shuts_down() {
    run(async {
        let world = World::new(510);
        let (nodes, _) = three(&world, |_| {}).await;
        for node in [(leader(&nodes) + 1) % 3, leader(&nodes)] {
            world.disk(&nodes[node].name).set_slow(Duration::from_secs(3_600));
            for other in &nodes {
                let _ = other.metadata.propose(create(&format!("/hangs/{node}/{}", other.name))).await;
            }
            let started_at = tokio::time::Instant::now();
            nodes[node].metadata.shutdown().await;
            assert!(started_at.elapsed() < Duration::from_secs(15), "{:?}", started_at.elapsed());
        }
    });
}

#[test]
fn forwarding_to_a_vanished_peer_times_out() {
    run(async {
        let world = World::new(508);
        let (nodes, _) = three(&world, |_| {}).await;
        let request = || {
            let body = Full::new(bytes::Bytes::new()).map_err(|never| match never {}).boxed_unsync();
            http::Request::new(body)
        };
        world.cut("n1", "n2");
        let started_at = tokio::time::Instant::now();
        let forwarded = nodes[0].forward(NodeId(2), request()).await;
        assert!(matches!(forwarded, Err(PeerError::NotSent { .. } | PeerError::Broken { .. })));
        assert!(started_at.elapsed() < Duration::from_secs(12), "{:?}", started_at.elapsed());
        world.heal("n1", "n2");
        // An open connection stalls before the response.
        nodes[0].forward(NodeId(2), request()).await.unwrap();
        world.cut_one_way("n2", "n1");
        let started_at = tokio::time::Instant::now();
        let forwarded = nodes[0].forward(NodeId(2), request()).await;
        assert!(matches!(forwarded, Err(PeerError::Broken { .. })));
        assert!(started_at.elapsed() < Duration::from_secs(12), "{:?}", started_at.elapsed());
    });
}
