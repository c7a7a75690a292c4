//! Stream ownership in a cluster of three: redirects, restarts, eviction and takeover.

use crate::harness::{Cluster, run, sleep_ms, until};
use headwater_node_admin_api::Exit;
use headwater_node_env::sim::Offsets;
use headwater_node_metadata::{Command, Digest, NodeId, Outcome};
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Full};
use std::time::Duration;

#[test]
fn one_node_serves_and_the_others_redirect() {
    run(async {
        let cluster = Cluster::three(1).await;
        let path = "/a%20b?x=1";
        cluster.create(1, path).await;
        cluster.append(2, path, "one,").await;
        cluster.append(3, path, "two").await;
        let mut here = 0;
        for node in 1..=3 {
            assert_eq!(cluster.read(node, "/a%20b").await, "one,two");
            match cluster.request(node, Method::HEAD, "/a%20b", "").await.status {
                StatusCode::OK => here += 1,
                status => assert_eq!(status, StatusCode::TEMPORARY_REDIRECT),
            }
        }
        assert_eq!(here, 1, "exactly one node serves it");
        let served: Vec<u64> =
            (1..=3).map(|node| cluster.parts(node).frontend.counters().redirects).collect();
        assert!(served.iter().sum::<u64>() > 0, "redirects are counted: {served:?}");
    });
}

#[test]
fn restarted_owner_keeps_acknowledged_data() {
    run(async {
        let mut cluster = Cluster::three(2).await;
        for i in 0..6 {
            let path = format!("/s{i}");
            cluster.create(1, &path).await;
            cluster.append(1 + i % 3, &path, "before ").await;
        }
        let owner = cluster.owner(1, "/s0").unwrap();
        cluster.kill(owner);
        cluster.start(owner).await;
        for i in 0..6 {
            let path = format!("/s{i}");
            cluster.append(1 + (i + 1) % 3, &path, "after").await;
            for node in 1..=3 {
                assert_eq!(cluster.read(node, &path).await, "before after", "{path} through node {node}");
            }
        }
        let streams = cluster.parts(owner).streams.load_full().unwrap();
        assert!(streams.counters().recoveries >= 1, "the earlier session was recovered");
        assert!(streams.counters().recovered_bytes > 0);
        cluster.assert_converged().await;
    });
}

#[test]
fn cluster_recovers_after_all_nodes_are_killed() {
    run(async {
        let mut cluster = Cluster::three(3).await;
        cluster.create(1, "/a").await;
        cluster.append(2, "/a", "kept").await;
        for node in 1..=3 {
            cluster.kill(node);
        }
        for node in 1..=3 {
            let config = cluster.config(node);
            cluster.try_start(config).await.unwrap();
        }
        for node in 1..=3 {
            cluster.wait_until_serving(node).await;
            assert_eq!(cluster.read(node, "/a").await, "kept");
        }
        cluster.assert_converged().await;
    });
}

#[test]
fn graceful_shutdown_hands_over_streams() {
    run(async {
        let mut cluster = Cluster::three(4).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        let owner = cluster.owner(1, "/a").unwrap();
        assert_eq!(cluster.stop(owner).await, Exit::Done);
        let other = 1 + owner % 3;
        let response = cluster.request(other, Method::POST, "/a", "y").await;
        assert_eq!(response.status, StatusCode::NO_CONTENT, "no redirect to the stopped node: {response:?}");
        assert_eq!(cluster.read(other, "/a").await, "xy");
        cluster.assert_converged().await;
    });
}

/// Follows "Remove a node" in `docs/operating.md`.
#[test]
fn cluster_shrinks_to_a_single_voter() {
    run(async {
        let mut cluster = Cluster::three(27).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        for node in 1..=3 {
            cluster.stop(node).await;
            cluster.world.kill(&format!("n{node}"));
            let mut config = cluster.config(node);
            config.cluster.voters = 1;
            cluster.try_start(config).await.unwrap();
            cluster.wait_until_serving(node).await;
        }
        let voters = || cluster.parts(1).metadata.status().voters;
        until(|| voters().len() == 1).await;
        // Stop the voter first.
        let votes = voters()[0].node.0;
        let (next, last) = (1 + votes % 3, 1 + (votes + 1) % 3);
        for node in [votes, next] {
            assert_eq!(cluster.stop(node).await, Exit::Done);
        }
        cluster.create(last, "/b").await;
        assert_eq!(cluster.read(last, "/a").await, "x");
    });
}

