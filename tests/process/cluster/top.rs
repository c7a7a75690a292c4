//! `headwater top` against real nodes.

use anyhow::ensure;
use headwater_harness::{eventually, run};
use serde_json::{Value, json};

#[test]
fn top_names_the_busiest_stream_and_the_node_that_its_writer_uses() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().slots(&[1, 0]).start().await?;
        let (client, node) = (cluster.client(), cluster.node(2));
        ensure!(node.command(&["top"]).await?.starts_with("No stream has"));
        for (stream, appends) in [("/t/quiet/a", 1), ("/t/noisy/a", 30)] {
            client.create(node.url(stream)).await?;
            for _ in 0..appends {
                client.append(node.url(stream), "message").await?;
            }
        }
        let top: Value = serde_json::from_str(&node.command(&["top", "--json"]).await?)?;
        let busiest = &top["streams"][0];
        ensure!(busiest["name"] == "/t/noisy/a" && busiest["owner"] == 1, "{top}");
        ensure!(busiest["forwarded"].as_f64() > Some(0.7), "{top}");

        let text = node.command(&["top", "t/", "-n", "1"]).await?;
        ensure!(text.contains("  /t/noisy/\n") && text.trim_end().ends_with("  /t/noisy/a"), "{text}");
        ensure!(!text.contains("quiet") && !text.contains('\x1b'), "{text}");

        node.configure(|settings| settings.args.push("--no-traffic-stats".into()));
        node.restart_hard().await?;
        eventually("a node without statistics to be missing", || async {
            node.admin().ready().await?;
            let top = node.admin().get("/admin/top").await?.expect(200)?.json()?;
            ensure!(top["missing_nodes"] == json!([2]), "{top}");
            Ok(())
        })
        .await
    });
}
