//! Cluster versions: bootstrap, mixed builds, finalizing and the formats on either side.

use super::harness::*;
use headwater_node_env::faults;
use headwater_node_env::sim::World;
use headwater_node_metadata::version::LATEST;
use headwater_node_metadata::{Command, NodeId, Outcome, Rejection};
use headwater_node_raft::*;
use std::time::Duration;
use tokio::time::sleep;

const OLD_BUILD: &str = "raft.build.v22";
const OLD_CLUSTER: &str = "raft.bootstrap.v14";
const CHECKED: &str = "raft.upgrade.checked";

/// Runs a test with fail points of its own.
fn run_scoped(test: impl AsyncFnOnce(&World)) {
    faults::Scope::new(|| unreachable!()).enter(|| run(async { test(&World::new(1500)).await }));
}

fn with_fault<T>(name: &str, work: impl Future<Output = T>) -> impl Future<Output = T> {
    // Nesting the large startup future would overflow the stack of an unoptimised build.
    let work = Box::pin(work);
    async move {
        faults::set(name, "error");
        let result = work.await;
        faults::set(name, "off");
        result
    }
}

fn short_log(settings: &mut Settings) {
    settings.snapshot_every = 30;
    settings.keep_entries = 5;
}

async fn blockers(node: &Node) -> String {
    match node.metadata.finalize_upgrade().await {
        Err(FinalizeError::Blocked(reasons)) => reasons.join("; "),
        other => panic!("not blocked: {other:?}"),
    }
}

/// Finalizes, and runs `interference` between the leader's check and its proposal.
async fn finalize_during<T>(
    node: &Node,
    interference: impl Future<Output = T>,
) -> (Result<u32, FinalizeError>, T) {
    faults::set(CHECKED, "pause");
    tokio::join!(node.metadata.finalize_upgrade(), async {
        until(|| faults::hits().contains_key(CHECKED)).await;
        let result = interference.await;
        faults::set(CHECKED, "off");
        result
    })
}

#[test]
fn bootstrap_version_survives_a_crash_before_the_first_registration() {
    run_scoped(async |world| {
        let setup = Setup { join: Vec::new(), ..Setup::default() };
        let new = start_bare(world, "n1", &setup).await.unwrap().0;
        let old = with_fault(OLD_BUILD, start_bare(world, "n2", &setup)).await.unwrap().0;
        until(|| new.status().applied > 0 && old.status().applied > 0).await;
        for (name, version) in [("n1", LATEST), ("n2", 22)] {
            world.crash(name);
            assert_eq!(start(world, name, &setup).await.metadata.view().version(), version);
        }
    });
}

#[test]
fn finalize_queries_the_running_processes() {
    run_scoped(async |world| {
        let (nodes, setup) = with_fault(OLD_BUILD, three(world, |_| {})).await;
        drop(nodes);
        let restart = async |name| {
            world.kill(name);
            sleep(Duration::from_millis(1)).await;
            start(world, name, &setup).await
        };
        let two = restart("n2").await;
        let reasons = blockers(&two).await;
        assert!(
            reasons.contains("node 1 supports only") && reasons.contains("node 3 supports only"),
            "{reasons}"
        );
        let one = restart("n1").await;

        world.kill("n3");
        assert!(blockers(&two).await.starts_with("node 3 is unreachable"));
        start_bare(world, "n3", &setup).await.unwrap();
        assert!(blockers(&two).await.starts_with("node 3 has not registered"));

        // The registration now claims the newest version, but the process is rolled back.
        restart("n3").await;
        world.kill("n3");
        // Until the other nodes have seen their connections close.
        sleep(Duration::from_millis(1)).await;
        with_fault(OLD_BUILD, start_bare(world, "n3", &setup)).await.unwrap();
        let reasons = blockers(&two).await;
        assert!(reasons.starts_with("node 3 supports only"), "{reasons}");
        let status = two.metadata.upgrade_status().await;
        let newest: Vec<_> = status.nodes.into_iter().map(|node| node.supported.unwrap().max).collect();
        assert_eq!((status.version, newest), (22, vec![LATEST, LATEST, 22]));

        let three = restart("n3").await;
        let results = tokio::join!(one.metadata.finalize_upgrade(), three.metadata.finalize_upgrade());
        assert_eq!(results, (Ok(LATEST), Ok(LATEST)));
        assert_converged(&[&one, &two, &three]).await;
        world.kill("n3");
        assert_eq!(two.metadata.finalize_upgrade().await, Ok(LATEST));
    });
}

#[test]
fn newer_command_never_reaches_an_older_log() {
    run_scoped(async |world| {
        let (nodes, _) = with_fault(OLD_CLUSTER, three(world, |_| {})).await;
        let (metadata, command) = (&nodes[1].metadata, Command::RemoveNode { node: NodeId(3) });
        assert_eq!(
            metadata.propose(command.clone()).await.unwrap(),
            Outcome::Rejected(Rejection::NeedsVersion(15))
        );
        assert_eq!(metadata.status().counters.entries_proposed, 0);
        metadata.finalize_upgrade().await.unwrap();
        assert!(matches!(metadata.propose(command).await, Ok(Outcome::Applied(_))));
    });
}

