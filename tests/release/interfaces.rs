//! The admin API, metrics and CLI behave as in the release.

use crate::fixtures::{Release, test_releases};
use crate::sandbox::{Sandbox, Server};
use crate::transcript::Replay;
use anyhow::{Context, Result, ensure};
use headwater_harness::{Client, files_below};
use headwater_node_admin_api::Exit;
use headwater_node_server::Settings;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

test_releases!(
    since_f6034de6: admin_api_and_metrics,
    cli_against_a_cluster,
    configuration_from_flags_and_variables,
    diagnosis_tokens_backups_and_removal,
    log_filter_and_json_keys,
);
test_releases!(since_089f542: released_component_makes_the_same_decisions);
test_releases!(all: the_binary_and_the_chart_have_a_new_version);
test_releases!([da8f3764, e64c2242, r7075317b, c0fca0aa, r0dd7ace6, r2e83b061, b79ebaf6]: added_commands_routes_and_metrics);
test_releases!([since_d5eec1cb, b79ebaf6]: wit_interfaces_are_unchanged);

#[rustfmt::skip]
const VOLATILE: &[&str] = &[
    // Messages.
    "detail", "why", "reason", "message", "remedy",
    // Identities, addresses and times of a new cluster.
    "cluster", "epoch", "audit.by", "json.by", "at_ms", "created_at", "address", "url",
    // Load reports and commits happen in the background.
    "index", "applied_index", "activated_index", "put_index", "end", "load",
    "archived_index", "settings.version", "state_digest", "fencing_digest", "placement_digest",
    // A new cluster has the newest version of the build.
    "cluster_version", "latest_version",
    // Measurements.
    "rows", "ratios", "routes", "size",
];

/// Random tokens, the index of a configuration, and the description of a failed policy call.
const VOLATILE_IN_OPERATIONS: &[&str] = &[
    "token",
    "expires_at",
    "json.id",
    "body.id",
    "tokens.id",
    "json.version",
    "failures.id",
    "input",
    "scenario",
];

#[rustfmt::skip]
const VOLATILE_IN_ADDITIONS: &[&str] = &[
    // The size of a rehearsal's sample.
    "body.streams", "body.requests", "body.summary", "rehearsal.requests", "rehearsal.summary",
    // The cost of a policy.
    "used", "total_place_fuel", "placements_per_second",
    // Times, and messages that mention them.
    "age_seconds", "caveats", "lockouts",
];

async fn start_node(sandbox: &Sandbox, id: u16, zone: &str) -> Result<Server> {
    let configure = |config: &mut Settings| {
        config.node.label = vec![vec![("zone".into(), zone.into())]];
        // The recorded plans count a closed stream, which by default loses its owner after a few seconds.
        config.storage.idle_close = Duration::from_secs(3600);
        config.explicit.idle_close = true;
    };
    sandbox.serve(id, configure).await
}

async fn admin_api_and_metrics(release: Release) -> Result<()> {
    let sandbox = Sandbox::new(release)?;
    let (first, second) = (start_node(&sandbox, 1, "a").await?, start_node(&sandbox, 2, "b").await?);
    let replay = Replay { sandbox: &sandbox, server: Some(&first), volatile: VOLATILE };
    replay.run("admin").await?;
    check_metrics(release, &first).await?;
    replay.run("admin-rebalance").await?;
    drop(second);
    replay.run("admin-node-down").await?;
    check_documented_routes(release, &first).await
}

async fn added_commands_routes_and_metrics(release: Release) -> Result<()> {
    let sandbox = Sandbox::new(release)?;
    let first = start_node(&sandbox, 1, "a").await?;
    let _second = start_node(&sandbox, 2, "b").await?;
    let volatile = &[VOLATILE, VOLATILE_IN_ADDITIONS].concat();
    Replay { sandbox: &sandbox, server: Some(&first), volatile }.run("additions").await?;
    check_metrics(release, &first).await?;
    check_documented_routes(release, &first).await
}

