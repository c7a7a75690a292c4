//! Node startup: rejected configurations and their errors, and which process holds a node id.

use crate::harness::{Cluster, run, until};
use headwater_node_admin_api::{Exit, Phase};
use headwater_node_env::sim::Offsets;
use headwater_node_metadata::{Needs, NodeId};
use headwater_node_raft::DirError;
use headwater_node_server::{BootstrapError, NodeError, SessionError};
use headwater_node_store::testing::{Fault, Op};
use headwater_node_store::{StoreError, layout};
use object_store::ObjectStoreExt;
use std::time::Duration;

/// The error of a start that must fail.
async fn refused(cluster: &mut Cluster, node: u64) -> NodeError {
    let config = cluster.config(node);
    cluster.try_start(config).await.unwrap_err()
}

#[test]
fn a_directory_is_used_by_one_process() {
    run(async {
        let mut cluster = Cluster::new(11);
        cluster.start(1).await;
        let why = refused(&mut cluster, 1).await;
        assert!(matches!(why, NodeError::Dir(DirError::InUse(_))), "{why}");
        assert!(why.to_string().contains("in use by another process"), "{why}");
    });
}

#[test]
fn directory_of_another_node_is_refused() {
    run(async {
        let mut cluster = Cluster::new(12);
        cluster.start(1).await;
        cluster.kill(1);
        let mut config = cluster.config(1);
        config.node.node_id = 7;
        // On the machine of node 1, where its directory is.
        let env = cluster.world.env("n1");
        let store = cluster.store(&env);
        let Err(why) = headwater_node_server::start(config, env, Some(store.into())).await else {
            panic!("the node started");
        };
        assert!(why.to_string().contains("belongs to node 1, this is node 7"), "{why}");
    });
}

#[test]
fn foreign_store_error_names_both_clusters() {
    run(async {
        let mut cluster = Cluster::new(13);
        cluster.start(1).await;
        let own = cluster.parts(1).metadata.status().cluster;
        cluster.kill(1);
        let mut other = Cluster::new(14);
        other.start(1).await;
        let theirs = other.parts(1).metadata.status().cluster;
        cluster.objects = other.objects.clone();
        let why = refused(&mut cluster, 1).await;
        assert!(matches!(why, NodeError::Belong(BootstrapError::TwoClusters { .. })), "{why}");
        for id in [own, theirs] {
            assert!(why.to_string().contains(&id.to_string()), "{id} is missing: {why}");
        }
    });
}

#[test]
fn an_emptied_store_is_refused() {
    run(async {
        let mut cluster = Cluster::new(15);
        cluster.start(1).await;
        cluster.kill(1);
        cluster.objects = Default::default();
        let why = refused(&mut cluster, 1).await;
        assert!(matches!(why, NodeError::Belong(BootstrapError::StoreWithoutCluster(_))), "{why}");
    });
}

/// Cases: ATT-02c.
#[test]
fn joining_needs_the_clusters_store() {
    run(async {
        let mut cluster = Cluster::new(16);
        let why = refused(&mut cluster, 2).await;
        assert!(matches!(why, NodeError::Belong(BootstrapError::NobodyFounded)), "{why}");
    });
}

/// Cases: ATT-24d.
#[test]
fn bootstrap_resumes_after_a_crash() {
    run(async {
        let mut cluster = Cluster::new(17);
        // The cluster id is in the directory, but not yet in the store.
        let env = cluster.world.env("n1");
        let mut dir = headwater_node_raft::DataDir::open(&env, "/data".as_ref(), NodeId(1)).unwrap();
        let id = dir.found().unwrap();
        drop(dir);
        cluster.start(1).await;
        assert_eq!(cluster.parts(1).metadata.status().cluster, id);
        let stored = cluster.objects.get(&"cluster".into()).await.unwrap().bytes().await.unwrap();
        assert!(!stored.is_empty());
    });
}

/// The node crashed before it could abandon its own bootstrap.
///
/// Cases: ATT-24d.
#[test]
fn second_bootstrapper_joins_the_first() {
    run(async {
        let mut cluster = Cluster::new(25);
        let env = cluster.world.env("n2");
        let mut dir = headwater_node_raft::DataDir::open(&env, "/data".as_ref(), NodeId(2)).unwrap();
        dir.found().unwrap();
        drop(dir);
        for node in [1, 2] {
            let mut config = cluster.config(node);
            config.cluster.join.clear();
            cluster.try_start(config).await.unwrap();
            cluster.wait_until_serving(node).await;
        }
        let founded = |node: u64| cluster.parts(node).metadata.status().cluster;
        assert_eq!(founded(1), founded(2));
    });
}

