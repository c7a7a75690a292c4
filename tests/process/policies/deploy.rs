//! `headwater policy deploy` with files. `newcomer.rs` and `typescript.rs` deploy projects.

use super::offline::HIDDEN_ROUTE;
use super::outages::REQUIRE;
use anyhow::{Context, Result, ensure};
use headwater_harness::{Cluster, placed_stream, prebuilt, run};
use serde_json::{Value, json};
use std::fs;

const TOKEN: &str = "operator";
const GPU: &str = "place = [{ prefix = '/gpu/', require = { kind = 'gpu' } }]";
const NEEDS_GPU: &str = "
policy = 'rules'
config = '# These rules are replaced by the deployed ones.'
nodes = [{ id = 1 }]
place = [{ name = 'needs a GPU', stream = '/gpu/a', expect = 'refused' }]
";

struct Printed {
    stdout: String,
    stderr: String,
}

/// Runs a command in the cluster's directory, and checks its exit code and that stderr contains `expected`.
async fn headwater(cluster: &Cluster, line: &str, code: i32, expected: &str) -> Result<Printed> {
    let output = tokio::process::Command::new(env!("CARGO_BIN_EXE_headwater"))
        .args(line.split(' '))
        .current_dir(cluster.dir())
        .env("HEADWATER_ADMIN_URL", cluster.node(1).admin().base())
        .env("HEADWATER_ADMIN_TOKEN", TOKEN)
        .kill_on_drop(true)
        .output()
        .await?;
    let stdout = String::from_utf8(output.stdout)?;
    let stderr = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(code) && stderr.contains(expected), "{line}: {stdout}{stderr}");
    Ok(Printed { stdout, stderr })
}

async fn deploy(cluster: &Cluster, args: &str, code: i32, expected: &str) -> Result<Printed> {
    headwater(cluster, &format!("policy deploy {args}"), code, expected).await
}

async fn deploy_json(cluster: &Cluster, args: &str, code: i32) -> Result<Value> {
    Ok(serde_json::from_str(&deploy(cluster, &format!("{args} --json"), code, "").await?.stdout)?)
}

/// Like [`deploy`], and checks that the policies stay as they are.
async fn deploy_nothing(cluster: &Cluster, args: &str, code: i32, expected: &str) -> Result<Printed> {
    let before = policies(cluster).await?;
    let printed = deploy(cluster, args, code, expected).await?;
    assert_eq!(policies(cluster).await?, before, "{args}");
    Ok(printed)
}