async fn check_metrics(release: Release, server: &Server) -> Result<()> {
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
    let released = release.text("metrics.txt")?;
    let is_present = |line: &str| match line.split_once(' ') {
        Some((name, "histogram")) => has_type(name, "histogram") && has_sample(&format!("{name}_count")),
        Some((name, kind)) => has_type(name, kind) && has_sample(name),
        None => has_sample(line),
    };
    let missing: Vec<_> = released.lines().filter(|line| !is_present(line)).collect();
    ensure!(missing.is_empty(), "missing metrics: {missing:#?}");
    Ok(())
}

async fn check_documented_routes(release: Release, server: &Server) -> Result<()> {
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
    let released = release.text("routes.txt")?;
    let missing: Vec<_> =
        released.lines().filter(|route| !current.contains(&without_parameters(route))).collect();
    ensure!(missing.is_empty(), "routes missing from the OpenAPI documents: {missing:#?}");
    Ok(())
}

async fn cli_against_a_cluster(release: Release) -> Result<()> {
    let sandbox = Sandbox::new(release)?;
    let (first, _second) = (start_node(&sandbox, 1, "a").await?, start_node(&sandbox, 2, "b").await?);
    Replay { sandbox: &sandbox, server: Some(&first), volatile: VOLATILE }.run("cli").await
}

async fn diagnosis_tokens_backups_and_removal(release: Release) -> Result<()> {
    let sandbox = Sandbox::new(release)?;
    let (first, second) = (start_node(&sandbox, 1, "a").await?, start_node(&sandbox, 2, "b").await?);
    let volatile = &[VOLATILE, VOLATILE_IN_OPERATIONS].concat();
    let replay = Replay { sandbox: &sandbox, server: Some(&first), volatile };
    replay.run("operations").await?;
    // The recorded `top` has traffic. An append counts for 30 s, and compiling the policy can take that long.
    let client = Client::new();
    let append = client.post(first.url("/s/a")).header("content-type", "text/plain");
    append.body("third").send().await?.expect(204)?;
    Replay { volatile: &["body", "json"], ..replay }.run("shapes").await?;
    drop(second);
    Replay { volatile: VOLATILE, ..replay }.run("operations-node-down").await
}

async fn configuration_from_flags_and_variables(release: Release) -> Result<()> {
    Replay { sandbox: &Sandbox::new(release)?, server: None, volatile: &[] }.run("config").await
}

async fn released_component_makes_the_same_decisions(release: Release) -> Result<()> {
    Replay { sandbox: &Sandbox::new(release)?, server: None, volatile: &["lines", "used"] }
        .run("component")
        .await
}

/// A component is built against an exact version, so only comments may change.
async fn wit_interfaces_are_unchanged(release: Release) -> Result<()> {
    let definitions = |file: &Path| -> Result<Vec<String>> {
        let text = fs::read_to_string(file).with_context(|| file.display().to_string())?;
        let code = text.lines().filter_map(|line| line.split("//").next());
        Ok(code.flat_map(str::split_whitespace).map(str::to_owned).collect())
    };
    let (released, current) = (release.path("wit"), Path::new(env!("CARGO_MANIFEST_DIR")).join("wit"));
    let files = files_below(&released);
    ensure!(!files.is_empty(), "no WIT files in {}", released.display());
    for file in files {
        let name = file.strip_prefix(&released)?;
        // Releases kept the first interface at the top.
        let name = if name == Path::new("policy.wit") { Path::new("0.2.0/policy.wit") } else { name };
        assert_eq!(definitions(&current.join(name))?, definitions(&file)?);
    }
    Ok(())
}

async fn the_binary_and_the_chart_have_a_new_version(release: Release) -> Result<()> {
    let printed = Sandbox::new(release)?.cli(&["-V"]).await?;
    let version = printed.trim_start_matches("headwater ").trim_end();
    ensure!(version != release.version, "{version} is released: raise the version, see docs/contributing.md");
    let chart = include_str!("../../host/deploy/helm/Chart.yaml");
    ensure!(chart.contains(&format!("\nversion: {version}\nappVersion: {version}\n")), "{chart}");
    Ok(())
}

async fn log_filter_and_json_keys(release: Release) -> Result<()> {
    let sandbox = Sandbox::new(release)?;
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
