//! Equivalent spellings of a name in the stream, subscription and admin APIs and in the CLI.

use super::common::{exchange, start};
use crate::harness::{Cluster, client_url, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::eventually;
use headwater_harness::raw::Head;
use serde_json::{Value, json};

/// Sends the target to node 1 byte for byte and checks the status.
async fn send(
    cluster: &Cluster,
    method: &str,
    target: &str,
    body: &str,
    status: u16,
) -> Result<(Head, String)> {
    let headers = [("content-type", "text/plain")];
    let (head, body) = exchange(cluster, 1, method, target, &headers, body.as_bytes()).await?;
    let body = String::from_utf8(body)?;
    ensure!(head.status == status, "{method} {target:?}: {} {body}", head.status);
    Ok((head, body))
}

#[test]
fn equivalent_spellings_are_one_stream() {
    scenario(async |cluster| {
        start(cluster, 1).await?;

        let (created, _) = send(cluster, "PUT", "/ü/~\u{9b}", "", 201).await?;
        assert_eq!(created.header("location"), Some("http://test/%C3%BC/~%C2%9B"));
        for (turn, name) in
            ["/%c3%bc/%7e%c2%9b", "/ü/~\u{9b}", "/a/../%C3%BC/./~%C2%9B"].into_iter().enumerate()
        {
            send(cluster, "PUT", name, "", 200).await?;
            send(cluster, "POST", name, "x", 204).await?;
            assert_eq!(send(cluster, "GET", name, "", 200).await?.1.len(), turn + 1);
            assert_eq!(cluster.api(1).stream(name).await?["name"], "/%C3%BC/~%C2%9B");
            let headers = [("stream-forked-from", name), ("stream-fork-offset", "-1")];
            let (forked, _) = exchange(cluster, 1, "PUT", "/fork", &headers, b"").await?;
            assert_eq!(forked.status, if turn == 0 { 201 } else { 200 }, "{name:?}");
        }
        assert_eq!(cluster.command(1, &["ls", "/%c3%bc/"]).await?, "/%C3%BC/~%C2%9B\n");

        // Validation applies to the canonical form.
        send(cluster, "GET", "/%5F_ds/jwks.json", "", 200).await?;
        send(cluster, "PUT", "/%5F_ds/a", "", 404).await?;
        send(cluster, "PUT", &format!("/{}", "ü".repeat(1000)), "", 414).await?;
        for name in ["/a/..", "/a//../b", "/a%2fb/%2e./c", "/a\\b/../c", "/ü%"] {
            send(cluster, "PUT", name, "", 400).await?;
        }
        Ok(())
    });
}

#[test]
fn subscriptions_accept_every_spelling() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let client = cluster.client();
        let path = "/%C3%BC/__ds/subscriptions/s";
        let spec = json!({ "type": "pull-wake", "pattern": "ä/*", "streams": ["ä b"], "wake_stream": "ä/w" });
        let spec = spec.to_string();
        send(cluster, "PUT", "/%c3%bc/__ds/subscriptions/s", &spec, 201).await?;
        send(cluster, "PUT", path, &spec.replace('ä', "%c3%a4"), 200).await?;
        send(cluster, "PUT", "/ü/ä/w", "", 201).await?;
        let mut acks = Vec::new();
        for stream in ["%c3%a4/1", "%c3%a4%20b"] {
            send(cluster, "PUT", &format!("/ü/{stream}"), "", 201).await?;
            let (appended, _) = send(cluster, "POST", &format!("/ü/{stream}"), "x", 204).await?;
            acks.push(json!({ "stream": stream, "offset": appended.header("stream-next-offset") }));
        }
        let event = || async { Ok(send(cluster, "GET", "/ü/ä/w", "", 200).await?.1.parse::<Value>()?) };
        assert_eq!(eventually("a wake event", event).await?["stream"], "%C3%A4/1");
        let claim: Value =
            send(cluster, "POST", &format!("{path}/claim"), r#"{"worker":"w"}"#, 200).await?.1.parse()?;
        let ack = json!({ "wake_id": claim["wake_id"], "generation": claim["generation"], "acks": acks, "done": true });
        let token = format!("Bearer {}", claim["token"].as_str().context("no token")?);
        let request = client.post(url(1, &format!("{path}/ack"))).header("authorization", &token);
        assert_eq!(request.body(ack.to_string()).send().await?.expect(200)?.json()?["next_wake"], false);

        let matched = json!({ "path": "%C3%A4/1", "link_type": "glob", "acked_offset": acks[0]["offset"] });
        let linked = json!({ "path": "ä b", "link_type": "explicit", "acked_offset": acks[1]["offset"] });
        let describe = async || anyhow::Ok(send(cluster, "GET", path, "", 200).await?.1.parse::<Value>()?);
        send(cluster, "POST", &format!("{path}/streams"), r#"{"streams":["ä%20b"]}"#, 204).await?;
        assert_eq!(describe().await?["streams"], json!([matched, linked]));
        send(cluster, "DELETE", &format!("{path}/streams/%25c3%25a4%2520b"), "", 204).await?;
        assert_eq!(describe().await?["streams"], json!([matched]));
        Ok(())
    });
}

#[test]
fn streams_from_version_14_each_stay_reachable() {
    scenario(async |cluster| {
        cluster.hold_at_version(14, 2).await;
        let names = ["/%5F_ds", "/%C3%BC", "/%c3%bc", "/a//../b", "/\u{9b}", "/ü"];
        for name in names {
            cluster.create_while_held(name, "text/plain").await?;
        }
        cluster.let_go().await;

        let client = cluster.client();
        for name in names {
            client.post(url(1, name)).content_type("text/plain").body(name).follow().await?.expect(204)?;
        }
        cluster.assert_converged().await;
        for (spelling, name) in names.into_iter().zip(names).chain([("/%c2%9b", "/\u{9b}")]) {
            for node in cluster.running() {
                assert_eq!(client.read_all(&url(node, spelling)).await?, name);
            }
        }
        let json = cluster.command(1, &["ls", "/%c2", "--json"]).await?;
        ensure!(json.is_ascii() && json.parse::<Value>()?["name"] == "/\u{9b}", "{json:?}");
        let listed = cluster.command(1, &["ls"]).await?;
        assert_eq!(listed, "/%5F_ds\n/%C3%BC\n/%c3%bc\n/a//../b\n/%u{9B}\n/%u{FC}\n");
        let mut left: Vec<_> = listed.lines().collect();
        while let Some(name) = left.pop() {
            let delete = ["delete", name, "--url", &client_url(1)];
            let output = cluster.run_command(&delete).await?;
            ensure!(output.code == 0 && output.stderr.is_ascii(), "{output:?}");
            ensure!(cluster.run_command(&delete).await?.code != 0, "deleted {name} twice");
            cluster.assert_converged().await;
            assert_eq!(cluster.command(1, &["ls"]).await?.lines().collect::<Vec<_>>(), left);
        }
        Ok(())
    });
}
