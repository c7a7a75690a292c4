//! Interleavings that could split the state or serve stale reads. `tests/CASES.md` describes the cases.

use super::harness::*;
use headwater_node_env::sim::World;
use headwater_node_metadata::{Command, SessionState};
use headwater_node_raft::Settings;
use std::time::Duration;

/// Cases: ATT-02a.
#[test]
fn wiped_voter_does_not_vote() {
    run(async {
        let world = World::new(701);
        let (mut nodes, setup) = three(&world, |_| {}).await;
        let lead = leader(&nodes);
        let (wiped, lags) = ((lead + 1) % 3, (lead + 2) % 3);
        let names = nodes.iter().map(|node| node.name.clone()).collect::<Vec<_>>();
        for other in [lead, wiped] {
            world.cut(&names[lags], &names[other]);
        }
        // Only the leader and the member that is about to be wiped have this entry.
        nodes[lead].create_stream("/committed").await;
        world.kill(&names[wiped]);
        world.disk(&names[wiped]).wipe();
        world.kill(&names[lead]);
        world.heal(&names[lags], &names[wiped]);
        let behind = nodes.remove(lags);
        drop(nodes);
        let short = |settings: &mut Settings| settings.join_deadline = Duration::from_secs(30);
        let joining = Setup { change: short, ..setup.clone() };
        let joined = start_bare(&world, &names[wiped], &joining).await;
        assert!(joined.is_err(), "two members without the entry formed a quorum");
        assert!(!behind.is_leader() && behind.metadata.propose(create("/other")).await.is_err());
        // The old leader restores the quorum, and nothing is lost.
        world.heal(&names[lags], &names[lead]);
        let back = start(&world, &names[lead], &setup).await;
        world.kill(&names[wiped]);
        let new = start(&world, &names[wiped], &setup).await;
        assert_converged(&[&behind, &back, &new]).await;
        assert!(behind.metadata.view().stream_by_name("/committed").is_some());
    });
}

/// The leader dies right after responding. The others have the entry, but do not know that it is committed.
///
/// Cases: ATT-20a.
#[test]
fn new_leader_reads_only_after_committing() {
    run(async {
        for seed in 0..headwater_harness::scale("HEADWATER_SEEDS", 2, 10) {
            let world = World::new(710 + seed);
            let change = |settings: &mut Settings| {
                settings.evict = true;
                settings.evict_after = Duration::from_secs(3);
            };
            let (mut nodes, _) = three(&world, change).await;
            let old = nodes.remove(leader(&nodes));
            let ended = nodes[0].session;
            until(|| nodes.iter().all(|node| node.metadata.lease().holds(node.session))).await;
            let evict = Command::Evict { session: ended, silent: false };
            old.metadata.propose(evict).await.unwrap();
            world.kill(&old.name);
            let started_at = tokio::time::Instant::now();
            let barriers = nodes.iter().map(|node| async move {
                while node.metadata.barrier().await.is_err() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                node.metadata.view().session_state(ended)
            });
            let seen = futures_util::future::join_all(barriers).await;
            assert!(seen.iter().all(|state| *state != SessionState::Registered), "{seed}: {seen:?}");
            // The old leader's lease expires, and the new leader grants none.
            let length = Duration::from_secs(1);
            while started_at.elapsed() < length * 6 {
                let holds = nodes[0].metadata.lease().holds(ended);
                assert!(
                    !holds || started_at.elapsed() <= length,
                    "{seed}: a lease after {:?}",
                    started_at.elapsed()
                );
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    });
}

/// An entry commits while a read index request is in flight. Later barriers must not use that response.
///
/// Cases: ATT-20b.
#[test]
fn barrier_never_reuses_an_earlier_read_index() {
    run(async {
        let world = World::new(720);
        let (nodes, _) = three(&world, |_| {}).await;
        let (lead, far) = (leader(&nodes), (leader(&nodes) + 1) % 3);
        // Delay the leader's responses.
        world.delay(&nodes[lead].name, &nodes[far].name, Duration::from_millis(300));
        for round in 0..10 {
            let early = nodes[far].metadata.barrier();
            let late = async {
                tokio::time::sleep(Duration::from_millis(20 * round)).await;
                let name = format!("/{round}");
                nodes[lead].create_stream(&name).await;
                nodes[far].metadata.barrier().await.unwrap();
                assert!(nodes[far].metadata.view().stream_by_name(&name).is_some(), "{name} is missing");
            };
            let (early, ()) = tokio::join!(early, late);
            early.unwrap();
        }
        let counters = nodes[far].metadata.status().counters;
        assert_eq!((counters.barriers, counters.barrier_rounds), (20, 20));
    });
}

/// A second machine is started with the id of a live node while another one is dead.
///
/// Cases: ATT-24e.
#[test]
fn a_mistyped_id_takes_one_vote_and_keeps_the_quorum() {
    run(async {
        let world = World::new(730);
        let (mut nodes, setup) = three(&world, |_| {}).await;
        let dead = nodes.remove((leader(&nodes) + 1) % 3);
        world.kill(&dead.name);
        let alive = nodes.iter().find(|node| !node.is_leader()).unwrap();
        let mistyped = start(&world, &format!("{}.typo", alive.name), &setup).await;
        assert_eq!(mistyped.session.node, alive.session.node);
        for round in 0..12 {
            tokio::time::sleep(Duration::from_secs(5)).await;
            mistyped.create_stream(&format!("/{round}")).await;
            let voters = nodes[0].metadata.status().voters;
            let of_node = Vec::from_iter(voters.iter().filter(|voter| voter.node == alive.session.node));
            assert_eq!((of_node, voters.len()), (vec![&mistyped.metadata.me()], 3), "round {round}");
        }
    });
}
