//! Webhooks over TLS. The rest of subscriptions is tested in the simulation.

use anyhow::{Context, Result, ensure};
use headwater_harness::receiver::Certificate;
use headwater_harness::{Cluster, Receiver, eventually, placed_stream, run};
use serde_json::json;

/// The root of this test's streams and subscriptions.
const ROOT: &str = "/subscribed";

/// Subscribes the receiver to all streams, and returns the subscription's URL.
async fn subscribe(cluster: &Cluster, id: &str, receiver: &Receiver) -> Result<String> {
    let url = cluster.url(1, &format!("{ROOT}/__ds/subscriptions/{id}"));
    let spec = json!({ "type": "webhook", "pattern": "**", "webhook": { "url": receiver.url() } });
    cluster.client().put(&url).body(spec.to_string()).send().await?.expect(201)?;
    Ok(url)
}

/// A production webhook uses TLS and goes only to a receiver with a trusted certificate. It is signed with a
/// key that the cluster publishes.
#[test]
fn tls_webhooks_require_a_trusted_receiver() {
    run(async {
        let builder = headwater_harness::cluster!().env("HEADWATER_ALLOW_LOOPBACK_WEBHOOKS", "1");
        let cluster = builder.nodes(1).prepare().await?;
        let trusted = Certificate::make(cluster.dir())?;
        let file = trusted.file().display().to_string();
        cluster.node(1).configure(|settings| drop(settings.env.insert("SSL_CERT_FILE".to_owned(), file)));
        cluster.start_all().await?;
        let unknown = cluster.dir().join("unknown");
        std::fs::create_dir_all(&unknown)?;
        let impostor = Receiver::start_secure(json!({}), &Certificate::make(&unknown)?).await?;
        let receiver = Receiver::start_secure(json!({ "done": true }), &trusted).await?;
        let bad = subscribe(&cluster, "bad", &impostor).await?;
        let good = subscribe(&cluster, "good", &receiver).await?;
        placed_stream(&cluster, cluster.node(1), &format!("{ROOT}/tls")).await?;
        let call = receiver.wait_for("the webhook", |_| true).await?;
        let info = cluster.client().get(&good).send().await?.expect(200)?.json()?;
        let key = info["webhook"]["signing"]["kid"].as_str().context("no key")?;
        ensure!(call.signature.contains(&format!(",kid={key},ed25519=")), "{}", call.signature);
        eventually("the failure", || async {
            let now = cluster.client().get(&bad).send().await?.expect(200)?.json()?;
            ensure!(now["status"] == "failed", "{now}");
            Ok(())
        })
        .await?;
        ensure!(impostor.calls().is_empty(), "a webhook reached the untrusted receiver");
        Ok(())
    });
}
