//! Webhooks stay small, and those of one tenant do not delay those of another.

use crate::harness::{Cluster, WEBHOOK_ADDRESS, sleep_ms, until, url};
use crate::scenarios::operations::diagnosis::{expect_healthy, expect_named};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

async fn start(cluster: &mut Cluster) {
    cluster.configure(|config| config.client.allow_loopback_webhooks = true);
    cluster.bootstrap(1).await;
}

async fn subscribe(cluster: &Cluster, root: &str, name: &str, pattern: &str, path: &str) -> Result<()> {
    let webhook = json!({ "url": format!("http://{WEBHOOK_ADDRESS}{path}") });
    let spec = json!({ "type": "webhook", "pattern": pattern, "webhook": webhook });
    let client = cluster.client();
    let request = client.put(url(1, &format!("{root}__ds/subscriptions/{name}")));
    request.body(spec.to_string()).send().await?.expect(201).map(drop)
}

#[test]
fn a_webhook_is_bounded_in_bytes_and_still_reports_every_stream() {
    scenario(async |cluster| {
        start(cluster).await;
        let (client, calls) = (cluster.client(), cluster.receive_webhooks().await);
        subscribe(cluster, "/", "s", "orders/*", "/").await?;
        let paths: BTreeSet<String> = (0..120).map(|number| format!("orders/{number:01000}")).collect();
        try_join_all(paths.iter().map(|path| client.put(url(1, &format!("/{path}"))).body("x").create()))
            .await?;
        let pending = || -> BTreeSet<String> {
            let calls = calls.borrow();
            let streams = calls.iter().flat_map(|call| call["streams"].as_array().unwrap());
            let pending = streams.filter(|stream| stream["has_pending"] == true);
            pending.map(|stream| stream["path"].as_str().unwrap().to_owned()).collect()
        };
        until(|| pending() == paths).await;
        let largest = calls.borrow().iter().map(|call: &Value| call.to_string().len()).max();
        ensure!((Some(60_000)..Some(70_000)).contains(&largest), "{largest:?} bytes");
        Ok(())
    });
}

#[test]
fn hanging_webhooks_delay_no_other_tenant() {
    scenario(async |cluster| {
        start(cluster).await;
        let (client, calls) = (cluster.client(), cluster.receive_webhooks().await);
        let subscriptions = (0..800).map(async |number| {
            subscribe(cluster, "/t/slow/", &number.to_string(), &format!("{}/*", number % 4), "/hang").await
        });
        try_join_all(subscriptions).await?;
        subscribe(cluster, "/t/fast/", "s", "*", "/").await?;
        for number in 0..4 {
            cluster.open_stream(&format!("/t/slow/{number}/a")).await?;
        }
        sleep_ms(3_000).await;
        let began = Instant::now();
        client.put(url(1, "/t/fast/a")).body("x").create().await?;
        until(|| !calls.borrow().is_empty()).await;
        ensure!(began.elapsed() < Duration::from_secs(1), "woken after {:?}", began.elapsed());
        Ok(())
    });
}

#[test]
fn a_failing_webhook_and_a_full_quota_are_warnings_until_they_recover() {
    scenario(async |cluster| {
        start(cluster).await;
        subscribe(cluster, "/t/", "s", "*", "/").await?;
        cluster.open_stream("/t/a").await?;
        let set_quota = async |streams: u64| {
            cluster
                .api(1)
                .post("/admin/quotas", &json!({ "prefix": "/t/", "streams": streams }))
                .await?
                .expect(200)
        };
        set_quota(1).await?;
        expect_named(cluster, 1, &["quota_full", "subscriptions_failing"]).await?;
        let problems = cluster.api(1).get("/admin/problems").await?.text();
        ensure!(
            problems.contains("/t/ (streams)") && problems.contains("/t/__ds/subscriptions/s"),
            "{problems}"
        );
        ensure!(!problems.contains(r#""severity":"error""#), "{problems}");
        ensure!(cluster.api(1).metric("headwater_subscriptions_failing").await? == 1.0);

        let _calls = cluster.receive_webhooks().await;
        set_quota(2).await?;
        expect_healthy(cluster).await
    });
}
