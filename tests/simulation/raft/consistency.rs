//! Members whose states diverge, because a policy decides differently on one machine or because a fail
//! point makes apply skip a command.

use super::harness::{Node, Setup, assert_converged, create, logging, run, start, start_bare, until};
use headwater_node_env::sim::World;
use headwater_node_metadata::decision::{PlaceRequest, Verdict};
use headwater_node_metadata::*;
use headwater_node_raft::{ConsistencyStatus, Settings};
use headwater_node_transport::Peer;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Chooses the first or the last candidate, and counts its calls.
#[derive(Default)]
struct TestPlacement {
    last: bool,
    engine: u8,
    calls: AtomicU64,
}

impl Placement for TestPlacement {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        self.calls.fetch_add(1, Relaxed);
        let chosen = if self.last { request.candidates.last() } else { request.candidates.first() };
        chosen.map_or(Verdict::NoPreference("".into()), |candidate| Verdict::Node(candidate.id, "".into()))
    }
    headwater_node_metadata::plain_placement!();
    fn engine(&self) -> Digest {
        Digest([self.engine; 32])
    }
}

fn first() -> Arc<dyn Placement> {
    Arc::new(TestPlacement { engine: 1, ..TestPlacement::default() })
}

fn last() -> Arc<dyn Placement> {
    Arc::new(TestPlacement { engine: 1, last: true, ..TestPlacement::default() })
}

fn votes(node: &Node) -> bool {
    let status = node.metadata.status();
    status.voters.contains(&status.me)
}

/// A cluster with an active policy. The node named `divergent` places streams differently.
async fn cluster_with_policy(
    world: &World,
    names: &[&str],
    divergent: &str,
    change: fn(&mut Settings),
) -> Vec<Node> {
    logging();
    let placement = |name: &str| if name == divergent { last } else { first };
    let address = |name: &str| format!("{name}:4637");
    let founding = Setup { join: Vec::new(), placement: placement(names[0]), change, ..Setup::default() };
    let mut nodes = vec![start(world, names[0], &founding).await];
    let cluster = Some(nodes[0].metadata.status().cluster);
    for name in &names[1..] {
        let (join, placement) = (vec![address(names[0])], placement(name));
        let joining = Setup { cluster, join, placement, change, ..Setup::default() };
        nodes.push(start(world, name, &joining).await);
    }
    let voters = names.len().min(3);
    until(|| nodes.iter().all(|node| node.metadata.status().voters.len() == voters)).await;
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
    nodes
}

fn consistency(node: &Node) -> ConsistencyStatus {
    *node.metadata.standing().borrow()
}

fn placed(node: &Node, stream: StreamId) -> Ownership {
    node.metadata.view().stream(stream).unwrap().ownership
}

/// Cases: ATT-01.
#[test]
fn divergent_placement_opens_once_and_is_repaired() {
    run(async {
        let world = World::new(701);
        let nodes = cluster_with_policy(&world, &["n1", "n2", "n3"], "n3", |_| {}).await;
        let (one, three) = (&nodes[0], &nodes[2]);
        let stream = one.create_stream("/s").await;
        one.metadata.propose(Command::Place { stream }).await.unwrap();
        until(|| placed(three, stream) != Ownership::Unplaced).await;
        assert_eq!(placed(one, stream), Ownership::Placed(NodeId(1)));
        assert_eq!(placed(three, stream), Ownership::Placed(NodeId(3)), "node 3 must diverge");
        // Both nodes consider the stream theirs and open it at the same epoch.
        let open = Command::Open { stream, epoch: StreamEpoch(0) };
        let (here, there) = tokio::join!(one.metadata.propose(open.clone()), three.metadata.propose(open));
        let opened = |outcome: &Outcome| matches!(outcome, Outcome::Applied(Answer::Opened(StreamEpoch(1))));
        let (here, there) = (here.unwrap(), there.unwrap());
        assert_ne!(opened(&here), opened(&there), "exactly one open must succeed: {here:?}, {there:?}");
        // This stream is never opened.
        let other = one.create_stream("/t").await;
        one.metadata.propose(Command::Place { stream: other }).await.unwrap();
        until(|| consistency(three) == ConsistencyStatus::Apart).await;
        three.metadata.repair().await;
        assert_eq!(consistency(three), ConsistencyStatus::Sound);
        assert_eq!(placed(three, other), Ownership::Placed(NodeId(1)));
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        let counters = three.metadata.status().counters;
        assert!(counters.states_taken == 1 && counters.state_differences > 0, "{counters:?}");
        assert_eq!(one.metadata.status().counters.states_taken, 0);
        // The fetched state survives a restart.
        three.metadata.shutdown().await;
        let setup =
            Setup { cluster: Some(one.metadata.status().cluster), placement: first, ..Setup::default() };
        let three = start(&world, "n3", &setup).await;
        assert_converged(&[one, &nodes[1], &three]).await;
        assert_eq!(three.metadata.status().counters.states_taken, 0);
    });
}

