//! `headwater policy deploy` with real files, a token and a terminal. The simulation has its steps, and `newcomer.rs`
//! and `typescript.rs` deploy projects.

use anyhow::{Context, Result, ensure};
use headwater_harness::{Cluster, prebuilt, run};
use serde_json::{Value, json};
use std::fs;

const TOKEN: &str = "operator";
const GPU: &str = "place = [{ prefix = '/gpu/', require = { kind = 'gpu' } }]";

/// Runs a command in the cluster's directory, checks its exit code and that stderr contains `expected`, and returns
/// its stdout.
async fn headwater(cluster: &Cluster, line: &str, code: i32, expected: &str) -> Result<String> {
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
    Ok(stdout)
}

async fn deploy(cluster: &Cluster, args: &str, code: i32, expected: &str) -> Result<String> {
    headwater(cluster, &format!("policy deploy {args}"), code, expected).await
}

/// Like [`deploy`], and checks that the policies stay as they are.
async fn deploy_nothing(cluster: &Cluster, args: &str, code: i32, expected: &str) -> Result<String> {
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

async fn start() -> Result<Cluster> {
    headwater_harness::cluster!().nodes(1).slow_eviction().admin_token(TOKEN).start().await
}

#[test]
fn wrong_arguments_are_explained_and_change_nothing() {
    run(async {
        let cluster = start().await?;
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
fn a_terminal_gets_the_name_of_the_native_rule_and_a_script_its_digest() {
    run(async {
        let cluster = start().await?;
        assert_eq!(headwater(&cluster, "policy activate native", 0, "").await?.trim(), "0".repeat(64));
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
