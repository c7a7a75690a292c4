//! `--initial-policy`: when a node is ready, and what it says about flags that have no effect.

use super::offline::HIDDEN_ROUTE;
use anyhow::{Context, Result, ensure};
use headwater_harness::{Cluster, Node, eventually, run};
use std::fs;
use std::path::Path;

const FIRST: &str = "[[place]]\nprefix = '/eu/'\nprefer = { zone = 'a' }";
const EDITED: &str = "[[place]]\nprefix = '/eu/'\nprefer = { zone = 'b' }";

fn set_rules(node: &Node, file: &Path) {
    node.configure(|settings| {
        settings.env.insert("HEADWATER_INITIAL_POLICY".to_owned(), "builtin:rules".to_owned());
        settings.env.insert("HEADWATER_INITIAL_POLICY_CONFIG".to_owned(), file.display().to_string());
    });
}

/// Holds the node's compiler until the node says that it waits for it. The first create after that must succeed.
async fn start_with_slow_compiler(cluster: &Cluster, node: &Node, stream: &str) -> Result<()> {
    node.configure(|settings| {
        settings.env.insert("HEADWATER_FAULTS".to_owned(), "policy.compile=pause".to_owned());
    });
    node.spawn()?;
    eventually("the node to wait for the compiler", || async {
        let reason = node.admin().get("/ready").await?.expect(503)?.text();
        ensure!(reason.contains("compiling the active policy"), "{reason}");
        Ok(())
    })
    .await?;
    let probe = || cluster.client().get(node.url("/__ds/ready")).send();
    probe().await?.expect(503)?;
    node.admin().arm("policy.compile", "off").await?;
    eventually("the node to be ready", || async { probe().await?.expect(200) }).await?;
    cluster.client().put(node.url(stream)).send().await?.expect(201)?;
    Ok(())
}

#[test]
fn a_node_is_ready_once_it_has_compiled_the_policy() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().prepare().await?;
        let rules = cluster.dir().join("rules.toml");
        fs::write(&rules, FIRST)?;
        let founder = cluster.node(1);
        set_rules(founder, &rules);
        start_with_slow_compiler(&cluster, founder, "/eu/first").await?;
        founder.kill().await?;
        start_with_slow_compiler(&cluster, founder, "/eu/restarted").await?;
        start_with_slow_compiler(&cluster, cluster.node(2), "/eu/joined").await
    });
}

/// What the node has said about its flags before it served.
async fn warning(node: &Node) -> Result<Option<String>> {
    let log = eventually("the log of the start", || async {
        let log = node.log_since_start();
        ensure!(log.contains("serving session="), "{log}");
        Ok(log)
    })
    .await?;
    Ok(log.lines().find(|line| line.contains("ignoring --initial-policy")).map(str::to_owned))
}

/// Runs the command of the node's warning in a shell.
async fn follow_warning(node: &Node) -> Result<()> {
    let warning = warning(node).await?.context("the node does not warn")?;
    let command = warning.split('`').nth(1).context("the warning has no command")?;
    let arguments = command.strip_prefix("headwater ").context("another program")?;
    let output = tokio::process::Command::new("sh")
        .args(["-c", &format!("\"$0\" {arguments}"), env!("CARGO_BIN_EXE_headwater")])
        .env("HEADWATER_ADMIN_URL", node.admin().base())
        .output()
        .await?;
    ensure!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[test]
fn a_warning_gives_the_command_that_applies_ignored_flags() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().prepare().await?;
        let rules = cluster.dir().join("the operator's rules.toml");
        fs::write(&rules, FIRST)?;
        let founder = cluster.node(1);
        set_rules(founder, &rules);
        founder.start().await?;
        ensure!(warning(founder).await?.is_none(), "{}", founder.log());

        fs::write(&rules, EDITED)?;
        founder.restart_hard().await?;
        founder.wait_ready().await?;
        ensure!(founder.command(&["policy", "config"]).await?.contains(FIRST));
        follow_warning(founder).await?;
        ensure!(founder.command(&["policy", "config"]).await?.contains(EDITED));
        founder.restart_hard().await?;
        founder.wait_ready().await?;
        ensure!(warning(founder).await?.is_none(), "{}", founder.log());

        let joiner = cluster.node(2);
        set_rules(joiner, &rules);
        joiner.configure(|settings| settings.args.push("--initial-policy-on-failure=fallback".to_owned()));
        joiner.start().await?;
        let text = warning(joiner).await?.context("the second node does not warn")?;
        ensure!(text.contains("another failure mode") && text.contains("--on-failure fallback"), "{text}");
        Ok(())
    });
}

#[test]
fn the_initial_policy_may_be_a_file_of_rules() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().prepare().await?;
        let rules = cluster.dir().join("rules.toml");
        fs::write(&rules, [HIDDEN_ROUTE, FIRST].concat())?;
        let node = cluster.node(1);
        node.configure(|settings| settings.args.push(format!("--initial-policy={}", rules.display())));
        node.start().await?;
        ensure!(node.command(&["policy", "config"]).await?.contains(FIRST));
        ensure!(node.admin().policies().await?["settings"]["on_failure"] == "refuse");
        ensure!(warning(node).await?.is_none() && node.log().contains("never applies"), "{}", node.log());

        fs::write(&rules, EDITED)?;
        node.restart_hard().await?;
        node.wait_ready().await?;
        follow_warning(node).await?;
        ensure!(node.command(&["policy", "config"]).await?.contains(EDITED));
        Ok(())
    });
}
