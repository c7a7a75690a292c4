//! One tenant's names and quotas affect only that tenant.

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use headwater_client::ErrorKind;
use headwater_harness::{Client, eventually, run};
use serde_json::json;

#[test]
fn long_names_have_a_share_of_the_memory_limit() {
    /// A sixteenth of the limit, over the bytes of a name beyond 256.
    const FITTING: usize = (8 << 20) / (4_000 - 256) + 1;
    const AT_ONCE: usize = 32;
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).arg("--memory-limit", "128MiB").start().await?;
        let (node, client) = (cluster.node(1), Client::new());
        let url = |number: usize| node.url(&format!("/{number:03999}"));
        for first in (0..FITTING).step_by(AT_ONCE) {
            try_join_all((first..FITTING.min(first + AT_ONCE)).map(|number| client.create(url(number))))
                .await?;
        }
        let refused = client.put(url(FITTING)).send().await?.expect(503)?;
        ensure!(refused.text().contains("use a shorter name"), "{}", refused.describe());

        client.create(node.url(&format!("/{}", "x".repeat(255)))).await?;
        client.append_once(url(1), "x").await?;
        client.delete(url(0)).send().await?.expect(204)?;
        client.create(url(FITTING)).await.map(drop)
    });
}

#[test]
fn a_quota_stops_a_producer_and_only_delays_wake_events() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let (node, http) = (cluster.node(1), Client::new());
        node.command(&["quota", "set", "/t/", "--bytes", "4"]).await?;
        http.put(node.url("/t/wake")).content_type("application/json").create().await?;
        http.put(node.url("/t/s")).content_type("text/plain").create().await?;
        let subscription = json!({ "type": "pull-wake", "streams": ["s"], "wake_stream": "wake" });
        let subscribe = http.put(node.url("/t/__ds/subscriptions/pull")).body(subscription.to_string());
        subscribe.send().await?.expect(201)?;

        let client = headwater_client::Client::builder(node.base()).token("unused").build()?;
        let producer = client.stream("/t/s").producer().await?;
        producer.send("full").await?;
        producer.flush().await?;
        producer.send("more").await?;
        let error = producer.flush().await.err().context("the quota was ignored")?;
        ensure!(error.kind() == ErrorKind::QuotaExceeded && producer.stored() == 1, "{error:?}");
        ensure!(error.to_string().contains("/t/ uses 4 of 4 bytes"), "{error}");

        node.command(&["quota", "remove", "/t/"]).await?;
        eventually("the wake event", async || {
            let events = http.get(node.url("/t/wake")).send().await?.json()?;
            ensure!(events[0]["type"] == "wake", "{events}");
            Ok(())
        })
        .await
    });
}
