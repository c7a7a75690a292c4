//! `/metrics`, and the alert rules and the Grafana dashboard in `host/deploy/monitoring`.

use anyhow::{Context, Result, ensure};
use headwater_harness::{Cluster, Node, cluster, eventually, placed_stream, run};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Output;
use tokio::process::Command;

const MONITORING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/host/deploy/monitoring");
/// A released name that must stay although `promtool` objects to it, and its twin.
const LINT_EXCEPTIONS: [&str; 2] = [
    "headwater_store_held_ms_total metric names should not contain abbreviated units",
    "headwater_wal_store_held_ms_total metric names should not contain abbreviated units",
];
const REQUESTS: &str = "headwater_http_request_duration_seconds";

/// The samples of one scrape, by name and labels.
struct Samples(BTreeMap<String, f64>);

impl Samples {
    async fn of(node: &Node) -> Result<Samples> {
        let mut samples = BTreeMap::new();
        for line in node.admin().metrics().await?.lines().filter(|line| !line.starts_with('#')) {
            let (series, value) = line.rsplit_once(' ').context("no value")?;
            ensure!(samples.insert(series.to_owned(), value.parse()?).is_none(), "{series} is repeated");
        }
        Ok(Samples(samples))
    }

    fn get(&self, series: &str) -> Result<f64> {
        self.0.get(series).copied().with_context(|| format!("{series} is missing"))
    }

    fn requests(&self, suffix: &str, operation: &str, handling: &str) -> Result<f64> {
        self.get(&format!("{REQUESTS}_{suffix}{{operation=\"{operation}\",handling=\"{handling}\"}}"))
    }
}

fn promtool(args: &[&str]) -> Command {
    let mut command = Command::new("promtool");
    command.args(args).current_dir(MONITORING).kill_on_drop(true);
    command
}

async fn output(command: &mut Command) -> Result<Output> {
    command.output().await.context("cannot run promtool: run `tests/run install`")
}

async fn expect_success(command: &mut Command) -> Result<()> {
    let Output { status, stdout, stderr } = output(command).await?;
    ensure!(status.success(), "{}", String::from_utf8_lossy(&[stdout, stderr].concat()));
    Ok(())
}

fn read(file: &str) -> Result<String> {
    Ok(fs::read_to_string(Path::new(MONITORING).join(file))?)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
}

#[test]
fn every_alert_rule_is_valid_and_tested() {
    run(async {
        expect_success(&mut promtool(&["check", "rules", "--lint-fatal", "alerts.yaml"])).await?;
        expect_success(&mut promtool(&["test", "rules", "alerts_test.yaml"])).await?;
        let (rules, tests) = (read("alerts.yaml")?, read("alerts_test.yaml")?);
        let alerts: Vec<_> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
        let untested: Vec<_> =
            alerts.iter().filter(|alert| !words(&tests).any(|word| word == **alert)).collect();
        ensure!(!alerts.is_empty() && untested.is_empty(), "{untested:?}");
        Ok(())
    });
}

#[test]
fn the_dashboard_queries_are_valid() {
    run(async {
        let dashboard: Value = serde_json::from_str(&read("grafana.json")?)?;
        let panels = dashboard["panels"].as_array().context("no panels")?;
        let mut rules = Vec::new();
        for panel in panels.iter().filter(|panel| panel["type"] != "row") {
            for target in panel["targets"].as_array().context("a panel has no queries")? {
                let query = target["expr"].as_str().context("no query")?.replace("$__rate_interval", "1m");
                rules.push(json!({ "record": format!("query:{}", rules.len()), "expr": query }));
            }
        }
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, json!({ "groups": [{ "name": "panels", "rules": rules }] }).to_string())?;
        expect_success(promtool(&["check", "rules"]).arg(file.path())).await
    });
}

#[test]
fn promtool_accepts_a_scrape_that_has_every_metric_in_use() {
    run(async {
        // With TLS, a peer, a WAL store and a quota, so that their metrics exist.
        let builder = cluster!().nodes(2).tls().slow_eviction().each(|settings| {
            settings
                .args
                .extend(["--wal-store".to_owned(), format!("{}-wal", settings.store.trim_end_matches('/'))]);
        });
        let cluster = builder.start().await?;
        let leader = cluster.node(cluster.leader().await?);
        leader.command(&["quota", "set", "/", "--each", "--bytes", "1KiB"]).await?;
        placed_stream(&cluster, leader, "/a").await?;
        let response = leader.admin().get("/metrics").await?.expect(200)?;
        ensure!(response.header("content-type") == Some("text/plain; version=0.0.4; charset=utf-8"));
        let file = cluster.dir().join("metrics.txt");
        fs::write(&file, response.text())?;
        let checked = output(promtool(&["check", "metrics"]).stdin(fs::File::open(file)?)).await?;
        let findings = String::from_utf8(checked.stderr)?;
        ensure!(findings.lines().eq(LINT_EXCEPTIONS), "{findings}");

        let samples = Samples::of(leader).await?;
        let exported: BTreeSet<_> = samples.0.keys().filter_map(|series| series.split('{').next()).collect();
        for file in ["alerts.yaml", "grafana.json"] {
            let text = read(file)?;
            let is_metric = |word: &&str| word.starts_with("headwater_") || word.starts_with("process_");
            let used: BTreeSet<_> = words(&text).filter(is_metric).collect();
            ensure!(!used.is_empty() && used.is_subset(&exported), "{file}: {:?}", &used - &exported);
        }
        Ok(())
    });
}

