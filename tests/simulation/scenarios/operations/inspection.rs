//! The admin routes that the dashboard reads: tail, preview and events.

use crate::harness::{Cluster, url};
use crate::scenarios::protocol::common::{placed_stream, start, start_with};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use headwater_harness::eventually;
use serde_json::{Value, json};

/// The response and its decoded data.
async fn tail(cluster: &Cluster, node: u64, stream: &str, offset: &Value) -> Result<(Value, String)> {
    let request = json!({ "stream": stream, "offset": offset });
    let response = cluster.api(node).post("/admin/tail", &request).await?.expect(200)?.json()?;
    let data = STANDARD.decode(response["data"].as_str().context("no data")?)?;
    Ok((response, String::from_utf8(data)?))
}

#[test]
fn tail_returns_the_newest_messages_through_any_node() {
    scenario(async |cluster| {
        start_with(cluster, 2, |config| config.node.slots = u32::from(config.node.node_id == 1)).await?;
        let client = cluster.client();
        let url = url(1, "/log");
        let remote = 2;
        let send = |method| client.request(method, &url).content_type("application/json");
        send("PUT").send().await?.expect(201)?;
        let (empty, data) = tail(cluster, remote, "/log", &Value::Null).await?;
        ensure!(data.is_empty() && empty["skipped"] == false, "{empty}");

        send("POST").body("[{\"a\":\n\"x,y\"}, 2]").follow().await?.expect(204)?;
        let mut last = Value::Null;
        for node in cluster.running() {
            let (response, data) =
                eventually("the owner", || tail(cluster, node, "/log", &empty["next_offset"])).await?;
            ensure!(data == "{\"a\": \"x,y\"}\n2\n" && response["skipped"] == false, "{data}");
            last = response["next_offset"].clone();
        }
        ensure!(tail(cluster, remote, "/log", &last).await?.1.is_empty());

        // The last 64 KiB begin inside a string that looks like messages.
        let large = json!(["1,".repeat(50_000), "newest"]).to_string();
        send("POST").header("stream-closed", "true").body(large).send().await?.expect(204)?;
        for offset in [&last, &Value::Null] {
            let (response, data) = tail(cluster, remote, "/log", offset).await?;
            ensure!(
                data == "\"newest\"\n" && response["skipped"] == true && response["closed"] == true,
                "{data:.99}"
            );
        }

        // Now from the store instead of the owner's memory.
        cluster.stop(1).await;
        cluster.restart(1).await?;
        let (_, data) = eventually("a quorum", || tail(cluster, remote, "/log", &Value::Null)).await?;
        ensure!(data == "\"newest\"\n", "{data:.99}");
        Ok(())
    });
}

#[test]
fn a_long_message_is_read_whole_through_any_node() {
    scenario(async |cluster| {
        start_with(cluster, 2, |config| config.node.slots = u32::from(config.node.node_id == 1)).await?;
        let client = cluster.client();
        let send = |method| client.request(method, url(1, "/log")).content_type("application/json");
        let long = json!("x".repeat(10_000)).to_string();
        send("PUT").send().await?.expect(201)?;
        send("POST").body(format!("[{long},2]")).follow().await?.expect(204)?;
        for node in cluster.running() {
            for (whole, expected) in [(false, &long[..4096]), (true, &long[..])] {
                let request = json!({ "stream": "/log", "offset": "-1", "limit": 1, "whole": whole });
                let read =
                    || async { cluster.api(node).post("/admin/tail", &request).await?.expect(200)?.json() };
                let response = eventually("the owner", read).await?;
                let message = &response["page"]["messages"][0];
                let data = STANDARD.decode(message["data"].as_str().context("no data")?)?;
                ensure!(data == expected.as_bytes() && message["size"] == long.len(), "{} bytes", data.len());
            }
        }
        let several = json!({ "stream": "/log", "limit": 2, "whole": true });
        cluster.api(1).post("/admin/tail", &several).await?.expect(400)?;
        Ok(())
    });
}

