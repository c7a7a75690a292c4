//! Data directories restored from an old copy while the store is current. Such a node must not serve, because
//! it would delete the objects that its metadata lacks.

use crate::harness::{Cluster, run, until};
use futures_util::StreamExt;
use headwater_node_admin_api::Phase;
use http::{Method, StatusCode};
use object_store::ObjectStore;
use std::collections::BTreeSet;
use std::time::Duration;

/// Long enough to commit all data and trim the WAL.
const LONG: Duration = Duration::from_secs(40);

/// The keys in the store, except those that each start rewrites.
async fn records(cluster: &Cluster) -> BTreeSet<String> {
    let all: Vec<_> = cluster.objects.list(None).map(|it| it.unwrap().location.to_string()).collect().await;
    all.into_iter().filter(|path| !path.starts_with("peers/") && !path.starts_with("probe/")).collect()
}

/// Cases: OWN-12.
#[test]
fn stale_node_reports_it_and_changes_nothing() {
    run(async {
        let mut cluster = Cluster::new(41);
        cluster.start(1).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        let old = cluster.world.disk("n1").image();
        cluster.append(1, "/a", "y").await;
        tokio::time::sleep(LONG).await;
        cluster.kill(1);
        let newest = cluster.world.disk("n1").image();
        let before = records(&cluster).await;
        cluster.world.disk("n1").restore(old);
        // Twice, because restarts must not grow the log until it looks current.
        for _ in 0..2 {
            cluster.try_start(cluster.config(1)).await.unwrap();
            tokio::time::sleep(LONG).await;
            assert_eq!(*cluster.parts(1).phase.borrow(), Phase::Registering);
            let ready = cluster.admin(1, Method::GET, "/ready", "").await;
            assert_eq!(ready.status, StatusCode::SERVICE_UNAVAILABLE);
            let shown =
                cluster.admin(1, Method::GET, "/admin/cluster", "").await.json()["behind"].to_string();
            for message in [String::from_utf8_lossy(&ready.body).into_owned(), shown] {
                assert!(message.contains("put the newest data directory back"), "{message}");
            }
            cluster.kill(1);
        }
        assert_eq!(records(&cluster).await, before);
        cluster.world.disk("n1").restore(newest);
        cluster.start(1).await;
        assert_eq!(cluster.read(1, "/a").await, "xy");
    });
}

/// Cases: OWN-12.
#[test]
fn stale_majority_waits_for_the_current_member() {
    run(async {
        let mut cluster = Cluster::three(42).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        let old = [1, 2].map(|node| (node, cluster.world.disk(&format!("n{node}")).image()));
        cluster.append(1, "/a", "y").await;
        tokio::time::sleep(LONG).await;
        for node in 1..=3 {
            cluster.kill(node);
        }
        for (node, image) in old {
            cluster.world.disk(&format!("n{node}")).restore(image);
            cluster.try_start(cluster.config(node)).await.unwrap();
        }
        tokio::time::sleep(LONG).await;
        for node in [1, 2] {
            assert_eq!(*cluster.parts(node).phase.borrow(), Phase::Registering);
        }
        cluster.start(3).await;
        for node in [1, 2] {
            cluster.wait_until_serving(node).await;
            assert_eq!(cluster.read(node, "/a").await, "xy");
        }
        // After catching up they can lead again.
        cluster.kill(3);
        until(|| [1, 2].iter().any(|node| cluster.parts(*node).metadata.status().is_leader)).await;
        cluster.append(1, "/a", "z").await;
        assert_eq!(cluster.read(2, "/a").await, "xyz");
    });
}