#[test]
fn evicted_node_registers_and_serves_again() {
    run(async {
        let cluster = Cluster::three(5).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        let owner = cluster.owner(1, "/a").unwrap();
        let old = cluster.parts(1).metadata.view().session_of(NodeId(owner)).unwrap();
        let other = 1 + owner % 3;
        let evicted =
            cluster.parts(other).metadata.propose(Command::Evict { session: old, silent: false }).await;
        assert!(matches!(evicted, Ok(Outcome::Applied(_))), "{evicted:?}");
        let view = || cluster.parts(other).metadata.view();
        until(|| view().session_of(old.node).is_some_and(|session| session.epoch > old.epoch)).await;
        until(|| view().retired(old).is_some_and(|ended| ended.recovered)).await;
        cluster.append(other, "/a", "y").await;
        for node in 1..=3 {
            assert_eq!(cluster.read(node, "/a").await, "xy");
        }
        cluster.assert_converged().await;
    });
}

#[test]
fn active_policy_survives_a_full_restart() {
    run(async {
        let mut cluster = Cluster::three(6).await;
        let component = include_bytes!("../../../../guest/prebuilt/highest-id.wasm");
        let highest = cluster.activate(2, "highest-id", component).await;
        for i in 0..4 {
            let path = format!("/s{i}");
            cluster.create(1, &path).await;
            cluster.append(1, &path, "x").await;
            assert_eq!(cluster.owner(1, &path), Some(3), "the highest id must own every stream");
        }
        for node in 1..=3 {
            cluster.kill(node);
        }
        for node in 1..=3 {
            let config = cluster.config(node);
            cluster.try_start(config).await.unwrap();
        }
        for node in 1..=3 {
            cluster.wait_until_serving(node).await;
            let policies = &cluster.parts(node).policies;
            until(|| policies.active() == Some(highest)).await;
        }
        until(|| {
            let digests: Vec<_> = (1..=3).map(|node| cluster.parts(node).metadata.view().digests()).collect();
            digests.iter().all(|digest| *digest == digests[0])
        })
        .await;
        assert_eq!(cluster.parts(1).metadata.view().active_policy().policy, highest);
        assert_ne!(highest, Digest::BUILTIN);
    });
}

#[test]
fn streams_of_a_killed_node_fail_over() {
    run(async {
        let mut cluster = Cluster::three(7).await;
        for i in 0..6 {
            let path = format!("/s{i}");
            cluster.create(1, &path).await;
            cluster.append(1, &path, "before ").await;
        }
        let owner = cluster.owner(1, "/s0").unwrap();
        let other = 1 + owner % 3;
        let dead = cluster.parts(other).metadata.view().session_of(NodeId(owner)).unwrap();
        cluster.kill(owner);
        let started = tokio::time::Instant::now();
        for i in 0..6 {
            let path = format!("/s{i}");
            cluster.append(other, &path, "after").await;
            assert_eq!(cluster.read(other, &path).await, "before after");
        }
        let took = started.elapsed();
        // The eviction timeout of five seconds, two leases and a margin.
        assert!(took.as_secs() < 15, "the failover took {took:?}");
        let view = cluster.parts(other).metadata.view();
        assert!(view.retired(dead).is_some_and(|ended| ended.recovered), "evicted and recovered");
        cluster.start(owner).await;
        assert_eq!(cluster.read(owner, "/s0").await, "before after");
        cluster.assert_converged().await;
    });
}

#[test]
fn partitioned_owner_acknowledges_nothing_after_takeover() {
    run(async {
        let cluster = Cluster::three(8).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        let owner = cluster.owner(1, "/a").unwrap();
        let others = [1 + owner % 3, 1 + (owner + 1) % 3];
        for other in others {
            cluster.world.cut(&format!("n{owner}"), &format!("n{other}"));
        }
        // The WAL is not sealed yet, so a stored append is acknowledged and will be recovered.
        let alone = cluster.request(owner, Method::POST, "/a", "y").await.status;
        let view = || cluster.parts(others[0]).metadata.view();
        let old = cluster.parts(owner).streams.load_full().unwrap().session();
        until(|| view().retired(old).is_some_and(|ended| ended.recovered)).await;
        cluster.append(others[0], "/a", "z").await;
        let late = cluster.request(owner, Method::POST, "/a", "lost").await;
        assert_ne!(late.status, StatusCode::NO_CONTENT, "{late:?}");
        let expected = if alone == StatusCode::NO_CONTENT { "xyz" } else { "xz" };
        for other in others {
            assert_eq!(cluster.read(other, "/a").await, expected);
        }
        for other in others {
            cluster.world.heal(&format!("n{owner}"), &format!("n{other}"));
        }
        cluster.wait_until_serving(owner).await;
        assert_eq!(cluster.read(owner, "/a").await, expected);
        cluster.assert_converged().await;
    });
}

