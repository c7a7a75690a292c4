//! What an owner checks of the requests that other nodes send.

use super::{ADMIN_TOKEN, ENTRY, OWNER};
use crate::harness::{BINARY, Cluster, sleep_ms, until};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::eventually;
use headwater_node_server::config::Routing;
use http_body_util::{BodyExt, Full};
use serde_json::json;

/// The owner's status for a peer's append that has neither a token nor a deadline.
async fn send_bare(cluster: &Cluster, method: &str) -> Result<u16> {
    let body = Full::new(bytes::Bytes::from("x")).map_err(|never| match never {}).boxed_unsync();
    let request =
        http::Request::builder().method(method).uri("/s").header("content-type", BINARY).body(body)?;
    Ok(cluster.forward(ENTRY, OWNER, request).await?.status().as_u16())
}

async fn restart_entry_without_auth(cluster: &mut Cluster) -> Result<()> {
    cluster.kill(ENTRY);
    cluster.flags.clear();
    let mut config = cluster.config(ENTRY);
    config.client.routing = Routing::Forward;
    cluster.try_start(config).await?;
    cluster.wait_until_serving(ENTRY).await;
    Ok(())
}

#[test]
fn the_owner_checks_the_token_of_each_sse_response() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let root = cluster.open_secured(&["/s"]).await?.text;
        restart_entry_without_auth(cluster).await?;

        // The entry cannot tell when the token ends, so the response ends with the data that was there.
        let target = "/s?offset=-1&live=sse";
        let begun = tokio::time::Instant::now();
        let events = cluster.call(ENTRY, &root, "GET", target, "").await?.expect(200)?.text();
        ensure!(events.contains("event: data") && events.contains("upToDate"), "{events}");
        ensure!(begun.elapsed().as_secs() < 1, "took {:?}", begun.elapsed());

        cluster.call(ENTRY, "", "GET", target, "").await?.expect(401)?;
        Ok(())
    });
}

#[test]
fn the_owner_checks_the_token_of_each_append_in_a_batch() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let root = cluster.open_secured(&["/s"]).await?.text;
        let reader = cluster.token("/", &["read"]).await?.text;
        restart_entry_without_auth(cluster).await?;
        for (token, status) in [(&*root, 204), ("", 401), ("nonsense", 401), (&*reader, 403), (&*root, 204)] {
            cluster.call(ENTRY, token, "POST", "/s", "x").await?.expect(status)?;
        }
        for method in ["HEADWATER-WAKE", "HEADWATER-APPENDS"] {
            cluster.call(ENTRY, "", method, "/s", "x").await?.expect(405)?;
        }
        ensure!(cluster.call(OWNER, &root, "GET", "/s", "").await?.text() == "first,xx");
        Ok(())
    });
}

#[test]
fn only_a_wake_event_needs_no_token() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let root = cluster.open_secured(&["/s", "/wake", "/job"]).await?.text;
        // The owner of `/job` sends its events to the owner of `/wake`.
        let node = format!("/admin/nodes/{ENTRY}");
        cluster.call_admin(OWNER, ADMIN_TOKEN, "POST", &node, r#"{ "slots": 1 }"#).await?.expect(200)?;
        let (cluster, transfer) = (&*cluster, json!({ "stream": "/job", "to": ENTRY }).to_string());
        eventually("the transfer to start", || async {
            sleep_ms(100).await;
            cluster.call_admin(OWNER, ADMIN_TOKEN, "POST", "/admin/transfer", &transfer).await?.expect(202)
        })
        .await?;
        until(|| cluster.owner(ENTRY, "/job") == Some(ENTRY)).await;

        ensure!(send_bare(cluster, "POST").await? == 401);
        ensure!(send_bare(cluster, "HEADWATER-WAKE").await? == 204);
        let spec = json!({ "type": "pull-wake", "streams": ["job"], "wake_stream": "wake" }).to_string();
        cluster.call(ENTRY, &root, "PUT", "/__ds/subscriptions/1", &spec).await?.expect(201)?;
        cluster.call(ENTRY, &root, "POST", "/job", "work").await?.expect(204)?;
        until(|| cluster.parts(ENTRY).subscriptions.counters().wake_events == 1).await;
        Ok(())
    });
}