#[test]
fn empty_directory_finds_peers_in_the_store() {
    run(async {
        let mut cluster = Cluster::three(18).await;
        let before = cluster.parts(1).metadata.status();
        cluster.kill(2);
        cluster.world.disk("n2").wipe();
        let mut config = cluster.config(2);
        config.cluster.join.clear();
        cluster.try_start(config).await.unwrap();
        cluster.wait_until_serving(2).await;
        let me = cluster.parts(2).metadata.me();
        assert!(before.voters.iter().all(|voter| voter.member != me.member), "expected a new member id");
    });
}

/// The first node restarts with an empty disk and, as before, without `--join`.
///
/// Cases: ATT-02b.
#[test]
fn wiped_first_node_bootstraps_no_second_cluster() {
    run(async {
        let mut cluster = Cluster::three(22).await;
        cluster.create(1, "/a").await;
        cluster.append(2, "/a", "kept").await;
        let founded = cluster.parts(1).metadata.status();
        for node in 1..=3 {
            cluster.kill(node);
        }
        cluster.world.disk("n1").wipe();
        // No peer responds, so it times out without bootstrapping.
        let why = refused(&mut cluster, 1).await;
        assert!(matches!(why, NodeError::Start(_) | NodeError::Belong(_)), "{why}");
        for node in [2, 3, 1] {
            if node == 1 {
                cluster.world.kill("n1");
            }
            let config = cluster.config(node);
            cluster.try_start(config).await.unwrap();
        }
        for node in 1..=3 {
            cluster.wait_until_serving(node).await;
            let status = cluster.parts(node).metadata.status();
            assert_eq!(status.cluster, founded.cluster);
            assert_eq!(cluster.read(node, "/a").await, "kept");
        }
        assert_ne!(cluster.parts(1).metadata.me(), founded.me, "expected a new member id");
        cluster.assert_converged().await;
    });
}

#[test]
fn joining_node_becomes_a_candidate_once_it_serves() {
    run(async {
        let mut cluster = Cluster::three(26).await;
        cluster.create(1, "/a").await;
        for node in 1..=3 {
            cluster.world.delay(&format!("n{node}"), "n4", Duration::from_millis(200));
        }
        let before = cluster.parts(1).metadata.status().applied;
        let config = cluster.config(4);
        cluster.try_start(config).await.unwrap();
        until(|| {
            let view = cluster.parts(1).metadata.view();
            let registered = view.session_of(NodeId(4)).is_some();
            assert!(
                !registered || cluster.parts(4).metadata.status().applied >= before,
                "registered before catching up"
            );
            let given = view.candidates(Needs::default()).iter().any(|candidate| candidate.id == NodeId(4));
            assert!(!given || cluster.parts(4).streams.load().is_some(), "a candidate before it serves");
            given
        })
        .await;
    });
}

#[test]
fn a_lower_epoch_with_an_empty_directory_is_rejected() {
    run(async {
        let mut cluster = Cluster::three(19).await;
        let had = cluster.parts(1).metadata.view().session_of(NodeId(2)).unwrap().epoch;
        cluster.kill(2);
        cluster.world.disk("n2").wipe();
        let wall_ms = -3_600_000;
        cluster.world.set_offsets("n2", Offsets { wall_ms, ..Offsets::default() });
        let config = cluster.config(2);
        cluster.try_start(config).await.unwrap();
        let Err(why) = cluster.wait_for_exit(2).await else { panic!("the node served") };
        assert!(matches!(why, NodeError::Session(SessionError::ClockWentBackwards { .. })), "{why}");
        assert!(why.to_string().contains(&had.to_string()), "{why}");
        assert!(why.to_string().contains("Correct the clock"), "{why}");
    });
}

#[test]
fn only_the_latest_directory_continues_above_a_fast_clock() {
    run(async {
        let mut cluster = Cluster::three(30).await;
        let epoch = |cluster: &Cluster| cluster.parts(2).metadata.view().node(NodeId(2)).unwrap().highest;
        cluster.create(2, "/a").await;
        cluster.append(2, "/a", "kept").await;
        let old_directory = cluster.world.disk("n2").image();
        // The clock jumps while the node runs, so its highest epoch is that of a second session.
        cluster.world.set_offsets("n2", Offsets { wall_ms: 7_200_000, ..Offsets::default() });
        let first = epoch(&cluster);
        cluster.admin(1, http::Method::DELETE, "/admin/nodes/2", "").await;
        until(|| epoch(&cluster) > first).await;
        let fast = epoch(&cluster);
        cluster.world.set_offsets("n2", Offsets::default());

        for restart in 1..=2 {
            cluster.power_cut(2);
            cluster.start(2).await;
            assert_eq!(epoch(&cluster).0, fast.0 + restart);
        }
        cluster.append(2, "/a", " and more").await;
        assert_eq!(cluster.read(1, "/a").await, "kept and more");

        cluster.kill(2);
        cluster.world.disk("n2").restore(old_directory);
        let outcome = match cluster.try_start(cluster.config(2)).await {
            Ok(()) => cluster.wait_for_exit(2).await,
            Err(error) => Err(error),
        };
        assert!(!matches!(outcome, Ok(Exit::Done)), "{outcome:?}");
        assert_eq!(cluster.parts(1).metadata.view().node(NodeId(2)).unwrap().highest.0, fast.0 + 2);
    });
}