#[test]
fn only_orphans_of_an_ended_session_are_deleted() {
    run(async {
        use object_store::ObjectStoreExt;
        let mut cluster = Cluster::three(9).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "kept").await;
        let owner = cluster.owner(1, "/a").unwrap();
        let old = cluster.parts(owner).streams.load_full().unwrap().session();
        cluster.kill(owner);
        cluster.start(owner).await;
        until(|| cluster.parts(owner).metadata.view().retired(old).is_some_and(|ended| ended.recovered))
            .await;
        // An upload that completed after the recovery's listing.
        let number = u64::MAX;
        let left =
            headwater_node_store::layout::data(headwater_node_metadata::ObjectKey { session: old, number });
        cluster.objects.put(&left, "late".into()).await.unwrap();
        for _ in 0..600 {
            if cluster.objects.head(&left).await.is_err() {
                break;
            }
            sleep_ms(100).await;
        }
        assert!(cluster.objects.head(&left).await.is_err(), "the orphan was not deleted");
        assert_eq!(cluster.read(owner, "/a").await, "kept");
        cluster.assert_converged().await;
    });
}

/// A node with a stale view forwards a request that its client cannot retry.
///
/// Cases: ATT-11.
#[test]
fn forwarded_request_is_never_passed_on() {
    run(async {
        let cluster = Cluster::three(10).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        let owner = cluster.owner(1, "/a").unwrap();
        let (other, third) = (1 + owner % 3, 1 + (owner + 1) % 3);
        let forward = |node: u64| {
            let body = Full::new(bytes::Bytes::from("y")).map_err(|never| match never {}).boxed_unsync();
            let request = http::Request::post("/a").header("content-type", "text/plain").body(body).unwrap();
            cluster.forward(third, node, request)
        };
        let refused = forward(other).await.unwrap();
        assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert!(refused.headers().contains_key("retry-after") && !refused.headers().contains_key("location"));
        assert_eq!(cluster.parts(other).frontend.counters().relays_refused, 1);
        assert_eq!(forward(owner).await.unwrap().status(), StatusCode::NO_CONTENT);
        assert_eq!(cluster.read(third, "/a").await, "xy");
    });
}

/// With one node down, the correct clock cannot outvote the wrong one. Streams used meanwhile must not
/// expire, even when the third node returns.
///
/// Cases: HTP-13.
#[test]
fn wrong_clock_expires_nothing_while_a_node_is_down() {
    run(async {
        const HOUR: i64 = 3_600_000;
        for wall_ms in [HOUR, -HOUR] {
            let mut cluster = Cluster::three(11).await;
            cluster.world.set_offsets("n3", Offsets { wall_ms, ..Offsets::default() });
            tokio::time::sleep(Duration::from_secs(2)).await;
            let create = async |cluster: &Cluster, path: &str| {
                let created = cluster.follow_with(2, Method::PUT, path, &[("stream-ttl", "600")], "x").await;
                assert_eq!(created.status, StatusCode::CREATED, "{path}: {created:?}");
                cluster.append(2, path, "y").await;
            };
            create(&cluster, "/before").await;
            cluster.kill(1);
            until(|| cluster.parts(2).metadata.view().session_of(NodeId(1)).is_none()).await;
            create(&cluster, "/meanwhile").await;
            // The restart discards node 2's earlier estimate of the time.
            cluster.kill(2);
            cluster.start(2).await;
            create(&cluster, "/after").await;
            for back in [false, true] {
                if back {
                    cluster.start(1).await;
                }
                tokio::time::sleep(Duration::from_secs(30)).await;
                for path in ["/before", "/meanwhile", "/after"] {
                    let response = cluster.follow_retrying(2, Method::HEAD, path, "").await;
                    assert_eq!(
                        response.status,
                        StatusCode::OK,
                        "{path}, off by {wall_ms}, node 1 restarted: {back}"
                    );
                }
            }
        }
    });
}
