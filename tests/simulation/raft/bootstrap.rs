//! Bootstrapping and joining, proposals from any member, leader loss, and rejection of foreign nodes.

use super::harness::*;
use headwater_node_env::sim::World;
use headwater_node_metadata::{Answer, Command, Needs, NodeId, Outcome, sha256};
use headwater_node_raft::*;
use headwater_node_transport::PeerError;
use http_body_util::{BodyExt, Full};
use std::time::Duration;

#[test]
fn each_member_reads_its_own_writes() {
    run(async {
        let world = World::new(1);
        let (nodes, _) = three(&world, |_| {}).await;
        for (round, node) in nodes.iter().enumerate() {
            for stream in 0..5 {
                node.create_stream(&format!("/s{round}-{stream}")).await;
            }
        }
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        assert_eq!(nodes[0].metadata.view().totals().total(), 15);
        let counters = nodes[2].metadata.status().counters;
        assert!(counters.forwards_sent > 0 && counters.entries_proposed > 0);
        assert!(nodes[0].metadata.status().counters.forwards_served > 0);
    });
}

#[test]
fn batched_commands_get_their_own_outcomes() {
    run(async {
        let world = World::new(2);
        let (nodes, _) = three(&world, |_| {}).await;
        let node = &nodes[1];
        let names: Vec<String> = (0..600).map(|i| format!("/many/{i}")).collect();
        let all = names.iter().chain(&names[..10]).map(|name| node.metadata.propose(create(name)));
        let outcomes = futures_util::future::join_all(all).await;
        for (i, outcome) in outcomes.iter().enumerate() {
            let first = matches!(outcome, Ok(Outcome::Applied(Answer::Stream(_))));
            assert_eq!(first, i < 600, "{i}: {outcome:?}");
        }
        let counters = node.metadata.status().counters;
        assert_eq!(counters.commands_proposed, 610);
        assert!(counters.entries_proposed < 20, "{}", counters.entries_proposed);
    });
}