/// Cases: ATT-15a.
#[test]
fn divergent_leader_steps_down_and_is_repaired() {
    run(async {
        let world = World::new(702);
        let nodes = cluster_with_policy(&world, &["n1", "n2", "n3"], "n1", |_| {}).await;
        assert!(nodes[0].is_leader());
        let stream = nodes[1].create_stream("/s").await;
        nodes[1].metadata.propose(Command::Place { stream }).await.unwrap();
        until(|| consistency(&nodes[0]) == ConsistencyStatus::Apart).await;
        assert!(!nodes[0].is_leader());
        nodes[0].metadata.repair().await;
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        assert_eq!(placed(&nodes[0], stream), Ownership::Placed(NodeId(1)));
        nodes[0].create_stream("/goes-on").await;
    });
}

/// Cases: ATT-15a.
#[test]
fn snapshot_of_a_divergent_leader_is_rejected() {
    run(async {
        let world = World::new(703);
        // Consistency checks are rare enough that the divergent member stays leader for a while.
        let change = |settings: &mut Settings| {
            settings.evict_after = Duration::from_secs(600);
            settings.snapshot_every = 10;
            settings.keep_entries = 2;
        };
        let mut nodes = cluster_with_policy(&world, &["n1", "n2", "n3", "n4"], "n1", change).await;
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        let learner = nodes.iter().position(|node| !votes(node)).expect("one of four is a learner");
        let lagging = nodes.remove(learner);
        world.kill(&lagging.name);
        let stream = nodes[0].create_stream("/s").await;
        nodes[0].metadata.propose(Command::Place { stream }).await.unwrap();
        // More entries than the leader retains for an absent member.
        for i in 0..150 {
            nodes[0].create_stream(&format!("/more/{i}")).await;
        }
        let needed = lagging.metadata.status().last_log;
        until(|| nodes.iter().all(|node| node.metadata.status().purged > Some(needed))).await;
        let divergent = placed(&nodes[0], stream);
        assert_ne!(divergent, placed(&nodes[1], stream));
        assert!(nodes[0].is_leader());
        let cluster = Some(nodes[0].metadata.status().cluster);
        let setup = Setup { cluster, placement: first, change, ..Setup::default() };
        let (lagging, ..) = start_bare(&world, &lagging.name, &setup).await.unwrap();
        until(|| lagging.status().counters.states_refused > 0).await;
        assert_eq!(lagging.status().counters.snapshots_installed, 0);
        // The next leader's snapshot is correct.
        assert!(nodes[0].metadata.hand_over().await);
        until(|| lagging.view().stream(stream).is_some()).await;
        assert_ne!(lagging.view().stream(stream).unwrap().ownership, divergent);
    });
}