#[test]
fn expiry_and_closure_are_shown_and_polling_renews_no_ttl() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let client = cluster.client();
        let send = |method, name| client.request(method, url(1, name));
        send("PUT", "/idle").header("stream-ttl", "7200").send().await?.expect(201)?;
        send("POST", "/idle").header("stream-closed", "true").send().await?.expect(204)?;
        let printed = cluster.command(1, &["stream", "/idle"]).await?;
        ensure!(printed.contains("expires   after 2h without a read or an append"), "{printed}");
        ensure!(printed.contains("closed    accepts no more appends"), "{printed}");

        let created =
            send("PUT", "/brief").header("stream-ttl", "3").body("data").send().await?.expect(201)?;
        let offset = created.header("stream-next-offset").context("no offset")?;
        let request = json!({ "stream": "/brief", "offset": offset, "limit": 1 });
        eventually("the stream to expire", || async {
            cluster.api(1).post("/admin/tail", &request).await?.expect(404)
        })
        .await?;
        Ok(())
    });
}

/// The streams of each node, by group.
async fn placement(cluster: &Cluster) -> Result<Value> {
    let mut counts = [[0; 3]; 2];
    for stream in cluster.api(1).streams("/").await? {
        let name = stream["name"].as_str().context("no name")?;
        let group = ["/a/", "/b/"].iter().position(|group| name.starts_with(group)).unwrap_or(2);
        counts[stream["owner"].as_u64().context("no owner")? as usize - 1][group] += 1;
    }
    Ok(json!(counts))
}

#[test]
fn a_preview_predicts_the_rebalance_and_events_report_it() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let admin = cluster.api(1);
        let events = async || anyhow::Ok(admin.get("/admin/events").await?.expect(200)?.text());
        let reported = async |text: &str| {
            eventually(text, || async {
                events().await.and_then(|all| all.contains(text).then_some(()).context(all))
            })
            .await
        };
        reported("node 1 started").await?;
        for stream in ["/a/1", "/a/2", "/a/3", "/a/4", "/b/1", "/b/2", "/c"] {
            placed_stream(cluster, 1, stream).await?;
        }
        let digest =
            admin.post("/admin/shipped-policies/highest-id", &Value::Null).await?.expect(201)?.json()?;
        let shipped = admin.get("/admin/shipped-policies").await?.expect(200)?.json()?;
        ensure!(shipped[0] == json!({ "name": "highest-id", "digest": digest["digest"] }), "{shipped}");

        let before = placement(cluster).await?;
        let preview =
            admin.post("/admin/policies/highest-id/preview", &json!({})).await?.expect(200)?.json()?;
        let side = |key: &str| json!([preview["nodes"][0][key], preview["nodes"][1][key]]);
        ensure!(preview["groups"] == json!(["/a/", "/b/"]) && preview["evaluated"] == 7, "{preview}");
        ensure!(side("before") == before && side("after") == json!([[0, 0, 0], [4, 2, 1]]), "{preview}");
        ensure!(
            admin.cluster().await?["policy"]["name"] == "least-ratio" && placement(cluster).await? == before
        );

        admin.activate("highest-id").await?;
        let plan = admin.post("/admin/rebalance", &json!({})).await?.expect(202)?.json()?;
        ensure!(plan["planned"] == preview["moves"] && plan["moves"] == preview["examples"], "{plan}");
        eventually("the rebalance", || async {
            ensure!(placement(cluster).await? == side("after"));
            // An open in flight would overtake the transfer below.
            ensure!(admin.stream("/c").await?["ownership"] == "opened");
            Ok(())
        })
        .await?;
        reported("policy highest-id activated").await?;
        reported("from node 1 to node 2 (rebalance)").await?;
        cluster.move_stream("/c", 1).await?;
        reported("moving /c from node 2 to node 1 (operator)").await?;
        admin.set_node(2, &json!({ "draining": true })).await?;
        reported("node 2 is draining").await?;
        let newer = admin.get("/admin/events?after=1").await?.expect(200)?.json()?;
        ensure!(newer["events"][0]["id"] == 2, "{newer}");
        Ok(())
    });
}

#[test]
fn the_start_of_a_node_is_its_first_event() {
    scenario(async |cluster| {
        cluster.start(1).await;
        cluster.api(1).post("/admin/quotas", &json!({ "prefix": "/t/", "streams": 1 })).await?.expect(200)?;

        let feed = cluster.api(1).get("/admin/events").await?.expect(200)?.json()?;
        ensure!(feed["events"][0]["message"] == "node 1 started", "{feed}");
        ensure!(feed["events"][1]["kind"] == "admin", "{feed}");
        Ok(())
    });
}
