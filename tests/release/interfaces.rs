//! The admin API, metrics and CLI behave as in the release.

use crate::fixtures;
use crate::sandbox::{Sandbox, Server};
use crate::transcript::Replay;
use anyhow::{Context, Result, ensure};
use headwater_harness::Client;
use headwater_node::Exit;
use serde_json::Value;
use std::process::Stdio;

#[rustfmt::skip]
const VOLATILE: &[&str] = &[
    // Messages.
    "detail", "why", "reason",
    // Identities, addresses and times of a new cluster.
    "cluster", "epoch", "audit.by", "json.by", "at_ms", "created_at", "address", "url",
    // Load reports and commits happen in the background.
    "index", "applied_index", "activated_index", "put_index", "end", "load",
    "state_digest", "fencing_digest", "placement_digest",
    // Measurements.
    "rows", "ratios", "routes", "size",
];

async fn start_node(sandbox: &Sandbox, id: u16, zone: &str) -> Result<Server> {
    sandbox.serve(id, |config| config.labels = [("zone".into(), zone.into())].into()).await
}

#[tokio::test]
async fn admin_api_and_metrics() -> Result<()> {
    let sandbox = Sandbox::new()?;
    let (first, second) = (start_node(&sandbox, 1, "a").await?, start_node(&sandbox, 2, "b").await?);
    let replay = Replay { sandbox: &sandbox, server: Some(&first), volatile: VOLATILE };
    replay.run("admin").await?;
    check_metrics(&first).await?;
    replay.run("admin-rebalance").await?;
    drop(second);
    replay.run("admin-node-down").await?;
    check_documented_routes(&first).await
}

async fn check_metrics(server: &Server) -> Result<()> {
    let metrics = Client::new().get(server.url("/metrics")).send().await?.expect(200)?.text();
    let has_sample = |name: &str| {
        metrics.lines().filter_map(|line| line.strip_prefix(name)).any(|rest| rest.starts_with([' ', '{']))
    };
    // OpenMetrics declares a counter without the `_total` suffix of its samples.
    let has_type = |name: &str, kind: &str| {
        [name, name.trim_end_matches("_total")]
            .iter()
            .any(|it| metrics.contains(&format!("# TYPE {it} {kind}\n")))
    };
    let released = fixtures::text("metrics.txt")?;
    let is_present = |line: &str| match line.split_once(' ') {
        Some((name, kind)) => has_type(name, kind) && has_sample(name),
        None => has_sample(line),
    };
    let missing: Vec<_> = released.lines().filter(|line| !is_present(line)).collect();
    ensure!(missing.is_empty(), "missing metrics: {missing:#?}");
    Ok(())
}

async fn check_documented_routes(server: &Server) -> Result<()> {
    let without_parameters = |route: &str| route.split(['{', '}']).step_by(2).collect::<Vec<_>>().join("*");
    let mut current = Vec::new();
    for listener in ["admin", "clients"] {
        let document =
            Client::new().get(server.url(&format!("/admin/openapi/{listener}"))).send().await?.json()?;
        for (path, item) in document["paths"].as_object().context("no paths")? {
            for method in item.as_object().context("no operations")?.keys() {
                current.push(without_parameters(&format!("{listener} {} {path}", method.to_uppercase())));
            }
        }
    }
    let released = fixtures::text("routes.txt")?;
    let missing: Vec<_> =
        released.lines().filter(|route| !current.contains(&without_parameters(route))).collect();
    ensure!(missing.is_empty(), "routes missing from the OpenAPI documents: {missing:#?}");
    Ok(())
}

#[tokio::test]
async fn cli_against_a_cluster() -> Result<()> {
    let sandbox = Sandbox::new()?;
    let (first, _second) = (start_node(&sandbox, 1, "a").await?, start_node(&sandbox, 2, "b").await?);
    Replay { sandbox: &sandbox, server: Some(&first), volatile: VOLATILE }.run("cli").await
}

#[tokio::test]
async fn configuration_from_flags_and_variables() -> Result<()> {
    Replay { sandbox: &Sandbox::new()?, server: None, volatile: &[] }.run("config").await
}

#[tokio::test]
async fn released_component_makes_the_same_decisions() -> Result<()> {
    Replay { sandbox: &Sandbox::new()?, server: None, volatile: &["lines", "used"] }.run("component").await
}

#[tokio::test]
async fn log_filter_and_json_keys() -> Result<()> {
    let sandbox = Sandbox::new()?;
    for (data, filter) in [("verbose", "headwater=info"), ("quiet", "off")] {
        let mut command = sandbox.command();
        command.args(["serve", "--node-id=1", "--store=memory://", "--log-format=json", "--exit-with-stdin"]);
        command.args(["--listen=127.0.0.1:0", "--admin=127.0.0.1:0", "--peer=127.0.0.1:0", "--data", data]);
        let output = command.env("HEADWATER_LOG", filter).stdin(Stdio::null()).output().await?;
        let log = String::from_utf8(output.stderr)?;
        ensure!(output.status.success() && log.is_empty() == (filter == "off"), "{filter}: {log}");
        for line in log.lines() {
            let event: Value = serde_json::from_str(line)?;
            ensure!(["timestamp", "level", "message"].iter().all(|key| event[key].is_string()), "{line}");
        }
    }
    Ok(())
}

#[test]
fn exit_codes() {
    let exits = [Exit::Done, Exit::Error, Exit::Usage, Exit::Replaced, Exit::Fenced, Exit::Differs];
    assert_eq!(exits.map(|exit| exit as u8), [0, 1, 2, 3, 4, 5]);
}
