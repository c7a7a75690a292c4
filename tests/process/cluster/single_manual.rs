//! Follows `docs/guide/one-container.md`, with processes in place of containers.

use anyhow::{Context, Result, ensure};
use headwater_harness::minio::{Minio, STORE_URL};
use headwater_harness::{eventually, ports, run};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use tokio::process::{Child, Command};

const MANUAL: &str = include_str!("../../../docs/guide/one-container.md");

/// The first block of code in the manual that contains `text`.
fn block(text: &str) -> Result<&'static str> {
    let mut blocks = MANUAL.split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.contains(text)).with_context(|| format!("no block has {text}"))?;
    let (_language, code) = block.split_once('\n').context("an empty block")?;
    Ok(code)
}

/// The variables of the manual, filled in.
fn variables(minio: &Minio) -> Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for line in block("HEADWATER_SINGLE")?.lines() {
        let (name, value) = line.split_once('=').context("not a variable")?;
        let value = match name {
            "HEADWATER_STORE" => STORE_URL.to_owned(),
            "HEADWATER_APP_TOKEN" => "0123456789abcdef".repeat(4),
            "HEADWATER_CLUSTER_SECRET" => "fedcba9876543210".repeat(4),
            _ if name.starts_with("AWS_") => continue,
            _ => value.to_owned(),
        };
        variables.insert(name.to_owned(), value);
    }
    variables.extend(minio.environment());
    Ok(variables)
}

struct Container {
    _child: Child,
    url: String,
}

impl Container {
    fn start(directory: &Path, variables: &BTreeMap<String, String>) -> Result<Container> {
        fs::create_dir(directory)?;
        let port = ports::reserve();
        let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
        command.args(["serve", "--exit-with-stdin"]).current_dir(directory).stdin(Stdio::piped());
        command.env_clear().envs(variables).env("PORT", port.to_string());
        // The processes share one network, so they cannot have the default ports.
        for name in ["HEADWATER_ADMIN", "HEADWATER_PEER"] {
            command.env(name, format!("127.0.0.1:{}", ports::reserve()));
        }
        Ok(Container { _child: command.kill_on_drop(true).spawn()?, url: format!("http://127.0.0.1:{port}") })
    }

    async fn expect(&self, path: &str, status: &str) -> Result<()> {
        eventually(&format!("{status} from {path}"), || async {
            let mut curl = Command::new("curl");
            curl.args(["-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}"]);
            let output = curl.arg(format!("{}{path}", self.url)).output().await?;
            ensure!(output.stdout == status.as_bytes(), "{output:?}");
            Ok(())
        })
        .await
    }

    /// Sends the requests of a script to this container, and returns its output.
    async fn call(&self, directory: &Path, script: &str) -> Result<String> {
        let mut shell = Command::new("sh");
        shell.arg("-ec").arg(script.replace("http://localhost:4437", &self.url));
        let output = shell.current_dir(directory).env("no_proxy", "*").kill_on_drop(true).output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }
}

#[test]
fn the_set_up_of_the_manual_survives_its_second_deployment() {
    run(async {
        let temporary = tempfile::tempdir()?;
        let directory = temporary.path();
        let minio = Minio::start(directory).await?;
        let variables = variables(&minio)?;
        let token = format!("HEADWATER_APP_TOKEN={}\n", variables["HEADWATER_APP_TOKEN"]);
        fs::write(directory.join("headwater.env"), token)?;
        let script = block("/__ds/ready")?;

        let old = Container::start(&directory.join("old"), &variables)?;
        old.expect("/__ds/ready", "200").await?;
        let output = old.call(directory, script).await?;
        ensure!(output.ends_with("hello"), "{output}");
        old.expect("/events", "401").await?;

        let new = Container::start(&directory.join("new"), &variables)?;
        new.expect("/__ds/ready", "200").await?;
        let read_only: Vec<_> = script.lines().filter(|line| !line.contains("PUT")).collect();
        let output = new.call(directory, &read_only.join("\n")).await?;
        ensure!(output.ends_with("hello"), "{output}");
        old.expect("/__ds/ready", "503").await?;
        old.expect("/__ds/health", "200").await
    });
}
