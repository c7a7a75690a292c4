//! Common policy mistakes, and the guards of `policy activate`.

use anyhow::{Context, Result, ensure};
use headwater_harness::{Cluster, eventually, placed_stream, run};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};

const PROBE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/guest/prebuilt/probe.wasm");
const GPU: &str = "[[place]]\nprefix = '/gpu/'\nrequire.kind = 'gpu'\n";

/// Runs a command and checks its exit code and output.
async fn expect(cluster: &Cluster, args: &[&str], code: i32, texts: &[&str]) -> Result<()> {
    let output = cluster.node(1).try_command(args).await?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.code() == Some(code) && texts.iter().all(|it| text.contains(it)),
        "{args:?}: {text}"
    );
    Ok(())
}

async fn activate(cluster: &Cluster, args: &str, config: &str, code: i32, texts: &[&str]) -> Result<()> {
    let file = cluster.dir().join("config").display().to_string();
    std::fs::write(&file, config)?;
    let args = Vec::from_iter(["policy", "activate", "--config", &file].into_iter().chain(args.split(' ')));
    expect(cluster, &args, code, texts).await
}

#[test]
fn mistakes_are_caught_or_rolled_back() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().start().await?;
        let node = cluster.node(1);
        node.command(&["label", "2", "kind=gpu"]).await?;
        node.command(&["policy", "push", "builtin:rules", "--name", "rules"]).await?;
        node.command(&["policy", "push", PROBE, "--name", "probe"]).await?;
        for stream in ["/gpu/a", "/gpu/large/a", "/tenants/acme/rooms/1"] {
            placed_stream(&cluster, node, stream).await?;
        }
        rehearsals_change_nothing(&cluster).await?;
        a_forced_mistake_is_rolled_back(&cluster).await?;
        a_script_goes_on_and_doctor_objects(&cluster).await?;
        activation_waits_for_compilation(&cluster).await
    });
}

async fn rehearsals_change_nothing(cluster: &Cluster) -> Result<()> {
    let log = async || cluster.node(1).command(&["policy", "log", "--json"]).await;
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
    activate(cluster, "rules --dry-run --json", &typo, 0, &["\"passed\": false"]).await?;
    activate(cluster, "probe --check --rollback-after 1", "refuse /", 1, &["refuses every stream"]).await?;
    activate(cluster, "probe --check", "panic /gpu/large", 1, &["fail on 1 of 3 streams", ".rs:"]).await?;
    activate(cluster, "probe --check", "echo /gpu/a", 1, &["append /gpu/a from 127.", "403"]).await?;
    let remedies = ["rejects appends to `/gpu/`", "reads the header x-new", "policy shadow", "--force"];
    activate(cluster, "probe --check", "require-header x-new", 1, &remedies).await?;
    activate(cluster, "probe --check --dry-run", "header x-new", 0, &["incomplete: ", "x-new"]).await?;
    let placeholder = "[[place]]\nprefix = '/tenants/{tenant}/rooms/'\ntogether = true";
    activate(cluster, "rules --check --dry-run", placeholder, 0, &["not a placeholder"]).await?;
    let longer = format!("{GPU}[[place]]\nprefix = '/gpu/large/'\nnodes-per-tenant = 1");
    activate(cluster, "rules --check --dry-run", &longer, 0, &["drops kind=gpu"]).await?;
    let misspelled = format!("{GPU}exclude.knid = 'gpu'\n[[route]]\naddress = 'internl'");
    let warnings = ["excludes the label knid", "the address \"internl\", which no node has"];
    activate(cluster, "rules --check --dry-run", &misspelled, 0, &warnings).await?;
    ensure!(log().await? == before);
    activate(cluster, "rules --check", GPU, 0, &["rehearsal passed", ") is active on every node"]).await
}