/// What decides the effect of later commands: the active policy, the rollback target and the order of the uploads.
async fn policies(cluster: &Cluster) -> Result<Value> {
    let list = cluster.node(1).admin().get("/admin/policies").await?.expect(200)?.json()?;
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

fn write(cluster: &Cluster, file: &str, contents: impl AsRef<[u8]>) -> Result<()> {
    let path = cluster.dir().join(file);
    fs::create_dir_all(path.parent().context("no directory")?)?;
    Ok(fs::write(path, contents)?)
}

async fn start(nodes: u64) -> Result<Cluster> {
    headwater_harness::cluster!().nodes(nodes).slow_eviction().admin_token(TOKEN).start().await
}

#[test]
fn rules_are_tested_rehearsed_and_activated() {
    run(async {
        let cluster = start(2).await?;
        headwater(&cluster, "label 2 kind=gpu", 0, "").await?;
        placed_stream(&cluster, cluster.node(1), "/gpu/old").await?;
        write(&cluster, "rules.toml", GPU)?;
        write(&cluster, "scenarios/gpu.toml", NEEDS_GPU)?;
        write(&cluster, "scenarios/other.toml", NEEDS_GPU.replace("'rules'", "'other'"))?;
        write(&cluster, "scenarios/README.md", "Not a scenario.")?;

        let dry_run = deploy_nothing(&cluster, "rules.toml --dry-run", 0, "gpu.toml: 1 of 1 case").await?;
        ensure!(dry_run.stdout.contains("rehearsal passed"), "{}", dry_run.stdout);
        ensure!(dry_run.stderr.contains("other.toml: skipped"), "{}", dry_run.stderr);
        failed_steps_change_nothing(&cluster).await?;

        let first = deploy_json(&cluster, "rules.toml --on-failure refuse", 0).await?;
        ensure!(
            first["name"] == "rules" && first["was_active"] == false && first["error"].is_null(),
            "{first}"
        );
        ensure!(first["scenarios"]["passed"] == true && first["rehearsal"]["passed"] == true, "{first}");
        ensure!(first["active"]["settings"]["probation_until_ms"].is_null(), "{first}");
        ensure!(placed_stream(&cluster, cluster.node(1), "/gpu/new").await? == 2);
        for args in ["rules.toml", "builtin:rules", "builtin:rules --scenario scenarios/gpu.toml"] {
            let again = deploy_nothing(&cluster, args, 0, "already active").await?;
            assert_eq!(again.stdout.trim(), first["digest"]);
        }
        failed_steps_change_nothing(&cluster).await?;
        changed_rules_are_one_step_to_roll_back(&cluster).await?;

        let dropped = "does not inherit --config and --on-failure from rules";
        deploy_nothing(&cluster, "builtin:highest-id --dry-run", 0, dropped).await?;
        let forced = deploy_json(&cluster, "typo.toml --force", 0).await?;
        ensure!(forced["rehearsal"]["passed"] == false && forced["active"]["name"] == "rules", "{forced}");
        Ok(())
    });
}

async fn failed_steps_change_nothing(cluster: &Cluster) -> Result<()> {
    write(cluster, "lax.toml", "# No rules")?;
    deploy_nothing(cluster, "lax.toml --force", 1, "needs a GPU").await?;
    let report = deploy_json(cluster, "lax.toml", 1).await?;
    ensure!(report["scenarios"]["passed"] == false && report["rehearsal"].is_null(), "{report}");
    deploy_nothing(cluster, "lax.toml --no-scenarios --dry-run", 0, "was not activated").await?;

    write(cluster, "typo.toml", GPU.replace("'gpu'", "'gpuu'"))?;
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
    write(cluster, "rules.toml", &changed)?;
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
    run(async {
        let cluster = start(1).await?;
        let refusal = "nodes = [{ id = 1 }]\nplace = [{ name = 'a', stream = '/gpu/a', expect = 'refused' }]";
        write(&cluster, "probe.wasm", prebuilt("probe")?)?;
        write(&cluster, "plain.toml", refusal)?;
        write(&cluster, "own.toml", format!("config = 'refuse /gpu/'\n{refusal}"))?;
        write(&cluster, "own-rules.toml", format!("config = \"{GPU}\"\n{refusal}"))?;
        write(&cluster, "lax.conf", "# Refuses nothing")?;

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
            let tested: Value = serde_json::from_str(&headwater(&cluster, &test, code, note).await?.stdout)?;
            let arguments = format!("{policy} --scenario {scenario} --config lax.conf --dry-run");
            let deployed = deploy_json(&cluster, &arguments, code).await?;
            assert_eq!(tested["files"], deployed["scenarios"]["files"], "{test}");
        }
        Ok(())
    });
}

#[test]
fn a_requested_probation_warns_of_the_outage_that_would_end_it() {
    run(async {
        let cluster = start(3).await?;
        headwater(&cluster, "label 3 kind=gpu", 0, "").await?;
        write(&cluster, "rules.toml", GPU)?;
        let warning = "node 3 would end the probation";
        deploy_nothing(&cluster, "rules.toml --probation 1h --dry-run --json", 0, warning).await?;
        deploy(&cluster, "rules.toml --probation 1h", 0, warning).await?;
        ensure!(policies(&cluster).await?["settings"]["probation_until_ms"].is_u64());
        Ok(())
    });
}

#[test]
fn a_component_keeps_its_name_and_the_name_selects_the_active_version() {
    run(async {
        let cluster = start(1).await?;
        write(&cluster, "v1.wasm", prebuilt("highest-id")?)?;
        // An empty custom section gives it another digest.
        write(&cluster, "v2.wasm", [&prebuilt("highest-id")?[..], &[0, 2, 1, b'v']].concat())?;
        let first = deploy_json(&cluster, "v1.wasm --name mine", 0).await?;
        deploy(&cluster, "v2.wasm --name mine", 0, "found no scenario files").await?;
        deploy_nothing(&cluster, "v1.wasm --dry-run", 0, "mine was not activated").await?;
        deploy_nothing(&cluster, "v1.wasm --name other", 1, "has this component as mine").await?;
        assert_eq!(deploy_json(&cluster, "v1.wasm", 0).await?["name"], "mine");
        let selected = headwater(&cluster, "policy activate mine", 0, "").await?;
        assert_eq!(selected.stdout.trim(), first["digest"]);
        assert_eq!(deploy_json(&cluster, "builtin", 0).await?["name"], "least-ratio");
        Ok(())
    });
}

