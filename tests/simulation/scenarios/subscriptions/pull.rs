//! Wake events for pull workers.

use crate::harness::{Cluster, run, sleep_ms};
use futures_util::future::join_all;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use std::time::Duration;

/// A node with a subscription to `/jobs/*` whose events go to `/wake`.
async fn subscribed(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(seed);
    cluster.start(1).await;
    cluster.create(1, "/wake").await;
    let spec = r#"{ "type": "pull-wake", "pattern": "jobs/*", "wake_stream": "wake" }"#;
    let created = cluster.follow_retrying(1, Method::PUT, "/__ds/subscriptions/s", spec).await;
    assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
    cluster
}

/// The generations of the events so far.
async fn generations(cluster: &Cluster) -> Vec<u64> {
    let events = cluster.read(1, "/wake").await;
    let events = events.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events.filter_map(|event| event["generation"].as_u64()).collect()
}

async fn wait_for_generations(cluster: &Cluster, expected: &[u64]) {
    for _ in 0..50 {
        if generations(cluster).await == expected {
            return;
        }
        sleep_ms(100).await;
    }
    panic!("{:?}, not {expected:?}", generations(cluster).await);
}

#[test]
fn wake_stream_at_the_producer_limit_accepts_events() {
    run(async {
        let cluster = subscribed(61).await;
        let append = |number: usize| {
            let cluster = &cluster;
            async move {
                // Long ids reach the limit with few producers.
                let id = format!("{number:01024}");
                let producer = [("producer-id", &*id), ("producer-epoch", "0"), ("producer-seq", "0")];
                cluster.follow_with(1, Method::POST, "/wake", &producer, "\n").await.status
            }
        };
        let mut full = false;
        for begin in (0..2_048).step_by(128) {
            full |= join_all((begin..begin + 128).map(append)).await.contains(&StatusCode::TOO_MANY_REQUESTS);
        }
        assert!(full);
        cluster.create(1, "/jobs/1").await;
        cluster.append(1, "/jobs/1", "work").await;
        wait_for_generations(&cluster, &[1]).await;
    });
}

#[test]
fn unclaimed_wake_is_announced_again() {
    run(async {
        let cluster = subscribed(62).await;
        cluster.create(1, "/jobs/1").await;
        cluster.append(1, "/jobs/1", "work").await;
        wait_for_generations(&cluster, &[1]).await;
        tokio::time::sleep(Duration::from_secs(50)).await;
        wait_for_generations(&cluster, &[1]).await;
        tokio::time::sleep(Duration::from_secs(10)).await;
        wait_for_generations(&cluster, &[1, 2]).await;
    });
}

/// After acknowledging the first append, each subscription is woken promptly for the next.
#[test]
fn many_subscriptions_are_woken_without_delay() {
    run(async {
        const MANY: usize = 400;
        let mut cluster = Cluster::new(63);
        cluster.start(1).await;
        cluster.create(1, "/wake").await;
        cluster.create(1, "/job").await;
        let cluster = &cluster;
        let subscribed = (0..MANY).map(|number| async move {
            let spec = r#"{ "type": "pull-wake", "streams": ["job"], "wake_stream": "wake" }"#;
            let created =
                cluster.follow_retrying(1, Method::PUT, &format!("/__ds/subscriptions/{number}"), spec).await;
            assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
        });
        join_all(subscribed).await;
        cluster.append(1, "/job", "first").await;
        wait_for_generations(cluster, &[1; MANY]).await;
        let done = (0..MANY).map(|number| async move {
            let url = |action| format!("/__ds/subscriptions/{number}/{action}");
            let wake = cluster.request(1, Method::POST, &url("claim"), r#"{ "worker": "w" }"#).await.json();
            let ack = json!({
                "wake_id": wake["wake_id"],
                "generation": wake["generation"],
                "acks": [{ "stream": "job", "offset": wake["streams"][0]["tail_offset"] }],
                "done": true,
            });
            let token = format!("Bearer {}", wake["token"].as_str().unwrap());
            let headers = [("authorization", &*token)];
            let acked = cluster.follow_with(1, Method::POST, &url("ack"), &headers, &ack.to_string()).await;
            assert_eq!(acked.json()["next_wake"], false, "{acked:?}");
        });
        join_all(done).await;
        cluster.append(1, "/job", "second").await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let again = generations(cluster).await.iter().filter(|generation| **generation == 2).count();
        assert_eq!(again, MANY);
    });
}

#[test]
fn unlink_accepts_encoded_and_plain_names() {
    run(async {
        let cluster = subscribed(64).await;
        let linked = r#"{ "streams": ["a%20b/c", "a%20b/d", "a%20b/e"] }"#;
        let response = cluster.request(1, Method::POST, "/__ds/subscriptions/s/streams", linked).await;
        assert_eq!(response.status, StatusCode::NO_CONTENT, "{response:?}");
        for sent in ["a%20b/c", "a%2520b%2Fd", "a%20b/unknown"] {
            let url = format!("/__ds/subscriptions/s/streams/{sent}");
            assert_eq!(cluster.request(1, Method::DELETE, &url, "").await.status, StatusCode::NO_CONTENT);
        }
        let left = cluster.request(1, Method::GET, "/__ds/subscriptions/s", "").await.json();
        let left: Vec<_> = left["streams"].as_array().unwrap().iter().map(|it| &it["path"]).collect();
        assert_eq!(left, ["a%20b/e"]);
    });
}

#[test]
fn a_claim_omits_idle_streams() {
    run(async {
        let mut cluster = Cluster::new(65);
        cluster.start(1).await;
        cluster.create(1, "/wake").await;
        for stream in ["/jobs/idle", "/jobs/busy"] {
            cluster.create(1, stream).await;
            cluster.append(1, stream, "old").await;
        }
        let spec = r#"{ "type": "pull-wake", "pattern": "jobs/*", "wake_stream": "wake" }"#;
        let created = cluster.follow_retrying(1, Method::PUT, "/__ds/subscriptions/s", spec).await;
        assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
        cluster.append(1, "/jobs/busy", "new").await;
        wait_for_generations(&cluster, &[1]).await;

        let paths = |response: Value| -> Vec<Value> {
            response["streams"].as_array().unwrap().iter().map(|it| it["path"].clone()).collect()
        };
        let claim =
            cluster.request(1, Method::POST, "/__ds/subscriptions/s/claim", r#"{ "worker": "w" }"#).await;
        assert_eq!(paths(claim.json()), ["jobs/busy"]);

        let described = cluster.request(1, Method::GET, "/__ds/subscriptions/s", "").await;
        assert_eq!(paths(described.json()).len(), 2);
    });
}