#[test]
fn old_builds_are_refused_and_lagging_new_builds_catch_up() {
    // Few entries are replicated from the log, and many as a snapshot.
    for (entries, snapshots) in [(3, 0), (100, 1)] {
        run_scoped(async |world| {
            let (nodes, setup) = with_fault(OLD_CLUSTER, three(world, short_log)).await;
            assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
            let last = nodes[0].metadata.status().last_log;
            assert_eq!(finalize_during(&nodes[1], async { world.crash("n3") }).await.0, Ok(LATEST));

            world.crash("n2");
            let error = with_fault(OLD_BUILD, start_bare(world, "n2", &setup)).await.err().unwrap();
            assert!(matches!(error, StartError::Dir(DirError::OtherVersion { .. })), "{error}");
            let two = start(world, "n2", &setup).await;
            for number in 0..entries {
                two.create_stream(&format!("/{number}")).await;
            }

            let via_leader = Setup { join: vec!["n1:4637".into()], ..setup.clone() };
            let error = with_fault(OLD_BUILD, start_bare(world, "n4", &via_leader)).await.err().unwrap();
            assert!(
                matches!(&error, StartError::Refused(why) if why.contains(&format!("is at version {LATEST}"))),
                "{error}"
            );

            // This directory predates the upgrade, so only the handshake keeps the old build out.
            let old = with_fault(OLD_BUILD, start_bare(world, "n3", &setup)).await.unwrap().0;
            sleep(Duration::from_secs(20)).await;
            assert_eq!((old.status().last_log, old.view().version()), (last, 14));
            world.kill("n3");

            let (three, four) = (start(world, "n3", &setup).await, start(world, "n4", &setup).await);
            assert_eq!(three.metadata.status().counters.snapshots_installed, snapshots);
            assert_converged(&[&nodes[0], &two, &three, &four]).await;
        });
    }
}

#[test]
fn no_member_joins_between_the_check_and_the_upgrade() {
    run_scoped(async |world| {
        let (nodes, setup) = with_fault(OLD_CLUSTER, three(world, |_| {})).await;
        let setup = Setup { change: |settings| settings.join_deadline = Duration::from_secs(2), ..setup };
        let join = with_fault(OLD_BUILD, start_bare(world, "n4", &setup));
        let (finalized, joined) = finalize_during(&nodes[1], join).await;
        assert_eq!(finalized, Ok(LATEST));
        assert!(matches!(joined, Err(StartError::Join(why)) if why.contains("upgrade is being finalized")));
        assert_eq!(nodes[0].metadata.status().learners, []);
    });
}

#[test]
fn rollback_between_the_check_and_the_upgrade_rejects_it() {
    run_scoped(async |world| {
        let (nodes, setup) = with_fault(OLD_CLUSTER, three(world, |_| {})).await;
        let rollback = async {
            world.kill("n3");
            with_fault(OLD_BUILD, start(world, "n3", &setup)).await
        };
        let (finalized, old) = finalize_during(&nodes[1], rollback).await;
        assert!(finalized.unwrap_err().to_string().contains("node 3 is registered by a build"));
        assert_eq!(nodes[0].metadata.view().version(), 14);
        until(|| matches!(*old.metadata.fatal().borrow(), Some(Fatal::Version(_)))).await;
        world.kill("n3");
        sleep(Duration::from_millis(1)).await;
        assert_eq!(start(world, "n3", &setup).await.metadata.finalize_upgrade().await, Ok(LATEST));
    });
}

#[test]
fn proposal_retried_across_the_upgrade_applies_once() {
    run_scoped(async |world| {
        let (nodes, _) = with_fault(OLD_CLUSTER, three(world, |_| {})).await;
        let (leader, proposer) = (&nodes[0], &nodes[2]);
        // The leader applies the entry, but the proposer gets neither the response nor the log.
        let propose = async {
            until(|| faults::hits().contains_key(CHECKED)).await;
            world.cut_one_way("n1", "n3");
            proposer.create_stream("/once").await
        };
        let finalize = async {
            let applied = until(|| leader.metadata.view().stream_by_name("/once").is_some());
            assert_eq!(finalize_during(leader, applied).await.0, Ok(LATEST));
            let upgraded_at = leader.metadata.view().index();
            world.reset("n1", "n3");
            world.heal("n1", "n3");
            until(|| leader.metadata.view().index() > upgraded_at).await;
        };
        tokio::join!(propose, finalize);
        assert!(proposer.metadata.status().counters.repeats > 0);
        proposer.create_stream("/next").await;
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    });
}

#[test]
fn small_files_of_another_version_stop_the_member_and_are_kept() {
    for (name, bytes) in [("peers", b"hwpeers9...."), ("state-apart", b"hwapart9....")] {
        run_scoped(async |world| {
            let (nodes, setup) = bootstrap(world, 1, |_| {}).await;
            nodes[0].metadata.shutdown().await;
            world.env("n1").disk.write_atomic(&file(name), bytes).unwrap();
            let error = start_bare(world, "n1", &setup).await.err().unwrap();
            assert!(
                matches!(&error, StartError::Dir(DirError::OtherVersion { path, .. }) if *path == file(name)),
                "{error}"
            );
            assert_eq!(world.disk("n1").image()[&file(name)], bytes);
        });
    }
}
