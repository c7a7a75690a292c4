//! `headwater policy deploy` with files.

mod toolchains;
mod versions;

use super::node_changes::REQUIRE;
use crate::harness::operator::Output;
use crate::harness::operator::{expect_on, placed_stream, start};
use crate::harness::{Cluster, until};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::prebuilt;
use serde_json::{Value, json};

const GPU: &str = "place = [{ prefix = '/gpu/', require = { kind = 'gpu' } }]";
const NEEDS_GPU: &str = "
policy = 'rules'
config = '# These rules are replaced by the deployed ones.'
nodes = [{ id = 1 }]
place = [{ name = 'needs a GPU', stream = '/gpu/a', expect = 'refused' }]
";
const HIDDEN_ROUTE: &str =
    "[[route]]\nprefix = '/t/'\naction = 'forward'\n[[route]]\nprefix = '/t/private/'\naction = 'redirect'\n";

/// Runs a command, and checks its exit code and that stderr contains `expected`.
async fn headwater(cluster: &Cluster, line: &str, code: u8, expected: &str) -> Result<Output> {
    let output = expect_on(cluster, 1, line, code, &[]).await?;
    ensure!(output.stderr.contains(expected), "{line}: {output:?}");
    Ok(output)
}

async fn deploy(cluster: &Cluster, args: &str, code: u8, expected: &str) -> Result<Output> {
    headwater(cluster, &format!("policy deploy {args}"), code, expected).await
}

async fn deploy_json(cluster: &Cluster, args: &str, code: u8) -> Result<Value> {
    Ok(serde_json::from_str(&deploy(cluster, &format!("{args} --json"), code, "").await?.stdout)?)
}

/// Like [`deploy`], and checks that the policies stay as they are.
async fn deploy_nothing(cluster: &Cluster, args: &str, code: u8, expected: &str) -> Result<Output> {
    let before = policies(cluster).await?;
    let printed = deploy(cluster, args, code, expected).await?;
    assert_eq!(policies(cluster).await?, before, "{args}");
    Ok(printed)
}

/// What decides the effect of later commands: the active policy, the rollback target and the order of the uploads.
async fn policies(cluster: &Cluster) -> Result<Value> {
    let list = cluster.api(1).get("/admin/policies").await?.expect(200)?.json()?;
    let mut uploads = Vec::new();
    for policy in list["policies"].as_array().context("no policies")? {
        uploads.push(json!([policy["name"], policy["digest"], policy["put_index"]]));
    }
    Ok(json!({
        "active": list["active"],
        "previous": list["previous"],
        "settings": list["settings"],
        "uploads": uploads,
    }))
}

#[test]
fn rules_are_tested_rehearsed_and_activated() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        headwater(cluster, "label 2 kind=gpu", 0, "").await?;
        placed_stream(cluster, 1, "/gpu/old").await?;
        cluster.write_operator_file("rules.toml", GPU)?;
        cluster.write_operator_file("scenarios/gpu.toml", NEEDS_GPU)?;
        cluster.write_operator_file("scenarios/other.toml", NEEDS_GPU.replace("'rules'", "'other'"))?;
        cluster.write_operator_file("scenarios/README.md", "Not a scenario.")?;

        let dry_run = deploy_nothing(cluster, "rules.toml --dry-run", 0, "gpu.toml: 1 of 1 case").await?;
        ensure!(dry_run.stdout.contains("rehearsal passed"), "{}", dry_run.stdout);
        ensure!(dry_run.stderr.contains("other.toml: skipped"), "{}", dry_run.stderr);
        failed_steps_change_nothing(cluster).await?;

        let first = deploy_json(cluster, "rules.toml --on-failure refuse", 0).await?;
        ensure!(
            first["name"] == "rules" && first["was_active"] == false && first["error"].is_null(),
            "{first}"
        );
        ensure!(first["scenarios"]["passed"] == true && first["rehearsal"]["passed"] == true, "{first}");
        ensure!(first["active"]["settings"]["probation_until_ms"].is_null(), "{first}");
        ensure!(placed_stream(cluster, 1, "/gpu/new").await? == 2);
        for args in ["rules.toml", "builtin:rules", "builtin:rules --scenario scenarios/gpu.toml"] {
            let again = deploy_nothing(cluster, args, 0, "already active").await?;
            assert_eq!(again.stdout.trim(), first["digest"]);
        }
        failed_steps_change_nothing(cluster).await?;
        changed_rules_are_one_step_to_roll_back(cluster).await?;

        let dropped = "does not inherit --config from rules";
        deploy_nothing(cluster, "builtin:highest-id --allow-looser --dry-run", 0, dropped).await?;
        let forced = deploy_json(cluster, "typo.toml --force", 0).await?;
        ensure!(forced["rehearsal"]["passed"] == false && forced["active"]["name"] == "rules", "{forced}");
        Ok(())
    });
}

