//! Bounds on a member's memory use and replay length.

use super::harness::*;
use futures_util::future::join_all;
use headwater_node_env::sim::World;
use headwater_node_metadata::{Command, CreateStream, Outcome};
use std::sync::Arc;

#[test]
fn streams_that_reads_have_loaded_are_freed_while_the_log_is_idle() {
    run(async {
        let world = World::new(1);
        let (nodes, _) = bootstrap(&world, 1, |settings| settings.snapshot_every = 1).await;
        let metadata = &nodes[0].metadata;
        // Together they exceed the cache.
        let created = join_all((0..1_200).map(|n| metadata.propose(create(&format!("/{n:04000}"))))).await;
        assert!(created.iter().all(|outcome| matches!(outcome, Ok(Outcome::Applied(_)))));
        while metadata.view().pending_rows() > 0 {
            metadata.propose(Command::Forget { objects: Vec::new() }).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        let index = metadata.view().index();
        let loaded: Vec<_> = metadata.view().streams_by_name(None, "").map(Arc::downgrade).collect();
        assert_eq!(loaded.iter().filter(|stream| stream.strong_count() > 0).count(), 1_200);
        until(|| loaded.iter().all(|stream| stream.strong_count() == 0)).await;
        assert_eq!(metadata.view().index(), index);
        assert_eq!(metadata.view().streams_by_name(None, "").count(), 1_200);
    });
}

#[test]
fn a_small_state_is_snapshotted_after_8_mib_of_log() {
    run(async {
        let world = World::new(2);
        let (nodes, _) = bootstrap(&world, 1, |_| {}).await;
        let metadata = &nodes[0].metadata;
        // A rejected command grows the log but not the state.
        let Command::CreateStream(valid) = create("/a") else { unreachable!() };
        let command =
            Command::CreateStream(CreateStream { content_type: "x".repeat(1 << 20).into(), ..valid });
        for _ in 0..8 {
            assert_eq!(metadata.status().snapshot, None);
            assert!(matches!(metadata.propose(command.clone()).await, Ok(Outcome::Rejected(_))));
        }
        until(|| metadata.status().snapshot.is_some()).await;
    });
}