/// Cases: ATT-23a.
#[test]
fn placement_is_reset_when_two_nodes_disagree() {
    run(async {
        let world = World::new(704);
        let nodes = cluster_with_policy(&world, &["n1", "n2"], "n2", |_| {}).await;
        let stream = nodes[0].create_stream("/s").await;
        nodes[0].metadata.propose(Command::Place { stream }).await.unwrap();
        assert_ne!(nodes[0].digests(), nodes[1].digests());
        assert_eq!(nodes[0].digests().fencing, nodes[1].digests().fencing);
        let builtin = |node: &Node| node.metadata.view().active_policy().policy == Digest::BUILTIN;
        until(|| nodes.iter().all(builtin)).await;
        assert_converged(&[&nodes[0], &nodes[1]]).await;
        assert_eq!(placed(&nodes[1], stream), Ownership::Unplaced);
        tokio::time::sleep(Duration::from_secs(30)).await;
        let counters = nodes.iter().map(|node| node.metadata.status().counters);
        assert_eq!(counters.map(|it| it.placement_resets).sum::<u64>(), 1, "placement is reset only once");
        nodes[1].metadata.propose(Command::Place { stream }).await.unwrap();
        assert_converged(&[&nodes[0], &nodes[1]]).await;
    });
}

/// Cases: ATT-12c.
#[test]
fn new_engine_fetches_state_instead_of_replaying() {
    run(async {
        let world = World::new(705);
        let mut nodes = cluster_with_policy(&world, &["n1", "n2", "n3"], "", |_| {}).await;
        let old = nodes.pop().unwrap();
        world.kill("n3");
        let mut streams = Vec::new();
        for i in 0..5 {
            let stream = nodes[0].create_stream(&format!("/{i}")).await;
            nodes[0].metadata.propose(Command::Place { stream }).await.unwrap();
            streams.push(stream);
        }
        // This engine would place differently if it were called.
        let engine = || -> Arc<dyn Placement> {
            Arc::new(TestPlacement { engine: 2, last: true, ..TestPlacement::default() })
        };
        let cluster = Some(nodes[0].metadata.status().cluster);
        let setup = Setup { cluster, placement: engine, ..Setup::default() };
        let new = start(&world, "n3", &setup).await;
        assert!(new.session > old.session);
        assert_converged(&[&nodes[0], &nodes[1], &new]).await;
        let counters = new.metadata.status().counters;
        assert!(counters.foreign_engine_entries > 0 && counters.states_taken > 0, "{counters:?}");
        assert_eq!(consistency(&new), ConsistencyStatus::Sound);
        // While engines differ, all members accept the proposer's decision.
        for (proposer, name, owner) in [(&nodes[0], "/old", 1), (&new, "/new", 3)] {
            let stream = proposer.create_stream(name).await;
            proposer.metadata.propose(Command::Place { stream }).await.unwrap();
            assert_converged(&[&nodes[0], &nodes[1], &new]).await;
            assert_eq!(placed(&nodes[1], stream), Ownership::Placed(NodeId(owner)));
        }
    });
}

/// Cases: ATT-12c.
#[test]
fn new_engine_fetches_state_only_once() {
    run(async {
        let world = World::new(707);
        let nodes = cluster_with_policy(&world, &["n1", "n2", "n3"], "", |_| {}).await;
        world.kill("n3");
        let place = async |name: &str| {
            let stream = nodes[0].create_stream(name).await;
            nodes[0].metadata.propose(Command::Place { stream }).await.unwrap();
            stream
        };
        place("/before").await;
        let engine =
            || -> Arc<dyn Placement> { Arc::new(TestPlacement { engine: 2, ..TestPlacement::default() }) };
        let cluster = Some(nodes[0].metadata.status().cluster);
        let setup = Setup { cluster, placement: engine, ..Setup::default() };
        let (new, ..) = start_bare(&world, "n3", &setup).await.unwrap();
        until(|| new.status().counters.states_taken > 0).await;
        for name in ["/1", "/2", "/3"] {
            let stream = place(name).await;
            let placed = Ownership::Placed(NodeId(1));
            until(|| new.view().stream(stream).is_some_and(|it| it.ownership == placed)).await;
        }
        let counters = new.status().counters;
        assert!(counters.foreign_engine_entries > 3 && counters.states_taken == 1, "{counters:?}");
    });
}