async fn failed_steps_change_nothing(cluster: &Cluster) -> Result<()> {
    cluster.write_operator_file("lax.toml", "# No rules")?;
    deploy_nothing(cluster, "lax.toml --force", 1, "needs a GPU").await?;
    let report = deploy_json(cluster, "lax.toml", 1).await?;
    ensure!(report["scenarios"]["passed"] == false && report["rehearsal"].is_null(), "{report}");
    deploy_nothing(cluster, "lax.toml --no-scenarios --allow-looser --dry-run", 0, "was not activated")
        .await?;

    cluster.write_operator_file("typo.toml", GPU.replace("'gpu'", "'gpuu'"))?;
    deploy_nothing(cluster, "typo.toml", 1, "no available node has the label kind=gpuu").await?;
    deploy_nothing(cluster, "typo.toml --dry-run", 1, "is still active").await?;
    let report = deploy_json(cluster, "typo.toml", 1).await?;
    ensure!(report["rehearsal"]["passed"] == false && report["active"].is_null(), "{report}");
    ensure!(report["error"].is_string(), "{report}");

    deploy_nothing(cluster, "rules.toml --survive node", 1, "is still active").await?;
    let contradiction = "rules.toml --on-failure refuse --rollback-after 1";
    deploy_nothing(cluster, contradiction, 1, "automatic rollback is not allowed").await?;
    Ok(())
}

async fn changed_rules_are_one_step_to_roll_back(cluster: &Cluster) -> Result<()> {
    let changed = format!("{GPU}\n# changed");
    cluster.write_operator_file("rules.toml", &changed)?;
    deploy(cluster, "rules.toml", 0, "is active").await?;
    let settings = &policies(cluster).await?["settings"];
    ensure!(settings["config"] == changed && settings["on_failure"] == "refuse", "{settings}");
    deploy(cluster, "rules.toml", 0, "already active").await?;
    headwater(cluster, "policy rollback", 0, "").await?;
    assert_eq!(policies(cluster).await?["settings"]["config"], GPU);
    Ok(())
}

#[test]
fn test_and_deploy_choose_the_same_configuration_for_a_scenario() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        let refusal = "nodes = [{ id = 1 }]\nplace = [{ name = 'a', stream = '/gpu/a', expect = 'refused' }]";
        cluster.write_operator_file("probe.wasm", prebuilt("probe")?)?;
        cluster.write_operator_file("plain.toml", refusal)?;
        cluster.write_operator_file("own.toml", format!("config = 'refuse /gpu/'\n{refusal}"))?;
        cluster.write_operator_file("own-rules.toml", format!("config = \"{GPU}\"\n{refusal}"))?;
        cluster.write_operator_file("lax.conf", "# Refuses nothing")?;

        for (policy, scenario, code, note) in [
            (
                "probe.wasm",
                "own.toml",
                0,
                "own.toml: runs with its own `config`; remove that to test lax.conf",
            ),
            ("probe.wasm", "plain.toml", 1, ""),
            ("builtin:rules", "own-rules.toml", 1, ""),
        ] {
            let test = format!("policy test {policy} {scenario} --config lax.conf --json");
            let output = cluster.run_command(&Vec::from_iter(test.split(' '))).await?;
            ensure!(output.code == code && output.stderr.contains(note), "{test}: {output:?}");
            let tested: Value = serde_json::from_str(&output.stdout)?;
            let arguments = format!("{policy} --scenario {scenario} --config lax.conf --dry-run");
            let deployed = deploy_json(cluster, &arguments, code).await?;
            assert_eq!(tested["files"], deployed["scenarios"]["files"], "{test}");
        }
        Ok(())
    });
}