/// Cases: OWN-01.
#[test]
fn second_process_with_the_same_id_takes_over() {
    run(async {
        let mut cluster = Cluster::three(20).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        let first = cluster.parts(2).clone();
        // Another machine, another directory, the same id.
        let mut config = cluster.config(2);
        config.cluster.join = vec!["n1:4637".to_owned()];
        cluster.try_start_on("elsewhere", config).await.unwrap();
        assert!(matches!(cluster.wait_for_displaced().await, Ok(Exit::Replaced)));
        until(|| matches!(*first.phase.borrow(), Phase::Ended(Exit::Replaced))).await;
        cluster.wait_until_serving(2).await;
        cluster.append(1, "/a", "y").await;
        assert_eq!(cluster.read(3, "/a").await, "xy");
    });
}

#[test]
fn evicted_node_with_no_rejoin_exits_fenced() {
    run(async {
        let mut cluster = Cluster::three(21).await;
        cluster.kill(2);
        let mut config = cluster.config(2);
        config.cluster.no_rejoin = true;
        cluster.try_start(config).await.unwrap();
        cluster.wait_until_serving(2).await;
        let evicted = cluster.admin(1, http::Method::DELETE, "/admin/nodes/2", "").await;
        assert_eq!(evicted.status, http::StatusCode::OK, "{evicted:?}");
        assert!(matches!(cluster.wait_for_exit(2).await, Ok(Exit::Fenced)));
    });
}

/// Its registration applies, but it learns that only after the new session was evicted too.
#[test]
fn node_rejoins_after_a_lost_registration_response() {
    run(async {
        let cluster = Cluster::three(24).await;
        cluster.create(1, "/a").await;
        let leads = |cluster: &Cluster, node| cluster.parts(node).metadata.status().is_leader;
        let node = (1..=3).find(|node| !leads(&cluster, *node)).unwrap();
        let others = [1, 2, 3].into_iter().filter(|it| *it != node);
        let leader = others.clone().find(|other| leads(&cluster, *other)).unwrap();
        let session = |cluster: &Cluster| cluster.parts(leader).metadata.view().session_of(NodeId(node));
        let (first, me) = (session(&cluster).unwrap(), format!("n{node}"));
        let evicted = cluster.admin(leader, http::Method::DELETE, &format!("/admin/nodes/{node}"), "").await;
        assert_eq!(evicted.status, http::StatusCode::OK, "{evicted:?}");
        // Responses to it are delayed, then dropped.
        for other in others.clone() {
            cluster.world.delay(&format!("n{other}"), &me, Duration::from_millis(200));
        }
        until(|| session(&cluster).is_some_and(|second| second != first)).await;
        let second = session(&cluster).unwrap();
        for other in others.clone() {
            cluster.world.cut_one_way(&format!("n{other}"), &me);
        }
        until(|| session(&cluster).is_none()).await;
        for other in others {
            cluster.world.heal(&format!("n{other}"), &me);
            cluster.world.delay(&format!("n{other}"), &me, Duration::ZERO);
        }
        until(|| session(&cluster).is_some_and(|third| third.epoch > second.epoch)).await;
        cluster.wait_until_serving(node).await;
        cluster.append(node, "/a", "back").await;
        assert_eq!(cluster.read(leader, "/a").await, "back");
        cluster.assert_converged().await;
    });
}

