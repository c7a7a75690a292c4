//! What a quota does to the client library and to subscriptions.

use anyhow::{Context, ensure};
use headwater_client::ErrorKind;
use headwater_harness::{Client, eventually, run};
use serde_json::json;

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