#[test]
fn a_check_finishes_its_sample_on_a_slow_node() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
        let node = cluster.node(1);
        node.command(&["policy", "push", PROBE, "--name", "probe"]).await?;
        for name in ["a", "b", "c"] {
            cluster.client().create(node.url(&format!("/{name}"))).await?;
        }
        // Each step has time for two streams at most.
        node.admin().arm("rehearsal.item", "sleep:1001").await?;
        let finished = ["rehearsing: ", "rehearsal passed", "a sample of 3 streams"];
        activate(&cluster, "probe --check --dry-run", "", 0, &finished).await?;
        let response = node.admin().post("/admin/policies/probe/rehearse", &json!({})).await?;
        let verdict = response.expect(200)?.json()?;
        ensure!(verdict["passed"] == true && verdict["streams"] == 3, "{verdict}");
        activate(&cluster, "probe", "", 0, &["rehearsal cut short", "activating anyway"]).await
    });
}

#[test]
fn an_empty_cluster_of_one_node_rehearses_a_drain() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
        cluster.node(1).command(&["policy", "push", PROBE, "--name", "probe"]).await?;
        let failure = ["/bug/example (in a drain)", "the owner is no candidate"];
        activate(&cluster, "probe --check", "only Drain\nsticky /bug/", 1, &failure).await?;
        expect(&cluster, &["policy", "log", "--failures"], 0, &["dry run: place /bug/example"]).await?;
        activate(&cluster, "probe --check", "only Drain\nrefuse /bug/", 0, &["1 made-up stream"]).await
    });
}

async fn refused(cluster: &Cluster, url: &str) -> Result<()> {
    cluster.client().create(url).await?;
    cluster.client().post(url).content_type("text/plain").body("x").follow().await?.expect(503).map(drop)
}

async fn a_forced_mistake_is_rolled_back(cluster: &Cluster) -> Result<()> {
    let args = "probe --check --force --probation 5m --on-failure refuse";
    activate(cluster, args, "refuse /", 0, &["rehearsal failed", "on probation until"]).await?;
    let url = cluster.url(1, "/gpu/b");
    refused(cluster, &url).await?;
    let texts = ["rolled back to rules", "on probation, it refused /gpu/b"];
    eventually("the rollback", || expect(cluster, &["doctor"], 0, &texts)).await?;
    cluster.client().append(&url, "x").await?;
    ensure!(cluster.agreed_owner("/gpu/b").await? == 2);

    // An operator who reacts to the same mistake must not undo the good configuration too.
    activate(cluster, "rules --force --probation 5m", &GPU.replace("'gpu'", "'gpuu'"), 0, &[]).await?;
    refused(cluster, &cluster.url(1, "/gpu/c")).await?;
    eventually("the rollback", || expect(cluster, &["doctor"], 0, &["it refused /gpu/c"])).await?;
    expect(cluster, &["policy", "rollback", "rules"], 1, &["already back"]).await
}

async fn a_script_goes_on_and_doctor_objects(cluster: &Cluster) -> Result<()> {
    activate(cluster, "probe", "refuse /", 0, &["rehearsal failed", "activating anyway"]).await?;
    refused(cluster, &cluster.url(1, "/c")).await?;
    let texts = ["error     streams_refused", "refused by probe", "headwater policy rollback"];
    eventually("the error", || expect(cluster, &["doctor"], 1, &texts)).await
}

async fn activation_waits_for_compilation(cluster: &Cluster) -> Result<()> {
    let (node, busy) = (cluster.node(1), cluster.node(2).admin());
    busy.arm("policy.compile", "pause").await?;
    node.command(&["policy", "push", "builtin:highest-id", "--name", "highest"]).await?;
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_headwater"));
    command.args(["policy", "activate", "highest", "--admin", node.admin().base()]).kill_on_drop(true);
    let mut child = command.stderr(std::process::Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stderr.take().context("no stderr")?).lines();
    while !lines.next_line().await?.context("no progress")?.starts_with("waiting for node 2 to compile") {}
    busy.arm("policy.compile", "off").await?;
    ensure!(child.wait().await?.success());
    Ok(())
}