/// Freeing space needs a serving node.
///
/// Cases: OBJ-04.
#[test]
fn known_node_restarts_on_a_full_store() {
    run(async {
        let mut cluster = Cluster::new(27);
        cluster.start(1).await;
        for path in ["/a", "/b"] {
            cluster.create(1, path).await;
            cluster.append(1, path, "kept").await;
        }
        assert_eq!(cluster.stop(1).await, Exit::Done);
        cluster.world.kill("n1");
        cluster.faults.one_in(1, Op::Put, "", Fault::Full);
        cluster.start(1).await;
        assert_eq!(cluster.read(1, "/a").await, "kept");
        // The same for the next session of a process.
        let session = || cluster.parts(1).metadata.view().session_of(NodeId(1));
        let first = session().unwrap();
        let evicted = cluster.admin(1, http::Method::DELETE, "/admin/nodes/1", "").await;
        assert_eq!(evicted.status, http::StatusCode::OK, "{evicted:?}");
        until(|| session().is_some_and(|second| second != first)).await;
        cluster.wait_until_serving(1).await;
        assert_eq!(cluster.read(1, "/b").await, "kept");
        // A new node has never verified the store.
        let why = refused(&mut cluster, 2).await;
        assert!(matches!(why, NodeError::Store(StoreError::Full(_))), "{why}");
    });
}

/// Cases: OBJ-04.
#[test]
fn full_store_is_readable_and_can_be_emptied() {
    run(async {
        let mut cluster = Cluster::new(29);
        cluster.start(1).await;
        for path in ["/a", "/b"] {
            cluster.create(1, path).await;
            cluster.append(1, path, "kept").await;
        }
        assert_eq!(cluster.stop(1).await, Exit::Done);
        cluster.world.kill("n1");
        cluster.faults.one_in(1, Op::Put, "", Fault::Full);
        cluster.start(1).await;
        assert_eq!(cluster.read(1, "/a").await, "kept");
        let refused = cluster.follow(1, http::Method::DELETE, "/a", "").await;
        assert_eq!(refused.status, http::StatusCode::SERVICE_UNAVAILABLE, "{refused:?}");
        assert!(String::from_utf8_lossy(&refused.body).contains("QuotaExceeded"), "{refused:?}");
        assert_eq!(cluster.read(1, "/b").await, "kept");

        // Like a directory's reserve, which only the archive and the watermark may use.
        cluster.faults.clear();
        for prefix in ["data/", "wal/", "peers/", "probe/"] {
            cluster.faults.one_in(1, Op::Put, prefix, Fault::Full);
        }
        assert!(!cluster.stored("data").await.is_empty());
        let deleted = cluster.follow(1, http::Method::DELETE, "/b", "").await;
        assert_eq!(deleted.status, http::StatusCode::NO_CONTENT, "{deleted:?}");
        tokio::time::sleep(std::time::Duration::from_secs(90)).await;
        assert_eq!(cluster.stored("data").await.len(), 0);
    });
}

/// Otherwise nodes that join through the store would use the old address.
///
/// Cases: OBJ-04.
#[test]
fn new_address_is_published_once_the_store_has_room() {
    run(async {
        let mut cluster = Cluster::new(28);
        cluster.start(1).await;
        assert_eq!(cluster.stop(1).await, Exit::Done);
        cluster.world.kill("n1");
        cluster.faults.one_in(1, Op::Put, "", Fault::Full);
        let mut config = cluster.config(1);
        config.cluster.peer.set_port(5_001);
        cluster.try_start(config).await.unwrap();
        cluster.wait_until_serving(1).await;
        let published = async |port: &str| {
            let stored = cluster.objects.get(&layout::peer(NodeId(1))).await.unwrap().bytes().await.unwrap();
            stored.ends_with(port.as_bytes())
        };
        assert!(published(":4637").await);
        cluster.faults.clear();
        let later = async {
            while !published(":5001").await {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        assert!(
            tokio::time::timeout(Duration::from_secs(300), later).await.is_ok(),
            "the address was not updated"
        );
    });
}

/// All nodes restart at once on new addresses, none of which is configured.
///
/// Cases: RFT-09.
#[test]
fn moved_nodes_reconnect_through_the_store() {
    run(async {
        let mut cluster = Cluster::three(23).await;
        cluster.create(1, "/a").await;
        cluster.append(2, "/a", "kept").await;
        for node in 1..=3 {
            cluster.kill(node);
        }
        for node in [2, 3] {
            let mut config = cluster.config(node);
            config.cluster.peer.set_port(5_000 + u16::try_from(node).unwrap());
            config.cluster.join.clear();
            cluster.try_start(config).await.unwrap();
            // The next node reads the addresses just before this one is published.
            cluster.objects.delete(&layout::peer(NodeId(node))).await.unwrap();
        }
        for node in [2, 3] {
            let address = format!("n{node}:{}", 5_000 + node);
            cluster.objects.put(&layout::peer(NodeId(node)), address.into()).await.unwrap();
        }
        for node in [2, 3] {
            cluster.wait_until_serving(node).await;
            assert_eq!(cluster.read(node, "/a").await, "kept");
        }
        cluster.assert_converged().await;
    });
}
