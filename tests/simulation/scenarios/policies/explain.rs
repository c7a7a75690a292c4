//! `explain --export` turns a past decision into a scenario file.

use super::mistakes::push_probe;
use crate::harness::operator::{placed_stream, start};
use crate::harness::url;
use crate::scenarios::scenario;
use anyhow::ensure;
use serde_json::Value;

#[test]
fn explain_exports_decisions_with_the_inputs_of_their_time() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        cluster.write_operator_file("config", "refuse /never\nabstain /any\ngroup /rooms/\nhighest /")?;
        push_probe(cluster).await?;
        cluster.command(1, &["policy", "activate", "probe", "--config", "config"]).await?;
        for stream in ["/moved", "/any", "/rooms/a/1", "/rooms/a/2"] {
            placed_stream(cluster, 1, stream).await?;
        }
        cluster.client().create(url(1, "/never")).await?;
        let early = cluster.try_command(1, &["explain", "/never", "--export"]).await?;
        ensure!(early.stderr.contains("has no recent decision"));
        let client = cluster.client();
        let append = client.post(url(1, "/never")).content_type("text/plain").body("data");
        ensure!(append.follow().await?.status == 503);
        let explained: Value =
            serde_json::from_str(&cluster.command(1, &["explain", "/moved", "--json"]).await?)?;
        let first = explained["chosen"]["index"].to_string();
        cluster.command(1, &["transfer", "/moved", "--to", "1", "--wait"]).await?;
        cluster.write_operator_file("config", "refuse /never\nlowest /")?;
        cluster.command(1, &["policy", "activate", "probe", "--config", "config"]).await?;

        for (decision, expected) in [
            (&["/moved", "--index", &first][..], ["id = 2\nslots = 1\nassigned = 0", "expect = 2"]),
            (&["/moved"], ["without traffic or groups", "previous = 2"]),
            (&["/any"], ["assigned = 1", "fallback = \"no-answer\""]),
            (&["/rooms/a/2"], ["group.home = 2", "expect = 2"]),
            (&["/never"], ["refuse /never", "expect = \"refused\""]),
        ] {
            let scenario = cluster.command(2, &[&["explain", "--export"], decision].concat()).await?;
            ensure!(expected.iter().all(|text| scenario.contains(text)), "{decision:?}: {scenario}");
            cluster.write_operator_file("case.toml", scenario)?;
            cluster.command(1, &["policy", "test", "probe.wasm", "case.toml"]).await?;
        }
        Ok(())
    });
}
