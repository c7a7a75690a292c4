//! Two processes on copies of one data directory, as with a cloned machine. As one member they could vote or
//! lead twice in one term.

use super::harness::*;
use headwater_node_env::sim::World;
use headwater_node_raft::{Fatal, StartError};
use std::time::Duration;

const COPY: &str = "n2.copy";

/// Copies node 2's disk to another machine.
fn copy_disk(world: &World) {
    world.env(COPY);
    world.disk(COPY).restore(world.disk("n2").image());
}

/// Cases: OWN-01.
#[test]
fn copy_of_a_live_directory_is_rejected() {
    run(async {
        let world = World::new(501);
        let (nodes, setup) = three(&world, |_| {}).await;
        copy_disk(&world);
        let Err(refused) = start_bare(&world, COPY, &setup).await.map(drop) else {
            panic!("the copy started")
        };
        assert!(matches!(&refused, StartError::Copied(address) if address == "n2:4637"), "{refused}");
        assert_eq!(nodes[1].metadata.status().counters.duplicates, 1);
        nodes[1].create_stream("/goes-on").await;
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

/// Cases: OWN-01.
#[test]
fn copy_is_rejected_while_the_original_stalls() {
    run(async {
        let world = World::new(536);
        let (_nodes, setup) = three(&world, |_| {}).await;
        copy_disk(&world);
        world.cut("n2", COPY);
        let wakes_up = async {
            tokio::time::sleep(Duration::from_millis(1_500)).await;
            world.heal("n2", COPY);
        };
        let (started, ()) = tokio::join!(start_bare(&world, COPY, &setup), wakes_up);
        let Err(refused) = started.map(drop) else { panic!("the copy started") };
        assert!(matches!(&refused, StartError::Copied(address) if address == "n2:4637"), "{refused}");
    });
}

/// Cases: OWN-01.
#[test]
fn only_the_latest_process_of_a_member_counts() {
    run(async {
        let world = World::new(502);
        let (nodes, setup) = three(&world, |_| {}).await;
        nodes[0].create_stream("/before").await;
        copy_disk(&world);
        for other in ["n1", "n3", COPY] {
            world.cut("n2", other);
        }
        // The original is unreachable, so the copy replaces it.
        let copy = start(&world, COPY, &setup).await;
        copy.create_stream("/copy").await;
        // The remaining member votes with the copy, while the original returns and also starts elections.
        world.kill("n1");
        for other in ["n3", COPY] {
            world.heal("n2", other);
        }
        let first = &nodes[1].metadata;
        until(|| copy.is_leader() || nodes[2].is_leader()).await;
        for i in 0..20 {
            copy.create_stream(&format!("/copy/{i}")).await;
            nodes[2].create_stream(&format!("/third/{i}")).await;
            assert!(!first.status().is_leader, "two processes lead as one member");
        }
        assert!(nodes[2].metadata.status().counters.peer_refusals > 0, "the first process was not rejected");
        let ended = first.fatal();
        until(|| matches!(*ended.borrow(), Some(Fatal::PlaceTaken))).await;
        assert_converged(&[&copy, &nodes[2]]).await;
    });
}
