//! Secrets that others could guess, and secrets that are given in place of their files.

use anyhow::{Result, ensure};
use headwater_harness::{cluster, eventually, ports, run};
use std::fs;
use std::process::{Command, Stdio};

const NODE: &str = "serve --node-id 1 --data d --auth required";
const SINGLE: &str = "serve --single --auth required";
const PLACEHOLDER: &str = "$(openssl rand -hex 32 | tr -d ' ')";
const CLUSTER_SECRET: &str = "00000000000000000000000000000001";
const ADMIN_TOKEN: &str = "00000000000000000000000000000002";
const CLUSTER_SECRETS: [&str; 2] = ["HEADWATER_CLUSTER_SECRET", "HEADWATER_SECONDARY_SECRET"];
const ADMIN_TOKENS: [&str; 2] = ["HEADWATER_ADMIN_TOKEN", "HEADWATER_ADMIN_READ_TOKEN"];
const APP_TOKENS: [&str; 2] = ["HEADWATER_APP_TOKEN", "HEADWATER_SECONDARY_APP_TOKEN"];

/// Runs a command beside the file `secret`. Returns whether it succeeded, and what it printed.
fn headwater(line: &str, variable: (&str, &str), file: &str) -> Result<(bool, String)> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("secret"), file)?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    command.args(line.split(' ')).current_dir(dir.path()).env_clear().env("HEADWATER_STORE", "./store");
    // A command that accepts its arguments reaches nothing, and a node ends with this test.
    let unused = format!("http://127.0.0.1:{}", ports::reserve());
    command.env("HEADWATER_ADMIN_URL", &unused).env("HEADWATER_URL", &unused);
    for listener in ["HEADWATER_LISTEN", "HEADWATER_ADMIN", "HEADWATER_PEER"] {
        command.env(listener, "127.0.0.1:0");
    }
    if line.starts_with("serve") {
        command.arg("--exit-with-stdin");
    }
    command.env("HEADWATER_CLUSTER_SECRET", CLUSTER_SECRET).env("HEADWATER_ADMIN_TOKEN", ADMIN_TOKEN);
    command.env(variable.0, variable.1).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let _stdin = child.stdin.take();
    let output = child.wait_with_output()?;
    Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

/// Checks that a value is refused in a variable and in a file, and is not shown.
fn expect_refusal(line: &str, name: &str, value: &str, reason: &str) -> Result<()> {
    for variable in [(name, value), (&format!("{name}_FILE"), "secret")] {
        let (succeeded, shown) = headwater(line, variable, &format!("{value}\n"))?;
        ensure!(
            !succeeded && shown.contains(reason) && !shown.contains(value),
            "{line} {variable:?}: {shown}"
        );
    }
    Ok(())
}

#[test]
fn a_placeholder_is_no_token_on_any_node() -> Result<()> {
    for name in [ADMIN_TOKENS, APP_TOKENS].concat() {
        expect_refusal(NODE, name, PLACEHOLDER, "is an unexpanded placeholder")?;
    }
    for value in ["\"${TOKEN}\"", "$TOKEN", "`uuidgen`", "'{{ token }}'", "<token>", "%TOKEN%"] {
        expect_refusal(NODE, "HEADWATER_ADMIN_TOKEN", value, "is an unexpanded placeholder")?;
    }
    Ok(())
}

#[test]
fn single_refuses_every_weak_secret() -> Result<()> {
    for name in CLUSTER_SECRETS {
        expect_refusal(SINGLE, name, PLACEHOLDER, "is an unexpanded placeholder")?;
    }
    for name in [CLUSTER_SECRETS, ADMIN_TOKENS, APP_TOKENS].concat() {
        expect_refusal(SINGLE, name, &"x".repeat(31), "is shorter than 32 characters")?;
    }
    Ok(())
}

#[test]
fn a_weak_secret_is_allowed_on_loopback() {
    run(async {
        let cluster = cluster!().nodes(1).env("HEADWATER_SECONDARY_SECRET", PLACEHOLDER);
        let cluster = cluster.env("HEADWATER_ADMIN_TOKEN", "short").prepare().await?;
        let node = cluster.node(1);
        node.spawn()?;
        eventually("readiness", || async { node.admin().get("/ready").await?.expect(200) }).await?;
        Ok(())
    });
}

#[test]
fn an_app_token_is_one_long_word_of_its_own() -> Result<()> {
    let word = "x".repeat(32);
    for (value, reason) in [
        (&word[1..], "is shorter than 32 characters"),
        (&format!("{word},{word}"), "HEADWATER_SECONDARY_APP_TOKEN"),
        (&format!("Bearer {word}"), "must be one word"),
        (&format!("\"{word}\""), "must be one word"),
        (ADMIN_TOKEN, "must differ from the admin token"),
        (CLUSTER_SECRET, "must differ from the cluster secret"),
    ] {
        expect_refusal(NODE, "HEADWATER_APP_TOKEN", value, reason)?;
    }
    Ok(())
}

#[test]
fn a_secret_in_place_of_its_file_is_not_shown() -> Result<()> {
    let mut cases = Vec::new();
    for name in [CLUSTER_SECRETS, ADMIN_TOKENS, APP_TOKENS].concat() {
        cases.push((NODE.to_owned(), format!("{name}_FILE")));
    }
    cases.push((format!("{NODE} --tls-cert secret"), "HEADWATER_TLS_KEY".to_owned()));
    cases.push(("nodes".to_owned(), "HEADWATER_ADMIN_TOKEN_FILE".to_owned()));
    cases.push((
        "restore --node-id 1 --data d --dry-run".to_owned(),
        "HEADWATER_CLUSTER_SECRET_FILE".to_owned(),
    ));
    for (line, name) in &cases {
        for value in ["hunter2", "/hunter2/with+slashes/0123456789="] {
            let (succeeded, shown) = headwater(line, (name, value), "")?;
            ensure!(
                !succeeded && shown.contains("must be a path") && !shown.contains("hunter2"),
                "{line} {name}: {shown}"
            );
        }
        let option = if line.starts_with("serve") { "--dump-config" } else { "--help" };
        for option in ["--help", option] {
            let (succeeded, shown) =
                headwater(&format!("{line} {option}"), (name, &"hunter2".repeat(5)), "")?;
            ensure!(succeeded && !shown.contains("hunter2"), "{line} {option} {name}: {shown}");
        }
    }
    let (succeeded, shown) = headwater("read /a --token-file hunter2", ("UNUSED", ""), "")?;
    ensure!(!succeeded && shown.contains("must be a path") && !shown.contains("hunter2"), "{shown}");

    let (_, shown) = headwater(NODE, ("HEADWATER_APP_TOKEN_FILE", "./mistyped"), "")?;
    ensure!(shown.contains("cannot read ./mistyped") && shown.contains("set HEADWATER_APP_TOKEN"), "{shown}");
    Ok(())
}
