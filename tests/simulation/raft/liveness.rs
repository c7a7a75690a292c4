//! Heartbeats, leases and eviction. A suspend of the whole cluster evicts no session, and an evicted session
//! has no lease.

use super::harness::*;
use headwater_node_env::sim::{Offsets, World};
use headwater_node_metadata::{Command, Session, SessionState};
use headwater_node_raft::{Metadata, Settings, StoreHealth};
use std::time::Duration;

fn evicting(settings: &mut Settings) {
    settings.evict = true;
    settings.evict_after = Duration::from_secs(3);
}

/// The lease duration under `evicting`.
const L: Duration = Duration::from_secs(1);

fn state(node: &Node, of: Session) -> SessionState {
    node.metadata.view().session_state(of)
}

fn holds(node: &Node) -> bool {
    node.metadata.lease().holds(node.session)
}

fn evictions(metadata: &Metadata) -> u64 {
    metadata.status().counters.evictions_proposed
}

#[test]
fn only_the_killed_node_is_evicted() {
    run(async {
        let world = World::new(601);
        let (mut nodes, _) = three(&world, evicting).await;
        until(|| nodes.iter().all(holds)).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(nodes.iter().all(|node| evictions(&node.metadata) == 0 && holds(node)));
        let at = (0..3).find(|i| !nodes[*i].is_leader()).unwrap();
        world.kill(&nodes[at].name.clone());
        let dead = nodes.remove(at);
        let started_at = tokio::time::Instant::now();
        until(|| nodes.iter().all(|node| state(node, dead.session) != SessionState::Registered)).await;
        let took = started_at.elapsed();
        assert!(took >= L * 3 && took < L * 5, "{took:?}");
        assert!(nodes.iter().all(|node| state(node, node.session) == SessionState::Registered));
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

/// Cases: ATT-09b.
#[test]
fn killed_leader_is_evicted_a_timeout_after_the_election() {
    run(async {
        let world = World::new(602);
        let (mut nodes, _) = three(&world, evicting).await;
        let lead = leader(&nodes);
        world.kill(&nodes[lead].name.clone());
        let dead = nodes.remove(lead);
        until(|| nodes.iter().any(Node::is_leader)).await;
        let elected = tokio::time::Instant::now();
        until(|| nodes.iter().all(|node| state(node, dead.session) != SessionState::Registered)).await;
        assert!(elected.elapsed() >= L * 3);
        until(|| nodes.iter().all(holds)).await;
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

/// Cases: ATT-09a.
#[test]
fn deposed_leader_grants_no_lease_past_eviction() {
    run(async {
        let world = World::new(603);
        let (mut nodes, setup) = three(&world, evicting).await;
        let fourth = start(&world, "n4", &setup).await;
        nodes.push(fourth);
        until(|| nodes.iter().all(holds)).await;
        let lead = leader(&nodes);
        // The old leader and the learner on one side, the two other voters on the other.
        let (minority, majority): (Vec<&Node>, Vec<&Node>) =
            nodes.iter().partition(|node| node.name == nodes[lead].name || node.name == "n4");
        for a in &minority {
            majority.iter().for_each(|b| world.cut(&a.name, &b.name));
        }
        let evicted =
            || minority.iter().all(|node| state(majority[0], node.session) != SessionState::Registered);
        let mut over = false;
        for _ in 0..6_000 {
            let lost: Vec<bool> = minority
                .iter()
                .map(|node| state(majority[0], node.session) != SessionState::Registered)
                .collect();
            for (node, lost) in minority.iter().zip(lost) {
                assert!(!(lost && holds(node)), "{} is evicted and holds a lease", node.name);
            }
            over = evicted();
            if over {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert!(over);
        minority.iter().for_each(|node| set_partition(&world, node, &majority, false));
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

/// Cuts or heals the links between a node and `others`.
#[test]
fn a_busy_leader_grants_leases_but_none_past_eviction() {
    run(async {
        let world = World::new(640);
        let (nodes, setup) = three(&world, evicting).await;
        let fourth = start(&world, "n4", &setup).await;
        until(|| nodes.iter().all(holds) && holds(&fourth)).await;
        let leader = &nodes[leader(&nodes)];
        let refused = || leader.metadata.status().counters.heartbeats_refused;
        let before = refused();

        // The writers overlap, so the leader always has committed entries to apply.
        assert!(headwater_node_env::faults::set("raft.apply", "sleep:15"));
        let write = async |writer: u64| {
            tokio::time::sleep(Duration::from_millis(7 * writer)).await;
            for number in 0..u64::MAX {
                leader.create_stream(&format!("/{writer}/{number}")).await;
            }
        };
        let check = async {
            tokio::time::sleep(L * 5).await;
            assert_eq!(refused(), before);
            assert!(nodes.iter().all(holds) && holds(&fourth));

            // Its heartbeats arrive again while its eviction is being applied.
            set_partition(&world, leader, &[&fourth], true);
            until(|| evictions(&leader.metadata) == 1).await;
            set_partition(&world, leader, &[&fourth], false);
            for _ in 0..1_000 {
                assert!(!holds(&fourth));
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            assert_ne!(state(leader, fourth.session), SessionState::Registered);
        };
        tokio::select! {
            biased;
            () = check => {}
            _ = futures_util::future::join_all((0..3).map(write)) => unreachable!(),
        }
        assert!(headwater_node_env::faults::set("raft.apply", "off"));
    });
}

fn set_partition(world: &World, node: &Node, others: &[&Node], cut: bool) {
    for other in others {
        match cut {
            true => world.cut(&node.name, &other.name),
            false => world.heal(&node.name, &other.name),
        }
    }
}

/// Cases: ATT-09a.
#[test]
fn rejoining_leader_evicts_no_session() {
    run(async {
        let world = World::new(608);
        let change: fn(&mut Settings) = |settings| {
            evicting(settings);
            settings.evict_after = Duration::from_secs(5);
        };
        let (nodes, _) = three(&world, change).await;
        until(|| nodes.iter().all(holds)).await;
        let deposed = &nodes[leader(&nodes)];
        let others: Vec<&Node> = nodes.iter().filter(|node| node.name != deposed.name).collect();
        set_partition(&world, deposed, &others, true);
        // Long enough for its own eviction timeout to pass, but too short for the others to evict it.
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert!(
            deposed.is_leader() && others.iter().any(|node| node.is_leader()),
            "both sides must have a leader"
        );
        set_partition(&world, deposed, &others, false);
        until(|| nodes.iter().all(holds)).await;
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert!(nodes.iter().all(|node| state(node, node.session) == SessionState::Registered));
        assert!(nodes.iter().all(|node| evictions(&node.metadata) == 0));
        assert!(deposed.metadata.status().counters.ticks_unconfirmed > 0);
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

/// Fail points are global to the process, so the session has its own node id.
///
/// Cases: ATT-09a.
#[test]
fn eviction_is_void_in_a_later_term() {
    run(async {
        let world = World::new(609);
        let (nodes, setup) = three(&world, evicting).await;
        let target = start(&world, "n41", &setup).await;
        until(|| nodes.iter().all(holds) && holds(&target)).await;
        assert!(headwater_node_env::faults::set("raft.evict.41", "pause"));
        let evictor = &nodes[leader(&nodes)];
        set_partition(&world, evictor, &[&target], true);
        until(|| evictions(&evictor.metadata) == 1).await;
        set_partition(&world, evictor, &[&target], false);
        // Other leaders grant leases until the evictor leads again in a later term.
        let mut leads = evictor;
        loop {
            let others: Vec<&Node> = nodes.iter().filter(|node| node.name != leads.name).collect();
            set_partition(&world, leads, &others, true);
            until(|| others.iter().any(|node| node.is_leader())).await;
            set_partition(&world, leads, &others, false);
            until(|| nodes.iter().filter(|node| node.is_leader()).count() == 1).await;
            until(|| nodes.iter().all(holds) && holds(&target)).await;
            leads = &nodes[leader(&nodes)];
            if leads.name == evictor.name {
                break;
            }
        }
        assert!(headwater_node_env::faults::set("raft.evict.41", "off"));
        tokio::time::sleep(L * 10).await;
        assert!(holds(&target) && state(evictor, target.session) == SessionState::Registered);
        assert_eq!(evictions(&evictor.metadata), 1);
        assert_converged(&nodes.iter().chain([&target]).collect::<Vec<_>>()).await;
    });
}

/// Cases: ATT-19a.
#[test]
fn lease_does_not_survive_a_suspend() {
    run(async {
        let world = World::new(604);
        let (nodes, _) = three(&world, evicting).await;
        let node = (0..3).find(|i| !nodes[*i].is_leader()).unwrap();
        for offsets in [
            Offsets { slept: Duration::from_secs(600), wall_ms: 0 },
            Offsets { slept: Duration::from_secs(600), wall_ms: 600_000 },
        ] {
            until(|| holds(&nodes[node])).await;
            world.set_offsets(&nodes[node].name, offsets);
            assert!(!holds(&nodes[node]));
        }
        until(|| holds(&nodes[node])).await;
    });
}

/// Cases: ATT-14b.
#[test]
fn suspending_all_nodes_evicts_none() {
    run(async {
        let world = World::new(605);
        let (nodes, _) = three(&world, evicting).await;
        until(|| nodes.iter().all(holds)).await;
        for round in 1..=2_u32 {
            let offsets = Offsets { slept: Duration::from_secs(600) * round, wall_ms: 0 };
            let lead = leader(&nodes);
            // The leader resumes first, and the others become reachable slightly later.
            let others: Vec<&Node> = nodes.iter().filter(|node| !node.is_leader()).collect();
            nodes.iter().for_each(|node| world.set_offsets(&node.name, offsets));
            others.iter().for_each(|other| world.cut(&nodes[lead].name, &other.name));
            tokio::time::sleep(L * 3 / 2).await;
            others.iter().for_each(|other| world.heal(&nodes[lead].name, &other.name));
            until(|| nodes.iter().all(holds)).await;
            tokio::time::sleep(L * 10).await;
        }
        assert!(nodes.iter().all(|node| evictions(&node.metadata) == 0));
        assert!(nodes.iter().any(|node| node.metadata.status().counters.ticks_late > 0));
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

/// Cases: ATT-14d.
#[test]
fn store_failure_evicts_only_if_others_succeed() {
    run(async {
        let world = World::new(606);
        let (nodes, _) = three(&world, evicting).await;
        until(|| nodes.iter().all(holds)).await;
        let alone = (0..3).find(|i| !nodes[*i].is_leader()).unwrap();
        let seen = |node: usize, seen| nodes[node].metadata.lease().store_seen(seen);
        let no_evictions = || nodes.iter().all(|node| evictions(&node.metadata) == 0 && holds(node));
        assert!(nodes.iter().all(|node| !node.metadata.lease().shall_try_store()));
        // One node fails and the others are idle, so the cause is unknown. They are asked to probe the store.
        seen(alone, StoreHealth::Fails);
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(no_evictions() && nodes.iter().all(|node| node.metadata.lease().shall_try_store()));
        (0..3).for_each(|node| seen(node, StoreHealth::Fails));
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(no_evictions());
        // The store recovers, and one node notices last.
        (0..3).filter(|node| *node != alone).for_each(|node| seen(node, StoreHealth::Works));
        tokio::time::sleep(L * 8).await;
        seen(alone, StoreHealth::Works);
        tokio::time::sleep(L * 8).await;
        assert!(no_evictions());
        seen(alone, StoreHealth::Fails);
        until(|| state(&nodes[alone], nodes[alone].session) != SessionState::Registered).await;
        assert!(!holds(&nodes[alone]));
        assert_eq!(nodes.iter().map(|node| evictions(&node.metadata)).sum::<u64>(), 1);
    });
}

/// Cases: ATT-14d.
#[test]
fn store_failure_evicts_one_of_two_nodes() {
    run(async {
        let world = World::new(613);
        let founding = Setup { join: Vec::new(), change: evicting, ..Setup::default() };
        let first = start(&world, "n1", &founding).await;
        let cluster = Some(first.metadata.status().cluster);
        let second = start(&world, "n2", &Setup { cluster, change: evicting, ..Setup::default() }).await;
        let nodes = [first, second];
        until(|| nodes.iter().all(holds)).await;
        let seen = |node: usize, seen| nodes[node].metadata.lease().store_seen(seen);
        let no_evictions = || nodes.iter().all(|node| evictions(&node.metadata) == 0 && holds(node));
        for other in [StoreHealth::Nothing, StoreHealth::Fails] {
            seen(0, other);
            seen(1, StoreHealth::Fails);
            tokio::time::sleep(Duration::from_secs(60)).await;
            assert!(no_evictions(), "{other:?}");
        }
        seen(0, StoreHealth::Works);
        until(|| state(&nodes[0], nodes[1].session) != SessionState::Registered).await;
        assert!(holds(&nodes[0]) && !holds(&nodes[1]));
    });
}

/// Whether a node has an exact cluster time. Panics if its bounds exclude the true time.
fn has_cluster_time(node: &Node, true_ms: u64) -> bool {
    let lease = node.metadata.lease();
    let (earliest, latest) = (lease.earliest_ms(), lease.latest_ms());
    let (Some(earliest), Some(latest)) = (earliest, latest) else { return false };
    assert!(earliest <= true_ms + 2_000 && latest + 2_000 >= true_ms, "{} has the wrong time", node.name);
    latest == earliest
}

/// No node adopts a wrong time, even while any one clock jumps.
#[test]
fn cluster_time_tolerates_one_wrong_clock() {
    run(async {
        const HOUR: i64 = 3_600_000;
        let world = World::new(608);
        let (mut nodes, setup) = three(&world, evicting).await;
        let offsets = |wall_ms| Offsets { wall_ms, ..Offsets::default() };
        world.set_offsets("n4", offsets(HOUR));
        nodes.push(start(&world, "n4", &setup).await);
        let right = world.env("n5");
        let agrees = |node: &Node| has_cluster_time(node, right.now_ms());
        let lead = nodes[leader(&nodes)].name.clone();
        for (name, offset) in [("n4", HOUR), ("n4", -HOUR), (lead.as_str(), HOUR), (lead.as_str(), 0)] {
            world.set_offsets(name, offsets(offset));
            for _ in 0..200 {
                nodes.iter().for_each(|node| _ = agrees(node));
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            until(|| nodes.iter().all(agrees)).await;
        }
    });
}

/// One of the two remaining clocks is wrong. The earlier estimate is kept, also under the next leader.
#[test]
fn cluster_time_survives_a_dead_node() {
    run(async {
        const HOUR: i64 = 3_600_000;
        for off in [HOUR, -HOUR] {
            let world = World::new(612);
            let (mut nodes, _) = three(&world, evicting).await;
            let lead = leader(&nodes);
            let wrong = nodes[(lead + 1) % 3].name.clone();
            world.set_offsets(&wrong, Offsets { wall_ms: off, ..Offsets::default() });
            let right = world.env("n5");
            let have_time = |nodes: &[Node]| nodes.iter().all(|node| has_cluster_time(node, right.now_ms()));
            until(|| have_time(&nodes)).await;
            world.kill(&nodes[lead].name.clone());
            let dead = nodes.remove(lead);
            until(|| {
                assert!(have_time(&nodes), "off by {off}");
                nodes.iter().all(|node| state(node, dead.session) != SessionState::Registered)
            })
            .await;
            tokio::time::sleep(L * 5).await;
            assert!(have_time(&nodes), "off by {off}");
        }
    });
}

/// A wrong time would expire streams that are in use.
#[test]
fn lone_leader_distrusts_its_own_clock() {
    run(async {
        let world = World::new(609);
        let (nodes, _) = three(&world, evicting).await;
        let lead = &nodes[leader(&nodes)];
        world.set_offsets(&lead.name, Offsets { wall_ms: 3_600_000, ..Offsets::default() });
        for node in nodes.iter().filter(|node| node.name != lead.name) {
            let evict = Command::Evict { session: node.session, silent: false };
            lead.metadata.propose(evict).await.unwrap();
        }
        let right = world.env("n5");
        for _ in 0..200 {
            has_cluster_time(lead, right.now_ms());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
}

/// The others use the timeout that it registered with, because its leases derive from that.
///
/// Cases: ATT-09a.
#[test]
fn leader_with_a_longer_timeout_has_no_lease_past_eviction() {
    run(async {
        let world = World::new(607);
        let long: fn(&mut Settings) = |settings| {
            evicting(settings);
            settings.evict_after = Duration::from_secs(30);
        };
        let leader = start(&world, "n1", &Setup { join: Vec::new(), change: long, ..Setup::default() }).await;
        let cluster = Some(leader.metadata.status().cluster);
        let setup = Setup { cluster, change: evicting, ..Setup::default() };
        let others = [start(&world, "n2", &setup).await, start(&world, "n3", &setup).await];
        until(|| others.iter().chain([&leader]).all(holds)).await;
        until(|| others[0].metadata.status().voters.len() == 3).await;
        assert!(leader.is_leader());
        let others: Vec<&Node> = others.iter().collect();
        set_partition(&world, &leader, &others, true);
        let evicted = || state(others[0], leader.session) != SessionState::Registered;
        until(|| {
            assert!(!(evicted() && holds(&leader)), "the evicted leader holds a lease");
            evicted()
        })
        .await;
        assert_eq!(state(others[0], others[1].session), SessionState::Registered);
        set_partition(&world, &leader, &others, false);
        until(|| state(&leader, leader.session) != SessionState::Registered).await;
    });
}

#[test]
fn eviction_uses_the_timeout_of_the_session() {
    run(async {
        let world = World::new(610);
        let (nodes, setup) = three(&world, |settings| {
            evicting(settings);
            settings.evict_after = Duration::from_secs(30);
        })
        .await;
        let short = start(&world, "n4", &Setup { change: evicting, ..setup }).await;
        until(|| nodes.iter().all(holds) && holds(&short)).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(nodes.iter().all(|node| evictions(&node.metadata) == 0 && holds(node)) && holds(&short));
        world.kill(&short.name);
        let started_at = tokio::time::Instant::now();
        until(|| state(&nodes[0], short.session) != SessionState::Registered).await;
        assert!(started_at.elapsed() >= L * 2 && started_at.elapsed() < L * 5, "{:?}", started_at.elapsed());
    });
}

/// The shortest timeout sets the tick rate, but the leader's own timeout defines lateness. One node's short
/// timeout must not cause a leadership transfer.
#[test]
fn leader_lateness_uses_its_own_timeout() {
    run(async {
        let world = World::new(611);
        let long: fn(&mut Settings) = |settings| {
            evicting(settings);
            settings.evict_after = Duration::from_secs(30);
        };
        // Fail points are global to the process, so the leader has its own node id.
        let leader =
            start(&world, "n61", &Setup { join: Vec::new(), change: long, ..Setup::default() }).await;
        let cluster = Some(leader.metadata.status().cluster);
        let setup = Setup { cluster, join: vec!["n61:4637".to_owned()], change: long, ..Setup::default() };
        let other = start(&world, "n2", &setup).await;
        let short = start(&world, "n3", &Setup { change: evicting, ..setup }).await;
        until(|| other.metadata.status().voters.len() == 3).await;
        assert!(headwater_node_env::faults::set("raft.tick.61", "sleep:1000"));
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(leader.is_leader() && [&leader, &other, &short].into_iter().all(holds));
        // It still evicts the node with the short timeout.
        world.kill(&short.name);
        until(|| state(&other, short.session) != SessionState::Registered).await;
        assert!(leader.is_leader());
        assert_eq!(leader.metadata.status().counters.ticks_late, 0);
        assert!(headwater_node_env::faults::set("raft.tick.61", "off"));
    });
}