/// Cases: ATT-12c.
#[test]
fn cluster_restarted_with_a_new_engine_converges() {
    run(async {
        let world = World::new(706);
        let nodes = cluster_with_policy(&world, &["n1", "n2", "n3"], "", |_| {}).await;
        let stream = nodes[0].create_stream("/s").await;
        nodes[0].metadata.propose(Command::Place { stream }).await.unwrap();
        let cluster = Some(nodes[0].metadata.status().cluster);
        for node in &nodes {
            world.kill(&node.name);
        }
        let engine = || -> Arc<dyn Placement> {
            Arc::new(TestPlacement { engine: 2, last: true, ..TestPlacement::default() })
        };
        let all_peers = ["n1:4637", "n2:4637", "n3:4637"].map(str::to_owned).to_vec();
        let setup = Setup { cluster, join: all_peers, placement: engine, ..Setup::default() };
        let (one, two, three) = tokio::join!(
            start(&world, "n1", &setup),
            start(&world, "n2", &setup),
            start(&world, "n3", &setup)
        );
        assert_converged(&[&one, &two, &three]).await;
        assert!(one.metadata.view().stream(stream).is_some());
    });
}

/// Fail points are global to the process, so each test has its own node ids.
mod fencing {
    use super::*;
    use headwater_node_raft::{Fatal, KeepStateAction, Metadata, ProposeError};

    /// Makes the node skip the next stream creation.
    fn skip_next_create(node: u64) {
        assert!(headwater_node_env::faults::set(&format!("raft.apply.fencing.{node}"), "error*1"));
    }

    async fn wait_for_divergence(metadata: &Metadata) {
        let mut fatal = metadata.fatal();
        let why = fatal.wait_for(Option::is_some).await.unwrap().clone();
        assert!(matches!(why, Some(Fatal::Differs(_))), "{why:?}");
    }

    async fn restart(world: &World, node: &Node, others: &[&Node]) -> Node {
        node.metadata.shutdown().await;
        let cluster = Some(others[0].metadata.status().cluster);
        let join = vec![format!("{}:4637", others[0].name)];
        let setup = Setup { cluster, join, placement: first, ..Setup::default() };
        start(world, &node.name, &setup).await
    }

    /// Cases: ATT-23b.
    #[test]
    fn minority_member_stops_and_restarts_with_majority_state() {
        run(async {
            let world = World::new(711);
            let nodes = cluster_with_policy(&world, &["n11", "n12", "n13"], "", |_| {}).await;
            skip_next_create(13);
            let stream = nodes[0].create_stream("/s").await;
            let divergent = &nodes[2];
            // A successful barrier would report the stream as missing.
            let (barrier, ()) =
                tokio::join!(divergent.metadata.barrier(), wait_for_divergence(&divergent.metadata));
            assert!(barrier.is_err());
            assert!(divergent.metadata.view().stream(stream).is_none());
            let again = restart(&world, divergent, &[&nodes[0]]).await;
            assert_converged(&[&nodes[0], &nodes[1], &again]).await;
            assert!(again.metadata.view().stream(stream).is_some());
            assert_eq!(again.metadata.status().counters.states_taken, 1);
            again.create_stream("/goes-on").await;
            // The fetched state is on disk, so it is not fetched again.
            let again = restart(&world, &again, &[&nodes[0]]).await;
            assert_converged(&[&nodes[0], &nodes[1], &again]).await;
            assert_eq!(again.metadata.status().counters.states_taken, 0);
        });
    }

