//! Common policy mistakes, and the guards of `policy activate`.

use crate::harness::operator::{client_address, expect_on, placed_stream, start};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::{eventually, prebuilt};

const GPU: &str = "[[place]]\nprefix = '/gpu/'\nrequire.kind = 'gpu'\n";

pub(super) async fn push_probe(cluster: &Cluster) -> Result<()> {
    cluster.write_operator_file("probe.wasm", prebuilt("probe")?)?;
    cluster.command(1, &["policy", "push", "probe.wasm", "--name", "probe"]).await.map(drop)
}

/// Runs a command and checks its exit code and output.
async fn expect(cluster: &Cluster, line: &str, code: u8, texts: &[&str]) -> Result<()> {
    expect_on(cluster, 1, line, code, texts).await.map(drop)
}

async fn activate(cluster: &Cluster, args: &str, config: &str, code: u8, texts: &[&str]) -> Result<()> {
    cluster.write_operator_file("config", config)?;
    expect(cluster, &format!("policy activate --config config {args}"), code, texts).await
}

#[test]
fn mistakes_are_caught_or_rolled_back() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        cluster.command(1, &["label", "2", "kind=gpu"]).await?;
        cluster.command(1, &["policy", "push", "builtin:rules", "--name", "rules"]).await?;
        push_probe(cluster).await?;
        for stream in ["/gpu/a", "/gpu/large/a", "/tenants/acme/rooms/1"] {
            placed_stream(cluster, 1, stream).await?;
        }
        rehearsals_change_nothing(cluster).await?;
        a_forced_mistake_is_rolled_back(cluster).await?;
        a_script_stops_and_doctor_objects_to_force(cluster).await
    });
}

async fn rehearsals_change_nothing(cluster: &Cluster) -> Result<()> {
    let log = async || cluster.command(1, &["policy", "log", "--json"]).await;
    let (before, typo) = (log().await?, GPU.replace("'gpu'", "'gpuu'"));
    let cause = "no available node has the label kind=gpuu; the nodes have kind=gpu";
    activate(
        cluster,
        "rules --check",
        &typo,
        1,
        &["refuse 2 of 3 streams", "/gpu/a: rule", cause, "and least-ratio 0."],
    )
    .await?;
    activate(cluster, "rules --dry-run --json", &typo, 1, &["\"passed\": false"]).await?;
    activate(
        cluster,
        "probe --check --on-failure fallback --rollback-after 1",
        "refuse /",
        1,
        &["refuses every stream"],
    )
    .await?;
    activate(cluster, "probe --check", "panic /gpu/large", 1, &["fail on 1 of 3 streams", ".rs:"]).await?;
    let rejected = format!("append /gpu/a from {}", client_address(cluster).await?);
    activate(cluster, "probe --check", "echo /gpu/a", 1, &[&rejected, "403"]).await?;
    let remedies = ["rejects appends to `/gpu/`", "reads the header x-new", "policy shadow", "--force"];
    activate(cluster, "probe --check", "require-header x-new", 1, &remedies).await?;
    activate(cluster, "probe --check --dry-run", "header x-new", 0, &["incomplete: ", "x-new"]).await?;
    let misspelled = format!("{GPU}exclude.knid = 'gpu'\n[[route]]\naddress = 'internl'");
    let warnings = ["excludes the label knid", "the address \"internl\", which no node has"];
    activate(cluster, "rules --check --dry-run", &misspelled, 0, &warnings).await?;
    ensure!(log().await? == before);
    activate(cluster, "rules --check", GPU, 0, &["rehearsal passed", ") is active on every node"]).await
}

async fn refused(cluster: &Cluster, url: &str) -> Result<()> {
    cluster.client().create(url).await?;
    cluster.client().post(url).content_type("text/plain").body("x").follow().await?.expect(503).map(drop)
}

async fn a_forced_mistake_is_rolled_back(cluster: &Cluster) -> Result<()> {
    let args = "probe --check --force --probation 5m --on-failure refuse";
    activate(cluster, args, "refuse /", 0, &["rehearsal failed", "on probation until"]).await?;
    refused(cluster, &url(1, "/gpu/b")).await?;
    let texts = ["rolled back to rules", "on probation, it refused /gpu/b"];
    eventually("the rollback", || expect(cluster, "doctor", 0, &texts)).await?;
    cluster.client().append(url(1, "/gpu/b"), "x").await?;
    ensure!(cluster.agreed_owner("/gpu/b").await? == 2);

    // An operator who reacts to the same mistake must not undo the good configuration too.
    activate(cluster, "rules --force --probation 5m", &GPU.replace("'gpu'", "'gpuu'"), 0, &[]).await?;
    refused(cluster, &url(1, "/gpu/c")).await?;
    eventually("the rollback", || expect(cluster, "doctor", 0, &["it refused /gpu/c"])).await?;
    expect(cluster, "policy rollback rules", 1, &["already back"]).await
}

async fn a_script_stops_and_doctor_objects_to_force(cluster: &Cluster) -> Result<()> {
    activate(cluster, "probe", "refuse /", 1, &["rehearsal failed", "nothing was changed"]).await?;
    activate(cluster, "probe --force", "refuse /", 0, &["rehearsal failed"]).await?;
    refused(cluster, &url(1, "/c")).await?;
    let texts = ["error     streams_refused", "refused by probe", "headwater policy rollback"];
    eventually("the error", || expect(cluster, "doctor", 1, &texts)).await
}

#[test]
fn an_empty_cluster_of_one_node_rehearses_a_drain() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        push_probe(cluster).await?;
        let failure = ["/bug/example (in a drain)", "the owner is no candidate"];
        activate(cluster, "probe --check", "only Drain\nsticky /bug/", 1, &failure).await?;
        expect(cluster, "policy log --failures", 0, &["dry run: place /bug/example"]).await?;
        activate(cluster, "probe --check", "only Drain\nrefuse /bug/", 0, &["1 made-up stream"]).await
    });
}
