//! Heartbeats, leases, and evictions for silence: who slept is not evicted, who is evicted has no lease.

use crate::harness::*;
use headwater_env::sim::{Offsets, World};
use headwater_metadata::{Command, Session, SessionState};
use headwater_raft::{Metadata, Options, StoreSeen};
use std::time::Duration;

fn evicting(options: &mut Options) {
    options.evict = true;
    options.evict_after = Duration::from_secs(3);
}

/// L with that.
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
fn a_killed_node_is_evicted_and_nobody_else() {
    run(async {
        let world = World::new(601);
        let (mut nodes, _) = three(&world, evicting).await;
        until(|| nodes.iter().all(holds)).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(nodes.iter().all(|node| evictions(&node.metadata) == 0 && holds(node)));
        let at = (0..3).find(|i| !nodes[*i].leads()).unwrap();
        world.kill(&nodes[at].name.clone());
        let dead = nodes.remove(at);
        let begun = tokio::time::Instant::now();
        until(|| nodes.iter().all(|node| state(node, dead.session) != SessionState::Registered)).await;
        let took = begun.elapsed();
        assert!(took >= L * 3 && took < L * 5, "{took:?}");
        assert!(nodes.iter().all(|node| state(node, node.session) == SessionState::Registered));
        agree(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

#[test]
fn att_09_b_a_killed_leader_is_evicted_by_the_next_one_counting_from_its_election() {
    run(async {
        let world = World::new(602);
        let (mut nodes, _) = three(&world, evicting).await;
        let lead = leader(&nodes);
        world.kill(&nodes[lead].name.clone());
        let dead = nodes.remove(lead);
        until(|| nodes.iter().any(Node::leads)).await;
        let elected = tokio::time::Instant::now();
        until(|| nodes.iter().all(|node| state(node, dead.session) != SessionState::Registered)).await;
        assert!(elected.elapsed() >= L * 3);
        until(|| nodes.iter().all(holds)).await;
        agree(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

#[test]
fn att_09_a_a_deposed_leader_gives_no_lease_beyond_the_eviction_of_its_own_side() {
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
        minority.iter().for_each(|node| apart(&world, node, &majority, false));
        agree(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

/// Cuts a node off from others, or ends that.
fn apart(world: &World, node: &Node, others: &[&Node], cut: bool) {
    for other in others {
        match cut {
            true => world.cut(&node.name, &other.name),
            false => world.heal(&node.name, &other.name),
        }
    }
}

#[test]
fn att_09_a_a_leader_that_was_cut_off_evicts_nobody_when_it_is_back() {
    run(async {
        let world = World::new(608);
        let change: fn(&mut Options) = |options| {
            evicting(options);
            options.evict_after = Duration::from_secs(5);
        };
        let (nodes, _) = three(&world, change).await;
        until(|| nodes.iter().all(holds)).await;
        let deposed = &nodes[leader(&nodes)];
        let others: Vec<&Node> = nodes.iter().filter(|node| node.name != deposed.name).collect();
        apart(&world, deposed, &others, true);
        // Longer than it takes to find the others silent, and not so long that they evict it.
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert!(deposed.leads() && others.iter().any(|node| node.leads()), "raft does not tell it");
        apart(&world, deposed, &others, false);
        until(|| nodes.iter().all(holds)).await;
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert!(nodes.iter().all(|node| state(node, node.session) == SessionState::Registered));
        assert!(nodes.iter().all(|node| evictions(&node.metadata) == 0));
        assert!(deposed.metadata.status().counters.ticks_unconfirmed > 0);
        agree(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

/// The fail point is the process's, so the session has a node id of its own.
#[cfg(feature = "faults")]
#[test]
fn att_09_a_an_eviction_for_silence_is_void_under_the_next_leader_and_in_a_later_term() {
    run(async {
        let world = World::new(609);
        let (nodes, setup) = three(&world, evicting).await;
        let judged = start(&world, "n41", &setup).await;
        until(|| nodes.iter().all(holds) && holds(&judged)).await;
        assert!(headwater_env::faults::set("raft.evict.41", "pause"));
        let judge = &nodes[leader(&nodes)];
        apart(&world, judge, &[&judged], true);
        until(|| evictions(&judge.metadata) == 1).await;
        apart(&world, judge, &[&judged], false);
        // Others lead, and it has leases from them, until the judge leads again in a later term.
        let mut leads = judge;
        loop {
            let others: Vec<&Node> = nodes.iter().filter(|node| node.name != leads.name).collect();
            apart(&world, leads, &others, true);
            until(|| others.iter().any(|node| node.leads())).await;
            apart(&world, leads, &others, false);
            until(|| nodes.iter().filter(|node| node.leads()).count() == 1).await;
            until(|| nodes.iter().all(holds) && holds(&judged)).await;
            leads = &nodes[leader(&nodes)];
            if leads.name == judge.name {
                break;
            }
        }
        assert!(headwater_env::faults::set("raft.evict.41", "off"));
        tokio::time::sleep(L * 10).await;
        assert!(holds(&judged) && state(judge, judged.session) == SessionState::Registered);
        assert_eq!(evictions(&judge.metadata), 1);
        agree(&nodes.iter().chain([&judged]).collect::<Vec<_>>()).await;
    });
}

#[test]
fn att_19_a_a_lease_does_not_outlive_a_sleep_or_a_stopped_virtual_machine() {
    run(async {
        let world = World::new(604);
        let (nodes, _) = three(&world, evicting).await;
        let node = (0..3).find(|i| !nodes[*i].leads()).unwrap();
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

#[test]
fn att_14_b_nobody_is_evicted_for_having_slept_when_the_leader_slept_too() {
    run(async {
        let world = World::new(605);
        let (nodes, _) = three(&world, evicting).await;
        until(|| nodes.iter().all(holds)).await;
        for round in 1..=2_u32 {
            let offsets = Offsets { slept: Duration::from_secs(600) * round, wall_ms: 0 };
            let lead = leader(&nodes);
            // The leader wakes first; the others are heard again a little later.
            let others: Vec<&Node> = nodes.iter().filter(|node| !node.leads()).collect();
            nodes.iter().for_each(|node| world.set_offsets(&node.name, offsets));
            others.iter().for_each(|other| world.cut(&nodes[lead].name, &other.name));
            tokio::time::sleep(L * 3 / 2).await;
            others.iter().for_each(|other| world.heal(&nodes[lead].name, &other.name));
            until(|| nodes.iter().all(holds)).await;
            tokio::time::sleep(L * 10).await;
        }
        assert!(nodes.iter().all(|node| evictions(&node.metadata) == 0));
        assert!(nodes.iter().any(|node| node.metadata.status().counters.ticks_late > 0));
        agree(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

#[test]
fn att_14_d_a_node_whose_store_fails_alone_is_evicted_and_not_when_all_fail() {
    run(async {
        let world = World::new(606);
        let (nodes, _) = three(&world, evicting).await;
        until(|| nodes.iter().all(holds)).await;
        let alone = (0..3).find(|i| !nodes[*i].leads()).unwrap();
        let seen = |node: usize, seen| nodes[node].metadata.lease().store_seen(seen);
        let nobody_goes = || nodes.iter().all(|node| evictions(&node.metadata) == 0 && holds(node));
        assert!(nodes.iter().all(|node| !node.metadata.lease().shall_try_store()));
        // One fails, the others had nothing to put: nobody knows yet whose fault it is. They are asked.
        seen(alone, StoreSeen::Fails);
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(nobody_goes() && nodes.iter().all(|node| node.metadata.lease().shall_try_store()));
        (0..3).for_each(|node| seen(node, StoreSeen::Fails));
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(nobody_goes());
        // It heals for all, and one notices last.
        (0..3).filter(|node| *node != alone).for_each(|node| seen(node, StoreSeen::Works));
        tokio::time::sleep(L * 8).await;
        seen(alone, StoreSeen::Works);
        tokio::time::sleep(L * 8).await;
        assert!(nobody_goes());
        seen(alone, StoreSeen::Fails);
        until(|| state(&nodes[alone], nodes[alone].session) != SessionState::Registered).await;
        assert!(!holds(&nodes[alone]));
        assert_eq!(nodes.iter().map(|node| evictions(&node.metadata)).sum::<u64>(), 1);
    });
}

#[test]
fn att_14_d_of_two_nodes_the_one_whose_store_fails_alone_is_evicted() {
    run(async {
        let world = World::new(613);
        let founding = Setup { join: Vec::new(), change: evicting, ..Setup::default() };
        let first = start(&world, "n1", &founding).await;
        let cluster = Some(first.metadata.status().cluster);
        let second = start(&world, "n2", &Setup { cluster, change: evicting, ..Setup::default() }).await;
        let nodes = [first, second];
        until(|| nodes.iter().all(holds)).await;
        let seen = |node: usize, seen| nodes[node].metadata.lease().store_seen(seen);
        let nobody_goes = || nodes.iter().all(|node| evictions(&node.metadata) == 0 && holds(node));
        for other in [StoreSeen::Nothing, StoreSeen::Fails] {
            seen(0, other);
            seen(1, StoreSeen::Fails);
            tokio::time::sleep(Duration::from_secs(60)).await;
            assert!(nobody_goes(), "{other:?}");
        }
        seen(0, StoreSeen::Works);
        until(|| state(&nodes[0], nodes[1].session) != SessionState::Registered).await;
        assert!(holds(&nodes[0]) && !holds(&nodes[1]));
    });
}

/// Whether a node knows what time it is. It never takes a wrong time for right.
fn knows_the_time(node: &Node, right_ms: u64) -> bool {
    let lease = node.metadata.lease();
    let (earliest, latest) = (lease.earliest_ms(), lease.latest_ms());
    let (Some(earliest), Some(latest)) = (earliest, latest) else { return false };
    assert!(earliest <= right_ms + 2_000 && latest + 2_000 >= right_ms, "{} is wrong", node.name);
    latest == earliest
}

/// Also while a clock jumps, whoever's: nobody takes a wrong time for right.
#[test]
fn the_nodes_agree_on_the_time_whatever_one_clock_says() {
    run(async {
        const HOUR: i64 = 3_600_000;
        let world = World::new(608);
        let (mut nodes, setup) = three(&world, evicting).await;
        let offsets = |wall_ms| Offsets { wall_ms, ..Offsets::default() };
        world.set_offsets("n4", offsets(HOUR));
        nodes.push(start(&world, "n4", &setup).await);
        let right = world.env("n5");
        let agrees = |node: &Node| knows_the_time(node, right.now_ms());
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

/// Two clocks are left then, and one of them is wrong: what was known goes on to count. Under the next leader, too.
#[test]
fn a_node_that_is_away_leaves_the_others_the_time() {
    run(async {
        const HOUR: i64 = 3_600_000;
        for off in [HOUR, -HOUR] {
            let world = World::new(612);
            let (mut nodes, _) = three(&world, evicting).await;
            let lead = leader(&nodes);
            let wrong = nodes[(lead + 1) % 3].name.clone();
            world.set_offsets(&wrong, Offsets { wall_ms: off, ..Offsets::default() });
            let right = world.env("n5");
            let agree = |nodes: &[Node]| nodes.iter().all(|node| knows_the_time(node, right.now_ms()));
            until(|| agree(&nodes)).await;
            world.kill(&nodes[lead].name.clone());
            let dead = nodes.remove(lead);
            until(|| {
                assert!(agree(&nodes), "off by {off}");
                nodes.iter().all(|node| state(node, dead.session) != SessionState::Registered)
            })
            .await;
            tokio::time::sleep(L * 5).await;
            assert!(agree(&nodes), "off by {off}");
        }
    });
}

/// What it took for the time would end streams that are in use.
#[test]
fn a_leader_that_alone_has_a_session_does_not_believe_its_own_clock() {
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
            knows_the_time(lead, right.now_ms());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
}

/// The others evict it by the time that it registered with, since its leases go by that.
#[test]
fn att_09_a_a_leader_with_a_longer_eviction_time_has_no_lease_beyond_its_eviction() {
    run(async {
        let world = World::new(607);
        let long: fn(&mut Options) = |options| {
            evicting(options);
            options.evict_after = Duration::from_secs(30);
        };
        let leader = start(&world, "n1", &Setup { join: Vec::new(), change: long, ..Setup::default() }).await;
        let cluster = Some(leader.metadata.status().cluster);
        let setup = Setup { cluster, change: evicting, ..Setup::default() };
        let others = [start(&world, "n2", &setup).await, start(&world, "n3", &setup).await];
        until(|| others.iter().chain([&leader]).all(holds)).await;
        until(|| others[0].metadata.status().voters.len() == 3).await;
        assert!(leader.leads());
        let others: Vec<&Node> = others.iter().collect();
        apart(&world, &leader, &others, true);
        let evicted = || state(others[0], leader.session) != SessionState::Registered;
        until(|| {
            assert!(!(evicted() && holds(&leader)), "it is evicted and holds a lease");
            evicted()
        })
        .await;
        assert_eq!(state(others[0], others[1].session), SessionState::Registered);
        apart(&world, &leader, &others, false);
        until(|| state(&leader, leader.session) != SessionState::Registered).await;
    });
}

#[test]
fn a_leader_with_a_longer_eviction_time_evicts_others_as_soon_as_they_want() {
    run(async {
        let world = World::new(610);
        let (nodes, setup) = three(&world, |options| {
            evicting(options);
            options.evict_after = Duration::from_secs(30);
        })
        .await;
        let short = start(&world, "n4", &Setup { change: evicting, ..setup }).await;
        until(|| nodes.iter().all(holds) && holds(&short)).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(nodes.iter().all(|node| evictions(&node.metadata) == 0 && holds(node)) && holds(&short));
        world.kill(&short.name);
        let begun = tokio::time::Instant::now();
        until(|| state(&nodes[0], short.session) != SessionState::Registered).await;
        assert!(begun.elapsed() >= L * 2 && begun.elapsed() < L * 5, "{:?}", begun.elapsed());
    });
}

/// It looks as often as the shortest eviction time needs, and may be as late as its own allows: that of one node
/// must not cost the others their leader.
#[cfg(feature = "faults")]
#[test]
fn a_busy_leader_is_late_by_its_own_eviction_time() {
    run(async {
        let world = World::new(611);
        let long: fn(&mut Options) = |options| {
            evicting(options);
            options.evict_after = Duration::from_secs(30);
        };
        // The fail point is the process's, so the leader has a node id of its own.
        let leader =
            start(&world, "n61", &Setup { join: Vec::new(), change: long, ..Setup::default() }).await;
        let cluster = Some(leader.metadata.status().cluster);
        let setup = Setup { cluster, join: vec!["n61:4637".to_owned()], change: long, ..Setup::default() };
        let other = start(&world, "n2", &setup).await;
        let short = start(&world, "n3", &Setup { change: evicting, ..setup }).await;
        until(|| other.metadata.status().voters.len() == 3).await;
        assert!(headwater_env::faults::set("raft.tick.61", "sleep:1000"));
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(leader.leads() && [&leader, &other, &short].into_iter().all(holds));
        // And it judges the one all the same.
        world.kill(&short.name);
        until(|| state(&other, short.session) != SessionState::Registered).await;
        assert!(leader.leads());
        assert_eq!(leader.metadata.status().counters.ticks_late, 0);
        assert!(headwater_env::faults::set("raft.tick.61", "off"));
    });
}
