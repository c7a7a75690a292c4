//! A `require` rule through a rolling upgrade of real nodes.

use anyhow::{Result, ensure};
use headwater_harness::{Cluster, run};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

const RULES: &str = "[[place]]\nprefix = \"/gpu/\"\nrequire = { kind = \"gpu\" }\n";

async fn start(gpu_nodes: &[&str]) -> Result<Cluster> {
    let log = "info,openraft=off,headwater_node_raft::propose=debug";
    let cluster = headwater_harness::cluster!().slow_eviction().env("HEADWATER_LOG", log).start().await?;
    let (node, config) = (cluster.node(1), cluster.dir().join("rules.toml"));
    std::fs::write(&config, RULES)?;
    for id in gpu_nodes {
        node.command(&["label", id, "kind=gpu"]).await?;
    }
    node.command(&["policy", "push", "builtin:rules", "--name", "rules"]).await?;
    node.command(&["policy", "activate", "rules", "--config", &config.to_string_lossy()]).await?;
    Ok(cluster)
}

/// `HEADWATER_TEST_NEXT_BINARY`, or this build with another fingerprint, which covers the executable's build id
/// or else all of it.
fn next_build(cluster: &Cluster) -> Result<PathBuf> {
    if let Some(binary) = std::env::var_os("HEADWATER_TEST_NEXT_BINARY") {
        return Ok(binary.into());
    }
    let path = cluster.dir().join("headwater-next");
    std::fs::copy(env!("CARGO_BIN_EXE_headwater"), &path)?;
    let (file, mut page) = (File::options().read(true).write(true).open(&path)?, [0; 4096]);
    file.read_exact_at(&mut page, 0)?;
    if let Some(note) = page.windows(8).position(|it| it == b"\x03\0\0\0GNU\0") {
        file.write_all_at(&[!page[note + 8]], note as u64 + 8)?;
    }
    file.write_all_at(b"\n", file.metadata()?.len())?;
    Ok(path)
}

#[test]
fn a_rule_holds_through_a_rolling_upgrade() {
    run(async {
        let cluster = start(&["2", "3"]).await?;
        let (binary, mut streams) = (next_build(&cluster)?, Vec::new());
        let mut check = async || {
            for node in cluster.running() {
                let stream = format!("/gpu/{}", streams.len());
                cluster.client().create(node.url(&stream)).await?;
                streams.push(stream);
                for stream in &streams {
                    cluster.client().append(node.url(stream), "x").await?;
                    ensure!(cluster.agreed_owner(stream).await? != 1, "{stream} is on a forbidden node");
                }
            }
            Ok(())
        };
        check().await?;
        for node in cluster.nodes() {
            node.terminate().await?;
            check().await?;
            node.configure(|settings| settings.binary = Some(binary.clone()));
            node.start().await?;
            check().await?;
            let mixed = node.id() < 3;
            let decided_here = node.log_since_start().contains("running the policy on the proposer");
            ensure!(decided_here == mixed, "node {}: {}", node.id(), node.last_lines(20));
        }
        cluster.same_state().await.map(drop)
    });
}
