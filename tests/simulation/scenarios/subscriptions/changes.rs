//! `PATCH` changes a subscription, and skips none of its data.

use crate::harness::operator::start_with;
use crate::harness::{Cluster, NODES, WEBHOOK_ADDRESS, next, retry, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::Response;
use headwater_node_metadata::Subscription;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const SUBSCRIPTION: &str = "/__ds/subscriptions/s";
/// Nothing listens on this port of a simulated machine.
const DEAD_URL: &str = "http://127.0.0.1:9/";
const LEASE_MS: u64 = 5_000;

type Calls = watch::Receiver<Vec<Value>>;

fn worker(path: &str) -> String {
    format!("http://{WEBHOOK_ADDRESS}{path}")
}

fn spec(target: &str) -> Value {
    json!({ "type": "webhook", "pattern": "jobs/*", "webhook": { "url": target }, "lease_ttl_ms": LEASE_MS })
}

fn move_to(target: &str) -> Value {
    json!({ "webhook": { "url": target } })
}

/// Starts the nodes and the worker, and subscribes `target` through node 1.
async fn start(cluster: &mut Cluster, nodes: u64, target: &str) -> Result<Calls> {
    start_with(cluster, nodes, |config| {
        config.client.allow_loopback_webhooks = true;
        config.cluster.evict_after = Duration::from_secs(2);
        config.cluster.snapshot_every = 20;
    })
    .await?;
    send(cluster, 1, "PUT", &spec(target)).await?.expect(201)?;
    Ok(cluster.receive_webhooks().await)
}

async fn send(cluster: &Cluster, node: u64, method: &str, body: &Value) -> Result<Response> {
    retry(cluster.client().request(method, url(node, SUBSCRIPTION)).body(body.to_string())).await
}

async fn patch(cluster: &Cluster, node: u64, body: &Value) -> Result<Value> {
    send(cluster, node, "PATCH", body).await?.expect(200)?.json()
}

async fn describe(cluster: &Cluster, node: u64) -> Result<Value> {
    retry(cluster.client().get(url(node, SUBSCRIPTION))).await?.expect(200)?.json()
}

fn stored(cluster: &Cluster) -> Arc<Subscription> {
    cluster.parts(1).metadata.view().subscription_by_name("/", "s").expect("it exists").clone()
}

/// The position in an offset, which sorts as text. It is empty at the start of a stream.
fn position(offset: &str) -> &str {
    offset.get(..16).filter(|digits| digits.bytes().any(|digit| digit != b'0')).unwrap_or_default()
}

/// How far the worker has been told to read a stream. Panics if a call begins after the end of the earlier ones.
fn delivered_up_to(calls: &Calls, stream: &str) -> String {
    let calls = calls.borrow();
    let listed = calls.iter().flat_map(|call| call["streams"].as_array().unwrap());

    let mut end = "";
    for entry in listed.filter(|entry| entry["path"] == stream[1..]) {
        let begin = position(entry["acked_offset"].as_str().unwrap());
        assert!(begin <= end, "{stream} was skipped from {end:?} to {begin}");
        end = end.max(position(entry["tail_offset"].as_str().unwrap()));
    }
    end.to_owned()
}

/// Waits until the worker has been told of every byte of a stream, and has finished.
async fn expect_delivered(cluster: &Cluster, calls: &Calls, stream: &str) -> Result<()> {
    let head = retry(cluster.client().head(url(1, stream))).await?.expect(200)?;
    let tail = position(head.next_offset().context("no offset")?);
    ensure!(!tail.is_empty(), "{stream} is empty");

    until(|| delivered_up_to(calls, stream) == tail && stored(cluster).wake.is_none()).await;
    Ok(())
}

fn paths(calls: &Calls) -> Vec<String> {
    calls.borrow().iter().map(|call| call["request_path"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_backlog_reaches_the_new_url_without_waiting_for_the_backoff() {
    scenario(async |cluster| {
        let calls = start(cluster, 1, DEAD_URL).await?;
        cluster.open_stream("/jobs/a").await?;
        until(|| stored(cluster).retry.is_some_and(|retry| retry.failures == 6)).await;

        let began = Instant::now();
        let changed = patch(cluster, 1, &move_to(&worker("/new"))).await?;
        ensure!(changed["webhook"]["url"] == worker("/new") && changed["status"] == "active", "{changed}");
        expect_delivered(cluster, &calls, "/jobs/a").await?;
        ensure!(began.elapsed() < Duration::from_secs(1), "delivered after {:?}", began.elapsed());
        Ok(())
    });
}

#[test]
fn a_call_that_hangs_at_the_old_url_does_not_restore_its_backoff() {
    scenario(async |cluster| {
        let calls = start(cluster, 1, &worker("/hang")).await?;
        cluster.open_stream("/jobs/a").await?;
        until(|| stored(cluster).generation == 5).await;
        sleep_ms(1_000).await;

        let began = Instant::now();
        patch(cluster, 1, &move_to(&worker("/new"))).await?;
        expect_delivered(cluster, &calls, "/jobs/a").await?;
        ensure!(began.elapsed() < Duration::from_secs(6), "delivered after {:?}", began.elapsed());
        Ok(())
    });
}

#[test]
fn a_change_during_a_delivery_skips_nothing() {
    scenario(async |cluster| {
        let calls = start(cluster, 3, &worker("/slow")).await?;
        cluster.open_stream("/jobs/a").await?;
        until(|| !calls.borrow().is_empty()).await;
        let first_tail = delivered_up_to(&calls, "/jobs/a");

        cluster.append_with_retry(1, "/jobs/a", "second,").await?;
        patch(cluster, 2, &move_to(&worker("/new"))).await?;
        expect_delivered(cluster, &calls, "/jobs/a").await?;

        // The response of the old URL has counted.
        assert_eq!(paths(&calls), ["/slow", "/new"]);
        let second = calls.borrow()[1].clone();
        assert_eq!(second["streams"][0]["acked_offset"].as_str().map(position), Some(&*first_tail));
        Ok(())
    });
}

#[test]
fn a_change_during_a_failover_skips_nothing() {
    scenario(async |cluster| {
        let calls = start(cluster, 3, &worker("/first")).await?;
        let streams = NODES.map(|node| format!("/jobs/{node}"));
        for (node, stream) in NODES.into_iter().zip(&streams) {
            cluster.open_stream_on(node, stream).await?;
            expect_delivered(cluster, &calls, stream).await?;
        }
        cluster.set_peer_latency(5);

        // The kill comes before, during or after the change.
        for (kills_leader, delay_ms) in [(true, 0), (false, 0), (true, 20), (false, 20), (true, 200)] {
            patch(cluster, 1, &move_to(&worker("/hang"))).await?;
            for stream in &streams {
                cluster.append_with_retry(1, stream, "before,").await?;
            }
            until(|| stored(cluster).wake.is_some()).await;
            let sender = stored(cluster).wake.as_ref().context("no wake")?.by.node.0;
            let victim = if kills_leader { cluster.wait_for_leader().await } else { sender };

            let client = cluster.client();
            let target = format!("/new/{kills_leader}/{delay_ms}");
            let request = client.request("PATCH", url(next(victim), SUBSCRIPTION));
            let change = retry(request.body(move_to(&worker(&target)).to_string()));
            let (changed, ()) = tokio::join!(biased; change, async {
                sleep_ms(delay_ms).await;
                cluster.kill(victim);
            });
            changed?.expect(200)?;

            for stream in &streams {
                cluster.append_with_retry(next(victim), stream, "after,").await?;
            }
            cluster.restart(victim).await?;
            for stream in &streams {
                expect_delivered(cluster, &calls, stream).await?;
            }
            assert_eq!(paths(&calls).last(), Some(&target));
        }
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn a_wake_and_its_token_outlive_a_change_and_the_origin_changes_only_by_name() {
    scenario(async |cluster| {
        let calls = start(cluster, 3, &worker("/accept")).await?;
        cluster.open_stream("/jobs/a").await?;
        until(|| stored(cluster).wake.as_ref().is_some_and(|wake| wake.delivered)).await;
        let wake = calls.borrow()[0].clone();
        let callback = wake["callback_url"].as_str().context("no URL")?;

        let change = json!({ "webhook": { "url": worker("/new") }, "lease_ttl_ms": 1_000 });
        patch(cluster, 2, &change).await?;
        sleep_ms(2_000).await;
        let acks = json!([{ "stream": "jobs/a", "offset": wake["streams"][0]["tail_offset"] }]);
        let done = json!({ "wake_id": wake["wake_id"], "generation": 1, "acks": acks, "done": true });
        let client = cluster.client().with_token(wake["callback_token"].as_str().context("no token")?)?;
        client.post(callback).body(done.to_string()).send().await?.expect(200)?;

        let next_callback = async || -> Result<Value> {
            cluster.append_with_retry(1, "/jobs/a", "more,").await?;
            expect_delivered(cluster, &calls, "/jobs/a").await?;
            Ok(calls.borrow().last().context("no call")?["callback_url"].clone())
        };
        assert_eq!(next_callback().await?, callback);

        let changed = patch(cluster, 3, &json!({ "callback_origin": "https://streams.example/" })).await?;
        assert_eq!(changed["webhook"]["signing"]["jwks_url"], "https://streams.example/__ds/jwks.json");
        assert_eq!(next_callback().await?, format!("https://streams.example{SUBSCRIPTION}/callback"));
        assert_eq!(paths(&calls), ["/accept", "/new", "/new"]);
        Ok(())
    });
}

/// Expects a subscription that was moved from `/old` to `/new`, and that no `PUT` changes it.
async fn expect_moved(cluster: &Cluster, node: u64) -> Result<()> {
    for same in ["/old", "/new"] {
        let found = send(cluster, node, "PUT", &spec(&worker(same))).await?.expect(200)?.json()?;
        ensure!(found["webhook"]["url"] == worker("/new"), "{found}");
    }

    let refusal = send(cluster, node, "PUT", &spec(&worker("/between"))).await?.expect(409)?.text();
    ensure!(refusal.contains("SUBSCRIPTION_ALREADY_EXISTS") && refusal.contains("use PATCH"), "{refusal}");
    Ok(())
}

#[test]
fn a_change_survives_a_restart_a_snapshot_and_a_restore() {
    scenario(async |cluster| {
        let calls = start(cluster, 1, &worker("/old")).await?;
        patch(cluster, 1, &move_to(&worker("/between"))).await?;
        patch(cluster, 1, &move_to(&worker("/new"))).await?;
        expect_moved(cluster, 1).await?;

        cluster.kill(1);
        cluster.restart(1).await?;
        expect_moved(cluster, 1).await?;

        let last_entry = cluster.parts(1).metadata.status().last_log;
        let mut number = 0;
        while cluster.parts(1).metadata.status().purged <= Some(last_entry) {
            ensure!(number < 2_000, "the log was never purged");
            cluster.create(1, &format!("/other/{number}")).await;
            number += 1;
        }
        cluster.start_ready(2).await;
        ensure!(cluster.api(2).metric("headwater_raft_snapshots_installed_total").await? > 0.0);
        expect_moved(cluster, 2).await?;
        cluster.assert_converged().await;

        cluster.rebuild().await?;
        expect_moved(cluster, 1).await?;
        cluster.open_stream("/jobs/a").await?;
        expect_delivered(cluster, &calls, "/jobs/a").await?;
        assert_eq!(paths(&calls), ["/new"]);
        Ok(())
    });
}

#[test]
fn a_change_is_checked_like_a_create_and_applies_whole_or_not_at_all() {
    scenario(async |cluster| {
        start(cluster, 1, &worker("/old")).await?;
        let before = patch(cluster, 1, &json!({ "description": "billing" })).await?;
        ensure!(before["description"] == "billing" && before["lease_ttl_ms"] == LEASE_MS, "{before}");

        let long = "x".repeat(5_000);
        for (field, value, code) in [
            ("webhook", json!({ "url": "https://10.0.0.1/" }), "WEBHOOK_URL_REJECTED"),
            ("webhook", json!({ "url": "http://worker.example/" }), "WEBHOOK_URL_REJECTED"),
            ("webhook", json!({ "url": "https://user:secret@worker.example/" }), "WEBHOOK_URL_REJECTED"),
            ("webhook", json!({ "url": worker(&format!("/{long}")) }), "INVALID_REQUEST"),
            ("lease_ttl_ms", json!(999), "INVALID_REQUEST"),
            ("lease_ttl_ms", json!(600_001), "INVALID_REQUEST"),
            ("description", json!(long), "INVALID_REQUEST"),
        ] {
            let mut create = spec(&worker("/old"));
            create[field] = value.clone();
            let client = cluster.client();
            let request = client.put(url(1, "/__ds/subscriptions/other")).body(create.to_string());
            assert_eq!(request.send().await?.expect(400)?.json()?["error"]["code"], code, "{field}");

            let mut change = json!({ "lease_ttl_ms": 9_000, "description": "other" });
            change[field] = value;
            assert_eq!(send(cluster, 1, "PATCH", &change).await?.expect(400)?.json()?["error"]["code"], code);
        }

        for change in [
            json!({ "pattern": "**", "lease_ttl_ms": 9_000 }),
            json!({ "url": worker("/new") }),
            json!({ "webhook": null }),
            json!({ "callback_origin": "https://streams.example/path" }),
            json!({ "callback_origin": "ftp://streams.example" }),
            json!({ "callback_origin": "*" }),
        ] {
            send(cluster, 1, "PATCH", &change).await?.expect(400).with_context(|| change.to_string())?;
        }
        assert_eq!(describe(cluster, 1).await?, before);
        ensure!(patch(cluster, 1, &json!({ "description": null })).await?["description"].is_null());
        Ok(())
    });
}

#[test]
fn a_pull_worker_keeps_its_claim_and_gets_the_new_lease_with_the_next() {
    scenario(async |cluster| {
        cluster.configure(|config| config.client.allow_loopback_webhooks = true);
        cluster.bootstrap(1).await;
        cluster.create(1, "/wake").await;
        let create = json!({ "type": "pull-wake", "pattern": "jobs/*", "wake_stream": "wake" });
        send(cluster, 1, "PUT", &create).await?.expect(201)?;
        cluster.open_stream("/jobs/a").await?;
        let client = cluster.client();
        let claim = client.post(url(1, &format!("{SUBSCRIPTION}/claim"))).body(r#"{"worker":"w"}"#);
        let claimed = claim.clone().send().await?.expect(200)?.json()?;

        for change in [move_to(&worker("/new")), json!({ "callback_origin": "https://streams.example" })] {
            let refusal = send(cluster, 1, "PATCH", &change).await?.expect(400)?.text();
            ensure!(refusal.contains("pull-wake"), "{refusal}");
        }
        patch(cluster, 1, &json!({ "lease_ttl_ms": 2_000 })).await?;
        claim.clone().send().await?.expect(409)?;

        let holder = cluster.client().with_token(claimed["token"].as_str().context("no token")?)?;
        let release = holder.post(url(1, &format!("{SUBSCRIPTION}/release"))).body(claimed.to_string());
        release.send().await?.expect(204)?;
        assert_eq!(claim.send().await?.expect(200)?.json()?["lease_ttl_ms"], 2_000);
        Ok(())
    });
}

#[test]
fn a_policy_that_rejects_creates_rejects_changes() {
    scenario(async |cluster| {
        start(cluster, 1, &worker("/old")).await?;
        let rules = "[[route]]\noperations = [\"create\"]\naction = \"reject\"\nreason = \"frozen\"\n";
        cluster.write_operator_file("rules.toml", rules)?;
        cluster.command(1, &["policy", "deploy", "rules.toml", "--force"]).await?;

        let refusal = send(cluster, 1, "PATCH", &move_to(&worker("/new"))).await?.expect(403)?.json()?;
        assert_eq!(refusal["code"], "policy-rejected");
        assert_eq!(describe(cluster, 1).await?["webhook"]["url"], worker("/old"));
        Ok(())
    });
}

#[test]
fn cors_allows_patch_and_streams_refuse_it() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        cluster.open_stream("/a").await?;
        let client = cluster.client();

        let preflight = client.request("OPTIONS", url(1, SUBSCRIPTION)).send().await?.expect(204)?;
        ensure!(preflight.header("access-control-allow-methods").is_some_and(|list| list.contains("PATCH")));

        let refusal = client.request("PATCH", url(1, "/a")).body("x").send().await?.expect(405)?;
        ensure!(refusal.header("allow").is_some_and(|list| !list.contains("PATCH")));
        cluster.expect_content("/a", "first,").await
    });
}