#[test]
fn histograms_count_requests_by_operation_and_handling() {
    run(async {
        let cluster = cluster!().nodes(2).slow_eviction().arg("--long-poll", "1s").start().await?;
        let owner = cluster.node(placed_stream(&cluster, cluster.node(1), "/a").await?);
        let (other, client) = (cluster.other_than(owner.id())?, cluster.client());
        let before = [Samples::of(owner).await?, Samples::of(other).await?];

        let append =
            |node: &Node| client.post(node.url("/a")).content_type("application/octet-stream").body("x");
        for _ in 0..3 {
            append(owner).send().await?.expect(204)?;
        }
        append(other).send().await?.expect(307)?;
        client.get(owner.url("/a?offset=-1")).send().await?.expect(200)?;
        client.get(owner.url("/a?offset=now&live=long-poll")).send().await?.expect(204)?;
        client.head(owner.url("/a")).send().await?.expect(200)?;
        // A closing append with a body is forwarded. An SSE read of a closed stream ends.
        append(other).header("stream-closed", "true").send().await?.expect(204)?;
        client.get(owner.url("/a?offset=-1&live=sse")).send().await?.expect(200)?;
        client.delete(owner.url("/a")).send().await?.expect(204)?;
        client.create(owner.url("/b")).await?;
        client.get(owner.url("/__ds/subscriptions/none")).send().await?.expect(404)?;
        client.request("PATCH", owner.url("/a")).send().await?.expect(405)?;

        let after = [Samples::of(owner).await?, Samples::of(other).await?];
        let added = |node: usize, suffix: &str, operation: &str, handling: &str| {
            let value = |samples: &Samples| samples.requests(suffix, operation, handling);
            anyhow::Ok(value(&after[node])? - value(&before[node])?)
        };
        for operation in ["create", "read", "long-poll", "sse", "head", "delete", "reserved", "other"] {
            ensure!(added(0, "count", operation, "local")? == 1.0, "{operation}");
        }
        for (handling, expected) in
            [("local", [4.0, 0.0]), ("redirected", [0.0, 1.0]), ("forwarded", [0.0, 1.0])]
        {
            let found = [added(0, "count", "append", handling)?, added(1, "count", "append", handling)?];
            ensure!(found == expected, "{handling}: {found:?}");
        }
        let waited = added(0, "sum", "long-poll", "local")?;
        ensure!((0.9..100.0).contains(&waited), "a long-poll of one second took {waited}");
        for series in [
            "wal_flush_duration_seconds_count",
            "raft_proposal_duration_seconds_count",
            "store_request_duration_seconds_count{method=\"put\"}",
            "store_requests_total{method=\"put\"}",
            "policy_call_duration_seconds_count{decision=\"placement\"}",
            "policy_call_duration_seconds_count{decision=\"route\"}",
        ] {
            ensure!(after[0].get(&format!("headwater_{series}"))? > 0.0, "{series}");
        }
        Ok(())
    });
}

#[test]
fn streams_add_no_series() {
    run(async {
        let cluster = cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        // The built-in policy, which has series of its own, is installed after the start.
        let before = eventually("the built-in policy", || async {
            ensure!(node.admin().metric("headwater_policy_activated_index").await? > 0.0);
            Samples::of(node).await
        })
        .await?;
        for number in 0..20 {
            placed_stream(&cluster, node, &format!("/tenant-{number}/events")).await?;
        }
        let after = Samples::of(node).await?;
        ensure!(after.get("headwater_open_streams")? == 20.0);
        let added: Vec<_> = after.0.keys().filter(|series| !before.0.contains_key(*series)).collect();
        ensure!(added.is_empty(), "{added:?}");
        Ok(())
    });
}

/// Waits until some node reports this about a peer.
async fn expect_peer(cluster: &Cluster, peer: u64, is_reachable: bool) -> Result<()> {
    let line = format!("headwater_peer_reachable{{peer=\"{peer}\"}} {}\n", u8::from(is_reachable));
    eventually(&line, || async {
        let mut all = String::new();
        for node in cluster.running() {
            all += &node.admin().metrics().await?;
        }
        ensure!(all.contains(&line));
        Ok(())
    })
    .await
}

#[test]
fn dead_peers_are_reported_with_and_without_a_quorum() {
    run(async {
        let cluster = cluster!().slow_eviction().start().await?;
        let follower = cluster.other_than(cluster.leader().await?)?;
        follower.kill().await?;
        expect_peer(&cluster, follower.id(), false).await?;
        follower.start().await?;
        expect_peer(&cluster, follower.id(), true).await?;

        let others: Vec<_> = cluster.nodes().iter().filter(|node| node.id() != follower.id()).collect();
        for node in &others {
            node.kill().await?;
        }
        for node in others {
            expect_peer(&cluster, node.id(), false).await?;
        }
        Ok(())
    });
}