#[test]
fn wrong_arguments_are_explained_and_change_nothing() {
    run(async {
        let cluster = start(1).await?;
        write(&cluster, "rules.toml", GPU)?;
        write(&cluster, "invalid.toml", "plaec = []")?;
        write(&cluster, "empty.wasm", "")?;
        write(&cluster, "empty.toml", "\n")?;
        write(&cluster, "truncated.wasm", &prebuilt("highest-id")?[..100])?;
        write(&cluster, "notes/README.md", "")?;
        // Its build would fail, so an error about the cluster shows that none was started.
        write(&cluster, "project/Cargo.toml", "")?;
        write(&cluster, "wrong-token", "wrong")?;
        let client_listener = format!("project --admin {}", cluster.node(1).base());
        for (args, expected) in [
            ("absent.toml", "cannot read absent.toml"),
            ("locality", "the shipped policy is builtin:locality"),
            ("builtin:absent", "expected one of"),
            ("notes", "no Cargo.toml or package.json"),
            ("project/Cargo.toml", "pass the directory"),
            ("empty.wasm", "expected a project directory"),
            ("empty.toml", "the file is empty"),
            ("truncated.wasm", "cannot load policy truncated.wasm"),
            ("invalid.toml", "cannot configure the policy from invalid.toml"),
            ("rules.toml --config rules.toml", "is the configuration"),
            ("builtin:rules --config absent.toml", "cannot read absent.toml"),
            ("rules.toml --scenario rules.toml", "invalid scenario rules.toml"),
            ("rules.toml --name a/b", "invalid policy name"),
            ("project --token-file wrong-token", "pass the admin token"),
            (&client_listener, "this is a client listener"),
        ] {
            deploy_nothing(&cluster, args, 1, expected).await?;
        }
        let without_token = cluster.node(1).try_command(&["policy", "deploy", "builtin:rules"]).await?;
        ensure!(without_token.status.code() == Some(1));
        ensure!(String::from_utf8(without_token.stderr)?.contains("pass the admin token"));
        Ok(())
    });
}

#[test]
fn the_plan_has_the_changed_lines_the_moves_and_the_forbidden_nodes() {
    run(async {
        let cluster = start(2).await?;
        headwater(&cluster, "label 2 land=de", 0, "").await?;
        ensure!(placed_stream(&cluster, cluster.node(1), "/de/a").await? == 1);
        write(&cluster, "rules.toml", [REQUIRE, HIDDEN_ROUTE].concat())?;
        let printed =
            deploy(&cluster, "rules.toml", 0, "the route for \"/t/private/\" never applies").await?;
        for expected in [
            "policy: least-ratio (",
            "+ require.land = 'de'",
            "a rebalance would move 1 of 1 assigned stream\n    /de/a: node 1 -> 2",
            "/de/a on node 1: rule \"/de/\" requires land=de",
        ] {
            ensure!(printed.stderr.contains(expected), "no {expected:?} in {}", printed.stderr);
        }
        let again = deploy_json(&cluster, "builtin:rules", 0).await?;
        ensure!(
            again["plan"]["config_diff"] == json!([]) && again["plan"]["preview"]["forbidden"] == 1,
            "{again}"
        );

        write(&cluster, "rules.toml", "[[place]]\nprefix = '/de/'")?;
        let plan = deploy_nothing(&cluster, "rules.toml --dry-run", 0, "").await?.stdout;
        ensure!(plan.contains("prefix = '/de/'\n    - require.land = 'de'"), "{plan}");
        ensure!(plan.contains("no assigned stream would be on a forbidden node"), "{plan}");
        Ok(())
    });
}

#[test]
fn a_terminal_gets_the_name_of_the_native_rule_and_a_script_its_digest() {
    run(async {
        let cluster = start(1).await?;
        assert_eq!(headwater(&cluster, "policy activate native", 0, "").await?.stdout.trim(), "0".repeat(64));
        deploy(&cluster, "builtin:highest-id", 0, "policy: native -> highest-id").await?;
        let output = tokio::process::Command::new("python3")
            .args(["-c", "import pty, sys; pty.spawn(sys.argv[1:])", env!("CARGO_BIN_EXE_headwater")])
            .args(["policy", "rollback", "--admin", cluster.node(1).admin().base()])
            .env("HEADWATER_ADMIN_TOKEN", TOKEN)
            .stdin(std::process::Stdio::null())
            .output()
            .await?;
        let screen = String::from_utf8(output.stdout)?;
        ensure!(screen.starts_with("native is active") && !screen.contains("0000"), "{screen}");
        Ok(())
    });
}
