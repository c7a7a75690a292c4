//! Automatic rollback of a policy on probation.

use super::settings::{activate, get, place, with_probe};
use crate::harness::{Cluster, machine, next, run, sleep_ms, until};
use crate::scenarios::operations::diagnosis::expect_named;
use headwater_node_env::sim::Offsets;
use http::Method;
use serde_json::json;

/// The active configuration, and whether it is on probation.
fn active(cluster: &Cluster, node: u64) -> (String, bool) {
    let view = cluster.parts(node).metadata.view();
    (view.policy_settings().config.text().to_owned(), view.probation().is_some())
}

async fn first_append(cluster: &Cluster, node: u64, path: &str) -> u16 {
    cluster.create(node, path).await;
    cluster.follow(node, Method::POST, path, "x").await.status.as_u16()
}

#[test]
fn a_refusal_or_failure_rolls_back_within_a_second_in_both_failure_modes() {
    run(async {
        let cluster = with_probe(171).await;
        for (verb, mode, status) in [
            ("refuse", "fallback", 503),
            ("refuse", "refuse", 503),
            ("panic", "fallback", 204),
            ("panic", "refuse", 503),
        ] {
            let (config, path) = (format!("{verb} /bad"), format!("/bad/{verb}/{mode}"));
            activate(&cluster, json!({ "config": config, "on_failure": mode, "probation": "5m" })).await;
            place(&cluster, &format!("/good{path}")).await;
            sleep_ms(1_000).await;
            assert_eq!(active(&cluster, 2), (config, true));

            assert_eq!(first_append(&cluster, 2, &path).await, status, "{path}");
            sleep_ms(1_000).await;
            assert_eq!(active(&cluster, 2), (String::new(), false), "{path}");
            assert_eq!(
                get(&cluster, "/admin/cluster").await["policy"]["name"],
                "least-ratio",
                "one step back"
            );
            assert!(get(&cluster, "/admin/policies").await["audit"].to_string().contains(&path));
            cluster.append(2, &path, "x").await;
        }
        expect_named(&cluster, 3, &["policy_rolled_back"]).await.unwrap();
    });
}

#[test]
fn only_new_placement_problems_count_and_only_until_the_end() {
    run(async {
        let cluster = with_probe(172).await;
        activate(&cluster, json!({ "config": "refuse /old\npanic /bug", "on_failure": "fallback" })).await;
        let config = "refuse /old\npanic /bug\nrefuse /new\necho /private\nroute-panic /trap";
        let request = json!({ "config": config, "probation": "20s", "on_failure": "fallback" });
        activate(&cluster, request.clone()).await;
        cluster.world.set_offsets(&machine(3), Offsets { wall_ms: 3_600_000, ..Offsets::default() });
        assert_eq!(first_append(&cluster, 1, "/old").await, 503);
        assert_eq!(first_append(&cluster, 1, "/bug").await, 204);
        assert_eq!(cluster.request(1, Method::GET, "/private", "").await.status, 403);
        assert_eq!(cluster.request(1, Method::GET, "/trap", "").await.status, 404);
        sleep_ms(18_000).await;
        assert_eq!(active(&cluster, 1), (config.to_owned(), true));
        // Repeating the request does not restart it.
        activate(&cluster, request).await;
        sleep_ms(3_000).await;
        assert_eq!(first_append(&cluster, 1, "/new").await, 503);
        sleep_ms(2_000).await;
        assert_eq!(active(&cluster, 1), (config.to_owned(), false));

        activate(&cluster, json!({ "config": "lowest /", "probation": "5m" })).await;
        activate(&cluster, json!({})).await;
        assert_eq!(active(&cluster, 1), ("lowest /".to_owned(), false), "ended early");
    });
}

#[test]
fn a_probation_survives_restarts_and_covers_the_failover_of_the_leader() {
    run(async {
        let mut cluster = with_probe(173).await;
        activate(&cluster, json!({ "config": "refuse /a", "probation": "5m" })).await;
        for node in 1..=3 {
            cluster.kill(node);
            cluster.start(node).await;
        }
        assert_eq!(first_append(&cluster, 1, "/a").await, 503);
        until(|| (1..=3).all(|node| active(&cluster, node) == (String::new(), false))).await;

        let leader = cluster.wait_for_leader().await;
        cluster.open_stream_on(leader, "/b").await.unwrap();
        activate(&cluster, json!({ "config": "refuse /", "on_failure": "refuse", "probation": "5m" })).await;
        cluster.kill(leader);
        let killed = tokio::time::Instant::now();
        cluster.append_with_retry(next(leader), "/b", "second").await.unwrap();
        assert!(killed.elapsed().as_secs() < 10, "{:?}", killed.elapsed());
        assert_eq!(active(&cluster, next(leader)), (String::new(), false));
        cluster.assert_converged().await;
    });
}
