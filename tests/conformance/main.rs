//! Runs the official Durable Streams conformance suite against nodes that serve, redirect and forward, and
//! checks the nodes' responses against the OpenAPI documents.
//!
//! `suite.rs` runs the suite and checks its report. `exceptions.toml` lists its tests that contradict the
//! specification. `tests/run install` installs it.

#![allow(clippy::disallowed_methods, reason = "the tests use real files and processes")]

mod described;
mod generated;
mod mixed;
mod suite;

use anyhow::{Result, ensure};
use headwater_harness::postgres::Postgres;
use headwater_harness::tools::release_binary;
use headwater_harness::{Builder, Cluster, run};

/// A node without slots, so that every stream is on another node.
const ENTRY: u64 = 3;

/// Runs the suite through a node, and checks how many requests that node redirected and forwarded.
async fn through(node: u64, cluster: Builder, is_right: fn(f64, f64) -> bool) -> Result<()> {
    run_suite(node, &start(cluster).await?, is_right).await
}

async fn start(cluster: Builder) -> Result<Cluster> {
    // The suite's webhook receivers are on loopback.
    let cluster = cluster.arg("--long-poll", "2s").env("HEADWATER_ALLOW_LOOPBACK_WEBHOOKS", "1");
    let cluster = cluster.each(|node| node.binary = node.binary.take().or_else(release_binary));
    cluster.slow_eviction().start().await
}

async fn run_suite(node: u64, cluster: &Cluster, is_right: fn(f64, f64) -> bool) -> Result<()> {
    let admin = cluster.node(node).admin();
    // Release f6034de6 does not know this header of the owner, so it passes it on to the client.
    let is_f6034de6 = admin.node(node).await?["version"] == "0.1.1";
    let undescribed = is_f6034de6.then_some("headwater-setback");
    suite::passes(&cluster.node(node).base(), cluster.dir(), &[], undescribed).await?;
    let redirects = admin.metric("headwater_http_redirects_total").await?;
    let forwards = admin.metric("headwater_http_forwards_total").await?;
    ensure!(is_right(redirects, forwards), "{redirects} redirects and {forwards} forwards");
    Ok(())
}

#[test]
#[ignore = "long"]
fn the_official_suite_on_one_node() {
    run(through(1, headwater_harness::cluster!().nodes(1), |redirects, forwards| {
        redirects + forwards == 0.0
    }));
}

#[test]
fn the_official_suite_through_a_node_that_redirects() {
    let cluster = headwater_harness::cluster!().slots(&[1, 1, 0]);
    run(through(ENTRY, cluster, |redirects, _| redirects > 300.0));
}

#[test]
#[ignore = "long"]
fn the_official_suite_through_a_node_that_forwards() {
    let cluster = headwater_harness::cluster!().slots(&[1, 1, 0]).arg("--routing", "forward");
    run(through(ENTRY, cluster, |redirects, forwards| redirects == 0.0 && forwards > 300.0));
}

#[test]
#[ignore = "long"]
fn the_official_suite_with_streams_opened_on_create() {
    run(async {
        let cluster = start(headwater_harness::cluster!().slots(&[1, 1, 0])).await?;
        cluster.node(ENTRY).command(&["defaults", "set", "/", "--open-on-create"]).await?;
        run_suite(ENTRY, &cluster, |redirects, _| redirects > 300.0).await
    });
}

#[test]
#[ignore = "long"]
fn the_official_suite_with_a_default_close_after() {
    run(async {
        let cluster = start(headwater_harness::cluster!().slots(&[1, 1, 0])).await?;
        let entry = cluster.node(ENTRY);
        entry.command(&["defaults", "set", "/", "--close-after", "1h"]).await?;
        run_suite(ENTRY, &cluster, |redirects, _| redirects > 300.0).await?;
        cluster.client().create(entry.url("/v1/stream/timed")).await?;
        let head = cluster.client().head(entry.url("/v1/stream/timed")).follow().await?;
        ensure!(head.header("headwater-close-after") == Some("3600"), "{}", head.describe());
        Ok(())
    });
}

#[test]
#[ignore = "long"]
fn the_official_suite_on_postgres() {
    run(async {
        let server = Postgres::start().await?;
        let cluster = headwater_harness::cluster!().slots(&[1, 1, 0]).each(server.as_store("main"));
        through(ENTRY, cluster, |redirects, _| redirects > 300.0).await
    });
}

#[test]
#[ignore = "long"]
fn the_official_suite_with_the_wal_in_postgres() {
    run(async {
        let server = Postgres::start().await?;
        let cluster = headwater_harness::cluster!().slots(&[1, 1, 0]).each(server.as_wal_store("wal"));
        through(ENTRY, cluster, |redirects, _| redirects > 300.0).await?;
        ensure!(server.sql("SELECT count(*) > 0 FROM wal WHERE key LIKE 'wal/%'").await? == "t", "no WAL");
        Ok(())
    });
}

#[test]
#[ignore = "long"]
fn the_official_suite_with_tls_and_tokens() {
    run(async {
        let cluster = headwater_harness::cluster!().slots(&[1, 1, 0]).tls().arg("--auth", "required");
        // A busy machine must not make a node's view stale.
        let cluster = cluster.arg("--auth-max-staleness", "1m").arg("--long-poll", "2s");
        let cluster = cluster.env("HEADWATER_ALLOW_LOOPBACK_WEBHOOKS", "1").slow_eviction().start().await?;
        let (entry, ca_file) = (cluster.node(ENTRY), cluster.ca_file().display().to_string());
        let create =
            ["token", "create", "--prefix", "/v1/", "--allow", "create,append,read,delete,subscribe"];
        let token = entry.command(&create).await?;
        let variables = [("HEADWATER_TOKEN", token.trim()), ("NODE_EXTRA_CA_CERTS", &ca_file)];
        suite::passes(&entry.base(), cluster.dir(), &variables, None).await?;
        let forwards = entry.admin().metric("headwater_http_forwards_total").await?;
        ensure!(entry.base().starts_with("https:") && forwards > 300.0, "{forwards} forwarded requests");
        cluster.client().get(entry.url("/v1/stream/any")).send().await?.expect(401)?;
        Ok(())
    });
}