#[test]
fn partitioned_leader_is_replaced_and_catches_up() {
    run(async {
        let world = World::new(3);
        let (nodes, _) = three(&world, |_| {}).await;
        let old = leader(&nodes);
        for other in ["n1", "n2", "n3"].iter().filter(|name| **name != nodes[old].name) {
            world.cut(&nodes[old].name, other);
        }
        let live: Vec<&Node> = nodes.iter().filter(|node| node.name != nodes[old].name).collect();
        until(|| live.iter().any(|node| node.is_leader())).await;
        live[0].create_stream("/after").await;
        live[1].create_stream("/after-too").await;
        // The minority fails barriers within a bounded time.
        let started = tokio::time::Instant::now();
        assert!(nodes[old].metadata.barrier().await.is_err());
        assert!(started.elapsed() < Duration::from_secs(10));
        assert!(nodes[old].metadata.propose(create("/nowhere")).await.is_err());
        for other in ["n1", "n2", "n3"].iter().filter(|name| **name != nodes[old].name) {
            world.heal(&nodes[old].name, other);
        }
        nodes[old].metadata.barrier().await.unwrap();
        assert!(nodes[old].metadata.view().stream_by_name("/after").is_some());
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

#[test]
fn barrier_observes_earlier_commits() {
    run(async {
        let world = World::new(4);
        let (nodes, _) = three(&world, |_| {}).await;
        for from in ["n1", "n2"] {
            world.delay(from, "n3", Duration::from_millis(40));
        }
        for i in 0..10 {
            nodes[i % 2].create_stream(&format!("/b{i}")).await;
            let barriers = (0..5).map(|_| nodes[2].metadata.barrier());
            for passed in futures_util::future::join_all(barriers).await {
                passed.unwrap();
            }
            assert!(nodes[2].metadata.view().stream_by_name(&format!("/b{i}")).is_some());
        }
        let counters = nodes[2].metadata.status().counters;
        assert_eq!(counters.barriers, 50);
        assert!(counters.barrier_rounds < 50, "barriers must share rounds: {}", counters.barrier_rounds);
    });
}

/// Cases: ATT-14a.
#[test]
fn members_reconnect_after_all_addresses_change() {
    run(async {
        let world = World::new(5);
        let (nodes, setup) = three(&world, |_| {}).await;
        nodes[0].create_stream("/kept").await;
        let before = nodes[0].metadata.view().totals();
        for name in ["n1", "n2", "n3"] {
            world.kill(name);
        }
        drop(nodes);
        // Only one of the new addresses is configured.
        let moved = Setup { port: 5000, join: vec!["n2:5000".to_owned()], ..setup };
        let (a, b, c) = tokio::join!(
            start(&world, "n1", &moved),
            start(&world, "n2", &moved),
            start(&world, "n3", &moved)
        );
        assert_eq!(a.metadata.view().totals(), before);
        b.create_stream("/new").await;
        assert_converged(&[&a, &b, &c]).await;
        assert!(a.metadata.peers().iter().all(|peer| peer.address.ends_with(":5000")));
    });
}

#[test]
fn wrong_secret_or_cluster_is_rejected() {
    run(async {
        let world = World::new(6);
        let (_nodes, setup) = bootstrap_with(&world, 3, Setup { secret: "right", ..Setup::default() }).await;
        let wrong = Setup { secret: "wrong", ..setup.clone() };
        let error = start_bare(&world, "n4", &wrong).await.err().unwrap().to_string();
        assert!(error.contains("secret"), "{error}");
        let foreign = Setup { cluster: Some(ClusterId(5)), ..setup.clone() };
        let error = start_bare(&world, "n5", &foreign).await.err().unwrap().to_string();
        assert!(error.contains("cluster"), "{error}");
        // A directory that belongs to another cluster, or to another node.
        let error = start_bare(&world, "n5", &setup).await.err().unwrap().to_string();
        assert!(error.contains("belongs to cluster"), "{error}");
    });
}

#[test]
fn foreign_join_address_does_not_block_joining() {
    run(async {
        let world = World::new(16);
        let (_nodes, setup) = three(&world, |_| {}).await;
        let _foreign = start(&world, "n9", &Setup { join: Vec::new(), ..Setup::default() }).await;
        let known = Setup { join: vec!["n9:4637".to_owned(), "n1:4637".to_owned()], ..setup.clone() };
        start(&world, "n4", &known).await.create_stream("/joined").await;
        // Also while the correct peer restarts.
        world.kill("n1");
        let restarting = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            start(&world, "n1", &setup).await
        };
        let (fifth, _first) = tokio::join!(start(&world, "n5", &known), restarting);
        fifth.create_stream("/joined-too").await;
    });
}

/// The remaining voter of two has no quorum to add the new member.
#[test]
fn join_without_a_leader_names_the_cause() {
    run(async {
        let world = World::new(18);
        let (_nodes, setup) =
            bootstrap(&world, 2, |settings| settings.join_deadline = Duration::from_secs(15)).await;
        for name in ["n1", "n2"] {
            world.kill(name);
        }
        world.disk("n2").wipe();
        let _first = start_bare(&world, "n1", &setup).await.unwrap();
        let error =
            start_bare(&world, "n2", &setup).await.err().expect("joined without a leader").to_string();
        assert!(error.contains("is a majority of voters running"), "{error}");
    });
}

#[test]
fn wiped_node_rejoins_as_a_new_member() {
    run(async {
        let world = World::new(7);
        let (mut nodes, setup) = three(&world, |_| {}).await;
        nodes[0].create_stream("/a").await;
        let old = nodes[2].metadata.me();
        world.kill("n3");
        world.disk("n3").wipe();
        nodes.pop();
        let back = start(&world, "n3", &setup).await;
        let new = back.metadata.me();
        assert_eq!(new.node, old.node);
        assert_ne!(new.member, old.member);
        assert!(back.metadata.view().stream_by_name("/a").is_some());
        until(|| {
            let status = nodes[0].metadata.status();
            status.voters.contains(&new) && !status.voters.contains(&old) && status.learners.is_empty()
        })
        .await;
        assert_eq!(nodes[0].metadata.status().voters.len(), 3);
        until(|| nodes.iter().all(|node| node.metadata.peers().iter().all(|p| p.member != old.member))).await;
        assert_converged(&[&nodes[0], &nodes[1], &back]).await;
    });
}

/// There is a voter vacancy, so the new member is promoted before the old one times out.
#[test]
fn lost_member_is_removed_after_its_successors_promotion() {
    run(async {
        let world = World::new(17);
        let (mut nodes, setup) = three(&world, |settings| settings.voters = 5).await;
        let old = nodes.pop().unwrap().metadata.me();
        world.kill("n3");
        world.disk("n3").wipe();
        // A member that has just responded would be demoted at once, so that it can exit.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let back = start(&world, "n3", &setup).await;
        let status = || nodes[0].metadata.status();
        until(|| status().voters.contains(&back.metadata.me())).await;
        assert!(status().voters.contains(&old), "both members must be voters");
        until(|| !status().voters.contains(&old) && !status().learners.contains(&old)).await;
        // The next membership change is not blocked.
        let fourth = start(&world, "n4", &setup).await;
        until(|| status().voters.contains(&fourth.metadata.me())).await;
        assert_converged(&[&nodes[0], &nodes[1], &back, &fourth]).await;
    });
}

#[test]
fn learner_replaces_a_dead_voter() {
    run(async {
        let world = World::new(8);
        let (mut nodes, setup) = three(&world, |_| {}).await;
        let fourth = start(&world, "n4", &setup).await;
        assert!(fourth.metadata.status().learners.iter().any(|member| member.node == NodeId(4)));
        let dead = if nodes[1].is_leader() { 2 } else { 1 };
        world.kill(&nodes[dead].name.clone());
        let gone = nodes.remove(dead);
        let status = || nodes[0].metadata.status();
        until(|| status().voters.iter().any(|member| member.node == NodeId(4))).await;
        assert!(status().learners.contains(&gone.metadata.me()));
        fourth.create_stream("/by-four").await;
        // The replaced voter stays a learner and catches up after a restart.
        let back = start(&world, &gone.name.clone(), &setup).await;
        assert_converged(&[&nodes[0], &nodes[1], &fourth, &back]).await;
        assert_eq!(back.metadata.me(), gone.metadata.me());
    });
}

#[test]
fn forwarded_request_arrives_unchanged() {
    run(async {
        let world = World::new(9);
        let (nodes, _) = three(&world, |_| {}).await;
        let body =
            Full::new(bytes::Bytes::from_static(b"body")).map_err(|never| match never {}).boxed_unsync();
        let request = http::Request::post("http://elsewhere/a%20b?x=%2F&y").body(body).unwrap();
        let response = nodes[0].forward(NodeId(2), request).await.unwrap();
        assert_eq!(&response.into_body().collect().await.unwrap().to_bytes()[..], b"body");
        assert_eq!(*nodes[1].hooks.forwards.lock().unwrap(), ["/a%20b?x=%2F&y"]);
        world.kill("n2");
        let body = Full::new(bytes::Bytes::new()).map_err(|never| match never {}).boxed_unsync();
        let error = nodes[0].forward(NodeId(2), http::Request::new(body)).await.unwrap_err();
        assert!(matches!(error, PeerError::NotSent { .. } | PeerError::Broken { .. }), "{error}");
        let body = Full::new(bytes::Bytes::new()).map_err(|never| match never {}).boxed_unsync();
        let error = nodes[0].forward(NodeId(9), http::Request::new(body)).await.unwrap_err();
        assert!(matches!(error, PeerError::UnknownNode(NodeId(9))));
    });
}

#[test]
fn policies_are_announced_per_upload_and_restart() {
    run(async {
        let world = World::new(10);
        let (nodes, setup) = three(&world, |_| {}).await;
        let component = bytes::Bytes::from_static(b"\0asm and more");
        let put = Command::PutPolicy {
            name: "p".into(),
            version: "1".into(),
            needs: Needs::default(),
            component: component.clone(),
        };
        nodes[1].metadata.propose(put.clone()).await.unwrap();
        nodes[2].metadata.propose(put.clone()).await.unwrap();
        let digest = sha256(&component);
        until(|| nodes.iter().all(|node| *node.hooks.policies.lock().unwrap() == [digest])).await;
        // A policy that is uploaded again must be recompiled.
        nodes[1].metadata.propose(Command::RemovePolicy { policy: digest }).await.unwrap();
        nodes[1].metadata.propose(put).await.unwrap();
        until(|| nodes.iter().all(|node| *node.hooks.policies.lock().unwrap() == [digest, digest])).await;
        world.kill("n3");
        let back = start(&world, "n3", &setup).await;
        until(|| *back.hooks.policies.lock().unwrap() == [digest]).await;
    });
}
