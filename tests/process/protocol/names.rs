//! Equivalent spellings of a name in the stream, subscription and admin APIs and in the CLI.

use anyhow::{Context, Result, ensure};
use headwater_harness::raw::{Head, exchange};
use headwater_harness::{Node, eventually, run};
use serde_json::{Value, json};

/// Sends the target byte for byte and checks the status.
async fn send(node: &Node, method: &str, target: &str, body: &str, status: u16) -> Result<(Head, String)> {
    let headers = [("content-type", "text/plain")];
    let (head, body) = exchange(&node.base(), method, target, &headers, body.as_bytes()).await?;
    let body = String::from_utf8(body)?;
    ensure!(head.status == status, "{method} {target:?}: {} {body}", head.status);
    Ok((head, body))
}

#[test]
fn equivalent_spellings_are_one_stream() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        let (created, _) = send(node, "PUT", "/ü/~\u{9b}", "", 201).await?;
        assert_eq!(created.header("location"), Some("http://test/%C3%BC/~%C2%9B"));
        for (turn, name) in
            ["/%c3%bc/%7e%c2%9b", "/ü/~\u{9b}", "/a/../%C3%BC/./~%C2%9B"].into_iter().enumerate()
        {
            send(node, "PUT", name, "", 200).await?;
            send(node, "POST", name, "x", 204).await?;
            assert_eq!(send(node, "GET", name, "", 200).await?.1.len(), turn + 1);
            assert_eq!(node.admin().stream(name).await?["name"], "/%C3%BC/~%C2%9B");
            let headers = [("stream-forked-from", name), ("stream-fork-offset", "-1")];
            let (forked, _) = exchange(&node.base(), "PUT", "/fork", &headers, b"").await?;
            assert_eq!(forked.status, if turn == 0 { 201 } else { 200 }, "{name:?}");
        }
        assert_eq!(node.command(&["ls", "/%c3%bc/"]).await?, "/%C3%BC/~%C2%9B\n");

        // Validation applies to the canonical form.
        send(node, "GET", "/%5F_ds/jwks.json", "", 200).await?;
        send(node, "PUT", "/%5F_ds/a", "", 404).await?;
        send(node, "PUT", &format!("/{}", "ü".repeat(1000)), "", 414).await?;
        for name in ["/a/..", "/a//../b", "/a%2fb/%2e./c", "/a\\b/../c", "/ü%"] {
            send(node, "PUT", name, "", 400).await?;
        }
        Ok(())
    });
}

#[test]
fn subscriptions_accept_every_spelling() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let (node, path) = (cluster.node(1), "/%C3%BC/__ds/subscriptions/s");
        let spec = json!({ "type": "pull-wake", "pattern": "ä/*", "streams": ["ä b"], "wake_stream": "ä/w" });
        let spec = spec.to_string();
        send(node, "PUT", "/%c3%bc/__ds/subscriptions/s", &spec, 201).await?;
        send(node, "PUT", path, &spec.replace('ä', "%c3%a4"), 200).await?;
        send(node, "PUT", "/ü/ä/w", "", 201).await?;
        let mut acks = Vec::new();
        for stream in ["%c3%a4/1", "%c3%a4%20b"] {
            send(node, "PUT", &format!("/ü/{stream}"), "", 201).await?;
            let (appended, _) = send(node, "POST", &format!("/ü/{stream}"), "x", 204).await?;
            acks.push(json!({ "stream": stream, "offset": appended.header("stream-next-offset") }));
        }
        let event = || async { Ok(send(node, "GET", "/ü/ä/w", "", 200).await?.1.parse::<Value>()?) };
        assert_eq!(eventually("a wake event", event).await?["stream"], "%C3%A4/1");
        let claim: Value =
            send(node, "POST", &format!("{path}/claim"), r#"{"worker":"w"}"#, 200).await?.1.parse()?;
        let ack = json!({ "wake_id": claim["wake_id"], "generation": claim["generation"], "acks": acks, "done": true });
        let token = format!("Bearer {}", claim["token"].as_str().context("no token")?);
        let request = cluster.client().post(node.url(&format!("{path}/ack"))).header("authorization", &token);
        assert_eq!(request.body(ack.to_string()).send().await?.expect(200)?.json()?["next_wake"], false);

        let matched = json!({ "path": "%C3%A4/1", "link_type": "glob", "acked_offset": acks[0]["offset"] });
        let linked = json!({ "path": "ä b", "link_type": "explicit", "acked_offset": acks[1]["offset"] });
        let describe = async || anyhow::Ok(send(node, "GET", path, "", 200).await?.1.parse::<Value>()?);
        send(node, "POST", &format!("{path}/streams"), r#"{"streams":["ä%20b"]}"#, 204).await?;
        assert_eq!(describe().await?["streams"], json!([matched, linked]));
        send(node, "DELETE", &format!("{path}/streams/%25c3%25a4%2520b"), "", 204).await?;
        assert_eq!(describe().await?["streams"], json!([matched]));
        Ok(())
    });
}

#[test]
fn streams_from_version_14_each_stay_reachable() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction();
        let cluster = cluster.env("HEADWATER_FAULTS", "raft.bootstrap.v14=error").start().await?;
        let (node, client) = (cluster.node(1), cluster.client());
        let names = ["/%5F_ds", "/%C3%BC", "/%c3%bc", "/a//../b", "/\u{9b}", "/ü"];
        for name in names {
            let (created, _) = send(node, "PUT", name, "", 201).await?;
            assert_eq!(created.header("location").is_none(), name == "/\u{9b}", "{name:?}");
            client.post(node.url(name)).content_type("text/plain").body(name).follow().await?.expect(204)?;
        }
        node.command(&["upgrade", "finalize"]).await?;
        cluster.same_state().await?;
        for (spelling, name) in names.into_iter().zip(names).chain([("/%c2%9b", "/\u{9b}")]) {
            for node in cluster.nodes() {
                assert_eq!(client.read_all(&node.url(spelling)).await?, name);
            }
        }
        let json = node.command(&["ls", "/%c2", "--json"]).await?;
        ensure!(json.is_ascii() && json.parse::<Value>()?["name"] == "/\u{9b}", "{json:?}");
        let listed = node.command(&["ls"]).await?;
        assert_eq!(listed, "/%5F_ds\n/%C3%BC\n/%c3%bc\n/a//../b\n/%u{9B}\n/%u{FC}\n");
        let mut left: Vec<_> = listed.lines().collect();
        while let Some(name) = left.pop() {
            let mut delete = tokio::process::Command::new(env!("CARGO_BIN_EXE_headwater"));
            let output = delete.args(["delete", name, "--url", &node.base()]).output().await?;
            ensure!(output.status.success() && output.stderr.is_ascii(), "{output:?}");
            ensure!(!delete.output().await?.status.success(), "deleted {name} twice");
            cluster.same_state().await?;
            assert_eq!(node.command(&["ls"]).await?.lines().collect::<Vec<_>>(), left);
        }
        Ok(())
    });
}
