//! Follows `docs/guide/one-container.md`, with processes in place of containers.

use anyhow::{Context, Result, ensure};
use headwater_harness::minio::{Minio, STORE_URL};
use headwater_harness::postgres::Postgres;
use headwater_harness::{Client, eventually, ports, run};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use tokio::process::{Child, Command};

const MANUAL: &str = include_str!("../../../docs/guide/one-container.md");
const BINARY: &str = env!("CARGO_BIN_EXE_headwater");

type Variables = BTreeMap<String, String>;

/// The first block of code in the manual that contains `text`.
fn block(text: &str) -> Result<&'static str> {
    let mut blocks = MANUAL.split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.contains(text)).with_context(|| format!("no block has {text}"))?;
    let (_language, code) = block.split_once('\n').context("an empty block")?;
    Ok(code)
}

/// The variables in the blocks of the manual that contain these texts, filled in. `store` replaces those of the store.
fn variables(blocks: &[&str], url: &str, store: Variables) -> Result<Variables> {
    let mut variables = store;
    for text in blocks {
        for line in block(text)?.lines() {
            let (name, value) = line.split_once('=').context("not a variable")?;
            let value = match name {
                "HEADWATER_STORE" => url.to_owned(),
                "HEADWATER_APP_TOKEN" => "0123456789abcdef".repeat(4),
                "HEADWATER_CLUSTER_SECRET" => "fedcba9876543210".repeat(4),
                "HEADWATER_ADMIN_TOKEN" => "0011223344556677".repeat(4),
                _ if name.starts_with("HEADWATER_") => value.to_owned(),
                _ => continue,
            };
            variables.insert(name.to_owned(), value);
        }
    }
    Ok(variables)
}

fn save(directory: &Path, variables: &Variables) -> Result<()> {
    let lines: Vec<_> = variables.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    Ok(fs::write(directory.join("headwater.env"), lines.concat())?)
}

struct Container {
    child: Child,
    url: String,
}

impl Container {
    fn start(binary: &str, directory: &Path, variables: &Variables) -> Result<Container> {
        fs::create_dir(directory)?;
        let port = ports::reserve();
        let mut command = Command::new(binary);
        command.args(["serve", "--exit-with-stdin"]).current_dir(directory).stdin(Stdio::piped());
        command.env_clear().envs(variables).env("PORT", port.to_string());
        // The processes share one network, so they cannot have the default ports.
        command.env("HEADWATER_ADMIN", format!("127.0.0.1:{}", ports::reserve()));
        command.env("HEADWATER_PEER", format!("[::]:{}", ports::reserve()));
        Ok(Container { child: command.kill_on_drop(true).spawn()?, url: format!("http://127.0.0.1:{port}") })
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
        let programs = Path::new(BINARY).parent().context("the binary has no directory")?;
        shell.env_clear().env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH")?));
        let output = shell.current_dir(directory).env("no_proxy", "*").kill_on_drop(true).output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs the block of the manual that contains `text`, in an operator's shell.
    async fn operate(&self, directory: &Path, text: &str) -> Result<String> {
        self.call(directory, &[block("HEADWATER_ADMIN_URL")?, block(text)?].concat()).await
    }

    /// A stopped container stays a member for `--evict-after`, and prevents finalizing until then.
    async fn await_only_member(&self, directory: &Path) -> Result<()> {
        let script = [block("HEADWATER_ADMIN_URL")?, "headwater upgrade status"].concat();
        eventually("the old container to leave the status", || async {
            let status = self.call(directory, &script).await?;
            ensure!(!status.contains("unreachable"), "{status}");
            Ok(())
        })
        .await
    }

    /// Waits until it is ready, and reads the stream of the manual.
    async fn expect_hello(&self, directory: &Path) -> Result<()> {
        self.expect("/__ds/ready", "200").await?;
        let read_only: Vec<_> = block("/__ds/ready")?.lines().filter(|line| !line.contains("PUT")).collect();
        let output = self.call(directory, &read_only.join("\n")).await?;
        ensure!(output.ends_with("hello"), "{output}");
        Ok(())
    }
}

/// Starts a container with `binary` and creates a stream. Returns it and its successor, which runs this build.
async fn deploy_twice(
    binary: &str,
    directory: &Path,
    variables: &Variables,
) -> Result<(Container, Container)> {
    save(directory, variables)?;
    let old = Container::start(binary, &directory.join("old"), variables)?;
    old.expect("/__ds/ready", "200").await?;
    let output = old.call(directory, block("/__ds/ready")?).await?;
    ensure!(output.ends_with("hello"), "{output}");
    old.expect("/events", "401").await?;

    let new = Container::start(BINARY, &directory.join("new"), variables)?;
    new.expect_hello(directory).await?;
    old.expect("/__ds/ready", "503").await?;
    old.expect("/__ds/health", "200").await?;
    old.expect("/__ds/started", "200").await?;
    Ok((old, new))
}

/// Replaces a container that runs `binary`. Then backs up, finalizes and deploys a policy through the client port.
async fn upgrade_from(binary: &str) -> Result<()> {
    let temporary = tempfile::tempdir()?;
    let directory = temporary.path();
    let minio = Minio::start(directory).await?;
    let variables =
        variables(&["HEADWATER_SINGLE", "HEADWATER_PUBLIC_ADMIN"], STORE_URL, minio.environment())?;
    let (old, new) = deploy_twice(binary, directory, &variables).await?;
    drop(old);

    let output = new.operate(directory, "headwater backup").await?;
    ensure!(output.contains("backed up 1 stream"), "{output}");
    let output = new.call(directory, "headwater verify --store ./backup").await?;
    ensure!(output.contains("no damage found"), "{output}");
    new.await_only_member(directory).await?;
    let output = new.operate(directory, "upgrade finalize").await?;
    ensure!(output.contains("metadata is archived"), "{output}");

    new.operate(directory, "policy deploy").await?;
    let application = Client::new().with_token(&variables["HEADWATER_APP_TOKEN"])?;
    let audit = format!("{}/audit/a", new.url);
    application.put(&audit).send().await?.expect(201)?;
    application.delete(&audit).send().await?.expect(403)?;
    new.expect_hello(directory).await
}

#[test]
fn a_container_is_deployed_again_and_operated_through_one_port() {
    run(upgrade_from(BINARY));
}

#[test]
#[ignore = "long"]
fn a_container_is_upgraded_from_the_previous_release() {
    run(async {
        let previous = std::env::var("HEADWATER_TEST_PREVIOUS_BINARY");
        upgrade_from(&previous.context("no released binary: use `tests/run long upgrade`")?).await
    });
}

#[test]
fn a_deployment_on_postgresql_alone_can_be_rolled_back() {
    run(async {
        let directory = tempfile::tempdir()?;
        let postgres = Postgres::start().await?;
        let url = postgres.url("headwater");
        let variables = variables(&["HEADWATER_SINGLE", "PGPASSWORD"], &url, postgres.environment())?;
        let (old, mut new) = deploy_twice(BINARY, directory.path(), &variables).await?;
        // A rollback stops the new container.
        drop(new.child.stdin.take());
        old.expect_hello(directory.path()).await
    });
}
