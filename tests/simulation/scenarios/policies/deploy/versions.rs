//! `policy log` and `policy pull` with several versions of a rules file.

use crate::harness::Cluster;
use crate::harness::operator::{expect_on, start};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::prebuilt;
use headwater_node_metadata::{Command, Digest, sha256};
use serde_json::Value;

fn rules(version: u32) -> String {
    format!("# Version {version}")
}

/// The end of a row of `policy log`.
fn row(version: u32, what: &str) -> String {
    format!("{:.12} {what}", sha256(rules(version).as_bytes()).to_string())
}

async fn policy(cluster: &Cluster, args: &str) -> Result<String> {
    Ok(expect_on(cluster, 1, &format!("policy {args}"), 0, &[]).await?.stderr)
}

async fn deploy(cluster: &Cluster, version: u32, flags: &str) -> Result<String> {
    cluster.write_operator_file("rules.toml", rules(version))?;
    policy(cluster, &format!("deploy rules.toml {flags}")).await
}

/// The columns CONFIG and WHAT of the rows for `rules`, after its push.
async fn log(cluster: &Cluster, node: u64) -> Result<Vec<String>> {
    let table = cluster.command(node, &["policy", "log"]).await?;
    let rows = table.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    Ok(rows.filter(|cells| cells[4] == "rules").skip(1).map(|cells| cells[5..].join(" ")).collect())
}

#[test]
fn the_log_tells_configurations_apart() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        for version in [1, 2, 3, 1] {
            deploy(cluster, version, "--on-failure fallback").await?;
        }
        policy(cluster, "rollback").await?;
        policy(cluster, "rollback").await?;
        cluster.write_operator_file("shadow.toml", rules(4))?;
        policy(cluster, "shadow rules --config shadow.toml").await?;
        deploy(cluster, 2, "--on-failure refuse").await?;
        cluster.assert_converged().await;

        let expected = [
            row(1, "activated"),
            row(2, "activated"),
            row(3, "activated"),
            row(1, "activated"),
            row(1, "rolled back"),
            row(3, "rolled back"),
            row(4, "shadow started"),
            row(2, "activated with --on-failure refuse"),
        ];
        assert_eq!(log(cluster, 1).await?, expected);
        cluster.kill(2);
        cluster.restart(2).await?;
        assert_eq!(log(cluster, 2).await?, expected);

        cluster.start_ready(3).await;
        assert_eq!(log(cluster, 3).await?, expected);
        cluster.rebuild().await?;
        assert_eq!(log(cluster, 1).await?, expected);
        Ok(())
    });
}

#[test]
fn the_log_says_that_it_lacks_configurations_from_before_version_21() {
    scenario(async |cluster| {
        cluster.hold_at_version(15, 1).await;
        let component = headwater_node_policy::shipped::get("rules").context("no such policy")?;
        let digest = cluster.activate(1, "rules", component).await;
        cluster
            .parts(1)
            .metadata
            .propose(Command::ActivatePolicy { policy: Digest::BUILTIN, after: None })
            .await?;
        cluster.parts(1).metadata.propose(Command::ActivatePolicy { policy: digest, after: None }).await?;
        cluster.let_go().await;

        deploy(cluster, 3, "--on-failure fallback").await?;
        policy(cluster, "rollback").await?;
        let partial = log(cluster, 1).await?;
        assert_eq!(partial[0], "unknown activated");
        assert_eq!(partial[2..], [row(3, "activated"), row(3, "rolled back")]);
        expect_on(cluster, 1, "policy log", 0, &["no record of some configurations"]).await?;
        Ok(())
    });
}

#[test]
fn rollbacks_keep_the_configurations_that_they_replace() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        for version in [1, 2, 3, 4] {
            deploy(cluster, version, "--on-failure refuse").await?;
        }
        policy(cluster, "rollback").await?;
        policy(cluster, "rollback").await?;
        deploy(cluster, 5, "--on-failure refuse").await?;
        cluster.rebuild().await?;

        for version in 1..=5 {
            let digest = row(version, "");
            let config = cluster.command(1, &["policy", "config", digest.trim()]).await?;
            assert_eq!(config.trim_end(), rules(version));
        }
        expect_on(cluster, 1, "policy config abcdef", 1, &["keeps no configuration `abcdef`"]).await?;
        cluster.api(1).get("/admin/policies/rules/component?config=abcdef").await?.expect(404)?;
        Ok(())
    });
}

/// Pulls a policy. Returns the arguments of the printed `headwater policy deploy`, and all notes.
async fn pull(cluster: &Cluster, name: &str) -> Result<(String, String)> {
    let notes = policy(cluster, &format!("pull {name}")).await?;
    let (_, command) = notes.split_once("deploy it with `headwater policy ").context("no command")?;
    Ok((command.trim_end_matches(['`', '\n']).to_owned(), notes))
}

#[test]
fn pull_prints_the_command_that_deploys_what_it_saved() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        deploy(cluster, 1, "--name edge --on-failure refuse").await?;
        let (configured, notes) = pull(cluster, "edge").await?;
        assert_eq!(configured, "deploy edge.wasm --name edge --config edge.config --on-failure refuse");
        ensure!(!notes.contains("saved no configuration"), "{notes}");

        policy(cluster, "rollback").await?;
        assert_eq!(pull(cluster, "edge").await?.0, configured);

        policy(cluster, &configured).await?;
        let settings = &cluster.api(1).policies().await?["settings"];
        ensure!(settings["config"] == rules(1) && settings["on_failure"] == "refuse", "{settings}");

        // Another component with this name must not inherit the active configuration.
        policy(cluster, "push builtin:highest-id --name other").await?;
        policy(cluster, "push builtin:rendezvous --name edge").await?;
        let (_, notes) = pull(cluster, "other").await?;
        ensure!(notes.contains("saved no configuration") && !notes.contains("/dev/null"), "{notes}");
        cluster.write_operator_file("edge.wasm", prebuilt("rendezvous")?)?;
        assert_eq!(pull(cluster, "edge").await?.0, "deploy edge.wasm --name edge --config /dev/null");
        Ok(())
    });
}

#[test]
fn dry_runs_displace_no_stored_version_and_no_activation() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        // An empty custom section gives a component another digest.
        let component = prebuilt("highest-id")?;
        let write_version = |number: u8| {
            let section = [0, 3, 2, b'a' + number / 16, b'a' + number % 16];
            cluster.write_operator_file("mine.wasm", [&component[..], &section].concat())
        };

        // With the default policy, these fill the cluster's room.
        for number in 0..31 {
            write_version(number)?;
            policy(cluster, "push mine.wasm --name mine").await?;
        }
        policy(cluster, "activate mine").await?;
        let digests = async || -> Result<Vec<Value>> {
            let list = cluster.api(1).policies().await?;
            Ok(list["policies"]
                .as_array()
                .context("no policies")?
                .iter()
                .map(|it| it["digest"].clone())
                .collect())
        };
        let before = digests().await?;

        write_version(100)?;
        for _ in 0..130 {
            policy(cluster, "deploy mine.wasm --name mine --dry-run").await?;
        }
        assert_eq!(digests().await?, before);
        let log = cluster.command(1, &["policy", "log"]).await?;
        ensure!(log.lines().any(|line| line.contains("mine") && line.contains("activated")), "{log}");
        Ok(())
    });
}