#[test]
fn a_requested_probation_warns_of_the_outage_that_would_end_it() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        headwater(cluster, "label 3 kind=gpu", 0, "").await?;
        cluster.write_operator_file("rules.toml", GPU)?;
        let warning = "node 3 would end the probation";
        deploy_nothing(cluster, "rules.toml --probation 1h --dry-run --json", 0, warning).await?;
        deploy(cluster, "rules.toml --probation 1h", 0, warning).await?;
        ensure!(policies(cluster).await?["settings"]["probation_until_ms"].is_u64());
        Ok(())
    });
}

#[test]
fn a_component_keeps_its_name_and_the_name_selects_the_active_version() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        cluster.write_operator_file("v1.wasm", prebuilt("highest-id")?)?;
        // An empty custom section gives it another digest.
        cluster.write_operator_file("v2.wasm", [&prebuilt("highest-id")?[..], &[0, 2, 1, b'v']].concat())?;
        let first = deploy_json(cluster, "v1.wasm --name mine", 0).await?;
        deploy(cluster, "v2.wasm --name mine", 0, "found no scenario files").await?;
        deploy_nothing(cluster, "v1.wasm --dry-run", 0, "mine was not activated").await?;
        deploy_nothing(cluster, "v1.wasm --name other", 1, "has this component as mine").await?;
        assert_eq!(deploy_json(cluster, "v1.wasm", 0).await?["name"], "mine");
        let selected = headwater(cluster, "policy activate mine", 0, "").await?;
        assert_eq!(selected.stdout.trim(), first["digest"]);
        assert_eq!(deploy_json(cluster, "builtin", 0).await?["name"], "least-ratio");
        Ok(())
    });
}

#[test]
fn the_plan_has_the_changed_lines_the_moves_and_the_forbidden_nodes() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        headwater(cluster, "label 2 land=de", 0, "").await?;
        ensure!(placed_stream(cluster, 1, "/de/a").await? == 1);
        cluster.write_operator_file("rules.toml", [REQUIRE, HIDDEN_ROUTE].concat())?;
        let printed = deploy(cluster, "rules.toml", 0, "the route for \"/t/private/\" never applies").await?;
        for expected in [
            "policy: least-ratio (",
            "+ require.land = 'de'",
            "a rebalance would move 1 of 1 assigned stream\n    /de/a: node 1 -> 2",
            "/de/a on node 1: rule \"/de/\" requires land=de",
        ] {
            ensure!(printed.stderr.contains(expected), "no {expected:?} in {}", printed.stderr);
        }
        until(|| cluster.owner(1, "/de/a") == Some(2)).await;
        let again = deploy_json(cluster, "builtin:rules", 0).await?;
        ensure!(
            again["plan"]["config_diff"] == json!([]) && again["plan"]["preview"]["forbidden"] == 0,
            "{again}"
        );

        cluster.write_operator_file("rules.toml", "[[place]]\nprefix = '/de/'")?;
        let plan = deploy_nothing(cluster, "rules.toml --allow-looser --dry-run", 0, "").await?.stdout;
        ensure!(plan.contains("prefix = '/de/'\n    - require.land = 'de'"), "{plan}");
        ensure!(plan.contains("no assigned stream would be on a forbidden node"), "{plan}");
        Ok(())
    });
}
