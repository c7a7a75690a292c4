//! Proposals apply exactly once and report their true outcome, despite lost responses, leader changes and
//! ended sessions.

use super::harness::*;
use headwater_node_env::sim::World;
use headwater_node_metadata::{
    Answer, Command, Epoch, NodeId, Outcome, Register, RetiredBy, Session, WalSeq, sha256,
};
use headwater_node_raft::{ProposeError, RegisterError};
use std::time::Duration;

#[test]
fn lost_responses_cause_no_duplicate_apply() {
    run(async {
        let world = World::new(401);
        let (nodes, _) = three(&world, |_| {}).await;
        for (a, b) in [("n1", "n2"), ("n2", "n1"), ("n2", "n3"), ("n3", "n2"), ("n1", "n3"), ("n3", "n1")] {
            world.delay(a, b, Duration::from_millis(3));
        }
        let proposer = if nodes[1].is_leader() { &nodes[2] } else { &nodes[1] };
        let breaking = async {
            for _ in 0..150 {
                tokio::time::sleep(Duration::from_millis(11)).await;
                for other in ["n1", "n2", "n3"] {
                    world.reset(&proposer.name, other);
                }
            }
        };
        let proposing = async {
            for i in 0..60 {
                // `create_stream` requires the first outcome. A second apply would report that the stream exists.
                proposer.create_stream(&format!("/once/{i}")).await;
            }
        };
        tokio::join!(breaking, proposing);
        assert!(proposer.metadata.status().counters.repeats > 0);
        assert_eq!(proposer.metadata.view().totals().total(), 60);
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

#[test]
fn large_policy_is_forwarded_over_a_slow_link() {
    run(async {
        let world = World::new(411);
        let (nodes, _) = three(&world, |_| {}).await;
        let at = leader(&nodes);
        let (leader, follower) = (&nodes[at], &nodes[(at + 1) % 3]);
        // 64 KiB at a time: 640 KiB a second.
        world.delay(&follower.name, &leader.name, Duration::from_millis(100));
        let component = bytes::Bytes::from(vec![7; 6 << 20]);
        let put = Command::PutPolicy {
            name: "large".into(),
            version: "1".into(),
            needs: Default::default(),
            component: component.clone(),
        };
        // The caller times out, but the entry is still delivered.
        let _ = follower.metadata.propose(put).await;
        until(|| leader.metadata.view().policy(sha256(&component)).is_some()).await;
        assert_eq!(follower.metadata.status().counters.repeats, 0);
        follower.create_stream("/after-it").await;
    });
}

#[test]
fn retried_entry_is_logged_once() {
    run(async {
        let world = World::new(412);
        let (nodes, _) = three(&world, |_| {}).await;
        let at = leader(&nodes);
        let (leader, follower) = (&nodes[at], &nodes[(at + 1) % 3]);
        let others: Vec<_> = nodes.iter().filter(|node| node.name != leader.name).collect();
        others.iter().for_each(|node| world.disk(&node.name).set_slow(Duration::from_secs(30)));
        let before = leader.metadata.status().last_log;
        let _ = follower.metadata.propose(create("/slow")).await;
        until(|| follower.metadata.status().counters.repeats >= 3).await;
        assert_eq!(leader.metadata.status().last_log, before + 1);
        others.iter().for_each(|node| world.disk(&node.name).set_slow(Duration::ZERO));
        until(|| leader.metadata.view().stream_by_name("/slow").is_some()).await;
    });
}

#[test]
fn proposals_survive_a_change_of_leader() {
    run(async {
        let world = World::new(402);
        let (mut nodes, setup) = three(&world, |_| {}).await;
        let at = leader(&nodes);
        let name = nodes[at].name.clone();
        let others: Vec<usize> = (0..3).filter(|i| *i != at).collect();
        let load = |node: usize| {
            let node = &nodes[node];
            async move {
                for i in 0..50 {
                    node.create_stream(&format!("/{}/{i}", node.name)).await;
                    tokio::time::sleep(Duration::from_millis(7)).await;
                }
            }
        };
        let kill = async {
            tokio::time::sleep(Duration::from_millis(150)).await;
            world.kill(&name);
        };
        tokio::join!(load(others[0]), load(others[1]), kill);
        nodes.remove(at);
        let back = start(&world, &name, &setup).await;
        assert_eq!(nodes[0].metadata.view().totals().total(), 100);
        assert_converged(&[&nodes[0], &nodes[1], &back]).await;
    });
}

#[test]
fn ended_session_is_notified_and_cannot_propose() {
    run(async {
        let world = World::new(403);
        let (nodes, _) = three(&world, |_| {}).await;
        let end = nodes[1].metadata.session_end();
        let evict = Command::Evict { session: nodes[1].session, silent: false };
        assert!(matches!(nodes[0].metadata.propose(evict).await, Ok(Outcome::Applied(Answer::Done))));
        until(|| *end.borrow() == Some(RetiredBy::Evicted)).await;
        let refused = nodes[1].metadata.propose(create("/late")).await;
        assert!(matches!(refused, Err(ProposeError::SessionEnded(RetiredBy::Evicted))), "{refused:?}");
        // The process may register a new epoch that continues the old one.
        let session = Session { node: NodeId(2), epoch: Epoch(nodes[1].session.epoch.0 + 1) };
        let again = Register {
            session,
            nonce: 7,
            continues: Some(nodes[1].session.epoch),
            info: info("n2"),
            added: Default::default(),
        };
        nodes[1].metadata.register(again.clone()).await.unwrap();
        assert_eq!(*end.borrow(), None);
        nodes[1].create_stream("/again").await;
        // A handle bound to the ended session cannot propose under the next one.
        let index = nodes[1].metadata.view().index();
        let stale = nodes[1].metadata.under(nodes[1].session);
        let trim = Command::Commit { runs: Vec::new(), trim: WalSeq(7) };
        assert!(matches!(stale.propose(trim).await, Err(ProposeError::SessionEnded(_))));
        assert_eq!(nodes[1].metadata.view().index(), index);
        assert_eq!(nodes[1].metadata.view().progress(session).unwrap().trim, WalSeq(0));
        nodes[1].metadata.under(session).propose(create("/own")).await.unwrap();
        // A later process of the node takes over, and the earlier one is notified.
        let later = Register {
            session: Session { node: NodeId(2), epoch: Epoch(session.epoch.0 + 5) },
            nonce: 8,
            continues: None,
            info: info("n2"),
            added: Default::default(),
        };
        nodes[2].metadata.register(later).await.unwrap();
        until(|| *end.borrow() == Some(RetiredBy::Replaced)).await;
        let lower = nodes[1].metadata.register(again).await;
        assert!(matches!(lower, Err(RegisterError::Rejected(_))), "{lower:?}");
    });
}

#[test]
fn calls_without_a_quorum_fail_within_their_deadline() {
    run(async {
        let world = World::new(404);
        let (nodes, _) = three(&world, |_| {}).await;
        world.kill("n2");
        world.kill("n3");
        let started = tokio::time::Instant::now();
        let (first, second, barrier) = tokio::join!(
            nodes[0].metadata.propose(create("/a")),
            nodes[0].metadata.propose(create("/b")),
            nodes[0].metadata.barrier()
        );
        assert!(started.elapsed() < Duration::from_secs(12));
        assert!(matches!(first, Err(ProposeError::Unknown | ProposeError::Unavailable(_))), "{first:?}");
        assert!(second.is_err());
        assert!(!barrier.unwrap_err().to_string().is_empty());
        let later = nodes[0].metadata.propose(create("/c")).await;
        // No sequence number is assigned behind an entry of unknown outcome, so this was not proposed.
        assert!(matches!(later, Err(ProposeError::Unavailable(_))), "{later:?}");
    });
}

#[test]
fn oversized_command_is_rejected_before_sequencing() {
    run(async {
        let world = World::new(405);
        let (nodes, _) = three(&world, |settings| settings.entry_limit = 4_096).await;
        let name = format!("/{}", "x".repeat(5_000));
        let refused = nodes[1].metadata.propose(create(&name)).await;
        assert!(matches!(refused, Err(ProposeError::TooLarge { limit: 4_096, .. })), "{refused:?}");
        // Commands that fit individually are split across entries.
        let names: Vec<String> = (0..40).map(|i| format!("/{i}/{}", "y".repeat(900))).collect();
        let outcomes =
            futures_util::future::join_all(names.iter().map(|n| nodes[1].metadata.propose(create(n)))).await;
        assert!(outcomes.iter().all(Result::is_ok));
        assert!(nodes[1].metadata.status().counters.entries_proposed >= 10);
    });
}

/// Runs a partition and a crash, and returns the observations with their times.
fn trace(seed: u64) -> Vec<(u128, u64, u64, bool)> {
    run(async {
        let started_at = tokio::time::Instant::now();
        let world = World::new(seed);
        let (mut nodes, setup) = three(&world, |settings| settings.snapshot_every = 20).await;
        let mut seen = Vec::new();
        for round in 0..30 {
            let outcome = nodes[round % 3].metadata.propose(create(&format!("/{round}"))).await;
            let status = nodes[round % 3].metadata.status();
            seen.push((started_at.elapsed().as_millis(), status.applied, status.term, outcome.is_ok()));
            match round {
                5 => world.cut("n1", "n2"),
                9 => world.heal("n1", "n2"),
                12 => {
                    world.crash("n1");
                    nodes[0] = start(&world, "n1", &setup).await;
                }
                _ => {}
            }
        }
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        seen
    })
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let first = trace(406);
    assert_eq!(first, trace(406));
    // Proposals on n2 time out while it cannot reach the leader. All others succeed.
    assert!(first.iter().filter(|(.., ok)| *ok).count() >= 28);
    assert_ne!(first, trace(407));
}