    /// Cases: ATT-23b.
    #[test]
    fn snapshot_can_arrive_during_a_repair() {
        run(async {
            let world = World::new(714);
            let small = |settings: &mut Settings| {
                settings.snapshot_every = 20;
                settings.keep_entries = 2;
            };
            let nodes = cluster_with_policy(&world, &["n41", "n42", "n43"], "", small).await;
            assert!(nodes[0].is_leader());
            skip_next_create(43);
            let stream = nodes[0].create_stream("/s").await;
            wait_for_divergence(&nodes[2].metadata).await;
            nodes[2].metadata.shutdown().await;
            let last = nodes[2].metadata.status().last_log;
            for i in 0..100 {
                nodes[0].create_stream(&format!("/missed/{i}")).await;
            }
            until(|| nodes[..2].iter().all(|node| node.metadata.status().purged > Some(last))).await;
            // It fetches another member's state before it reaches the leader.
            world.cut("n41", "n43");
            let cluster = Some(nodes[0].metadata.status().cluster);
            let setup =
                Setup { cluster, join: vec!["n42:4637".to_owned()], placement: first, ..Setup::default() };
            let (again, ..) = start_bare(&world, "n43", &setup).await.unwrap();
            let healing = async {
                until(|| again.status().counters.states_taken > 0).await;
                world.heal("n41", "n43");
            };
            let repairing = async { tokio::join!(again.repair(), healing) };
            let repaired = tokio::time::timeout(Duration::from_secs(60), repairing).await;
            assert!(repaired.is_ok(), "the repair timed out");
            assert_eq!(again.status().counters.snapshots_installed, 1);
            assert!(again.view().stream(stream).is_some());
        });
    }

    /// Cases: ATT-23b.
    #[test]
    fn divergent_leader_returns_no_wrong_outcome() {
        run(async {
            let world = World::new(712);
            let nodes = cluster_with_policy(&world, &["n21", "n22", "n23"], "", |_| {}).await;
            assert!(nodes[0].is_leader());
            skip_next_create(21);
            // The leader's outcome would be that nothing was created.
            let (stream, ()) =
                tokio::join!(nodes[1].create_stream("/s"), wait_for_divergence(&nodes[0].metadata));
            let again = restart(&world, &nodes[0], &[&nodes[1]]).await;
            assert_converged(&[&again, &nodes[1], &nodes[2]]).await;
            assert!(again.metadata.view().stream(stream).is_some());
        });
    }

    /// Cases: ATT-15b.
    #[test]
    fn two_divergent_members_stall_until_keep_state() {
        run(async {
            let world = World::new(713);
            let nodes = cluster_with_policy(&world, &["n31", "n32"], "", |_| {}).await;
            until(|| nodes.iter().all(|node| node.metadata.lease().holds(node.session))).await;
            let before = nodes[0].create_stream("/before").await;
            skip_next_create(32);
            let created = nodes[0].metadata.propose(create("/s")).await;
            assert!(created.is_err(), "no majority can confirm the create: {created:?}");
            until(|| nodes.iter().all(|node| consistency(node) == ConsistencyStatus::Unsettled)).await;
            until(|| !nodes.iter().any(|node| node.metadata.lease().holds(node.session))).await;
            let [one, two] = &nodes[..] else { panic!("expected two nodes") };
            for node in [one, two] {
                let open = Command::Open { stream: before, epoch: StreamEpoch(0) };
                let refused = node.metadata.propose(open).await;
                assert!(
                    matches!(&refused, Err(ProposeError::Unavailable(why)) if why.contains("keep-state")),
                    "{refused:?}"
                );
                assert!(node.metadata.barrier().await.is_err());
            }

            // A later process of the node, which the cluster refused.
            let book = two.metadata.transport().book();
            let running = book.of_node(NodeId(31)).unwrap();
            book.learn([Peer { member: running.member + 1, epoch: running.epoch + 1, ..running }]);

            let actions = two.metadata.keep_state(NodeId(31)).await.unwrap();
            assert_eq!(
                actions,
                [(NodeId(31), Some(KeepStateAction::GoesOn)), (NodeId(32), Some(KeepStateAction::Stops))]
            );
            // Retry, as if the other member had missed the request.
            let again = one.metadata.keep_state(NodeId(31)).await.unwrap();
            assert_eq!(again[0], (NodeId(31), Some(KeepStateAction::GoesOn)));
            wait_for_divergence(&two.metadata).await;
            let two = restart(&world, two, &[one]).await;
            assert_converged(&[one, &two]).await;
            assert!(two.metadata.view().stream_by_name("/s").is_some());
            until(|| [one, &two].iter().all(|node| consistency(node) == ConsistencyStatus::Sound)).await;
            let open = Command::Open { stream: before, epoch: StreamEpoch(0) };
            assert!(matches!(two.metadata.propose(open).await, Ok(Outcome::Applied(_))));
        });
    }
}
