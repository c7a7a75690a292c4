//! The failure mode that an activation gets without `--on-failure`.

use super::mistakes::push_probe;
use crate::harness::operator::{expect_on, placed_stream, start, start_with};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::Result;
use headwater_harness::batches;
use headwater_node_server::config::Routing;

async fn failure_mode(cluster: &Cluster) -> Result<serde_json::Value> {
    Ok(cluster.api(1).policies().await?["settings"]["on_failure"].take())
}

#[test]
fn a_rule_holds_through_the_panics_of_its_policy() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        for stream in ["/open", "/secret"] {
            placed_stream(cluster, 1, stream).await?;
        }
        push_probe(cluster).await?;
        cluster.write_operator_file("config", "echo /secret\nroute-panic /panic")?;
        expect_on(cluster, 1, "policy activate probe --config config --force", 0, &[]).await?;

        let client = cluster.client();
        for number in 0..300 {
            client.get(url(1, &format!("/panic/{number}"))).send().await?.expect(503)?;
        }
        client.get(url(1, "/secret")).send().await?.expect(403)?;
        client.get(url(1, "/open")).send().await?.expect(200)?;
        Ok(())
    });
}

#[test]
fn only_operators_get_the_message_of_a_panic() {
    for routing in [Routing::Redirect, Routing::Forward] {
        scenario(async move |cluster| {
            start_with(cluster, 3, move |config| config.client.routing = routing).await?;
            push_probe(cluster).await?;
            cluster.write_operator_file("config", "panic /place\nroute-panic /route\nrefuse /never")?;
            let client = cluster.client();
            for stream in ["/place", "/route", "/never"] {
                client.create(url(1, stream)).await?;
            }
            expect_on(cluster, 1, "policy activate probe --config config --force", 0, &[]).await?;

            for (stream, expected) in [
                ("/place", "the placement policy failed"),
                ("/route", "the routing policy failed"),
                ("/never", "the placement policy refused the stream: refused by probe"),
            ] {
                for node in 1..=3 {
                    let append = client.post(url(node, stream)).content_type("application/octet-stream");
                    let live_read = client.get(url(node, &format!("{stream}?offset=-1&live=long-poll")));
                    let headers = [("content-type".to_owned(), "application/octet-stream".to_owned())];
                    let entries = batches::body(&[batches::entry(stream, &headers, b"x")]);
                    let batch = client.post(url(node, "/__ds/appends")).body(entries);

                    let mut responses = batches::results(batch.send().await?)?;
                    responses.extend([append.body("x").send().await?, live_read.send().await?]);
                    for response in responses {
                        assert_eq!(response.expect(503)?.json()?["detail"], expected, "node {node}");
                    }
                }
            }

            let messages = ["cannot place /place", "cannot route /route"];
            expect_on(cluster, 1, "policy log --failures", 0, &messages).await?;
            expect_on(cluster, 1, "explain /place", 0, &messages[..1]).await?;
            Ok(())
        });
    }
}

#[test]
fn only_the_default_policy_falls_back_unasked() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        assert_eq!(failure_mode(cluster).await?, "fallback");

        for (arguments, mode, plan) in [
            ("builtin:rules", "refuse", "--on-failure: fallback -> refuse"),
            ("builtin:rules --on-failure fallback", "fallback", "--on-failure: refuse -> fallback"),
            ("builtin:rules", "refuse", "--on-failure: fallback -> refuse"),
            (
                "builtin:rules --on-failure fallback --rollback-after 5",
                "fallback",
                "--rollback-after: 0 -> 5",
            ),
            // The limit is inherited only together with its mode.
            ("builtin:rules --on-failure fallback", "fallback", "already active"),
            ("builtin:rules", "refuse", "--rollback-after: 5 -> 0"),
            ("builtin", "fallback", "--on-failure: refuse -> fallback"),
        ] {
            expect_on(cluster, 1, &format!("policy deploy {arguments}"), 0, &[plan]).await?;
            assert_eq!(failure_mode(cluster).await?, mode, "{arguments}");
        }

        for flags in ["", " --dry-run", " --force"] {
            let command = format!("policy deploy builtin:rules --rollback-after 5{flags}");
            expect_on(cluster, 1, &command, 1, &["pass `--on-failure fallback`"]).await?;
        }
        Ok(())
    });
}

#[test]
fn the_default_policy_is_never_enforced() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        for command in [
            "deploy builtin",
            "deploy builtin --on-failure refuse",
            "activate least-ratio",
            "activate least-ratio --on-failure refuse",
            "rollback",
        ] {
            expect_on(cluster, 1, "policy deploy builtin:rendezvous", 0, &[]).await?;
            assert_eq!(cluster.api(1).policies().await?["settings"]["enforced"], true);

            expect_on(cluster, 1, &format!("policy {command}"), 0, &[]).await?;
            assert_eq!(cluster.api(1).policies().await?["settings"]["enforced"], false, "{command}");
            assert_eq!(failure_mode(cluster).await?, "fallback", "{command}");
        }
        Ok(())
    });
}
