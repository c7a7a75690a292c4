//! The commands and the `headwater-client` crate against nodes with TLS and tokens.

use anyhow::{Context, Result, ensure};
use headwater_client::{Client, ErrorKind, NOW, START};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Cluster, run};
use std::fs;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

async fn secured_cluster() -> Result<Cluster> {
    let builder = headwater_harness::cluster!().nodes(2).tls().slow_eviction();
    builder.arg("--auth", "required").arg("--auth-max-staleness", "1m").start().await
}

/// Runs a command against node 1 with only these variables besides its URL, CA and data directory. Returns
/// stdout, or stderr as the error.
async fn headwater(cluster: &Cluster, line: &str, variables: &[(&str, &str)]) -> Result<String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    command.args(line.split(' ')).current_dir(cluster.dir()).env_clear().kill_on_drop(true);
    command.env("HEADWATER_URL", cluster.node(1).base()).env("HEADWATER_CA_FILE", cluster.ca_file());
    command.env("HEADWATER_DATA", cluster.node(1).settings().data);
    let output = timeout(WAIT_TIMEOUT, command.envs(variables.iter().copied()).output()).await??;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

async fn create_token(cluster: &Cluster, flags: &str) -> Result<String> {
    let line = format!("token create --prefix /a/ {flags} --admin {}", cluster.node(1).admin().base());
    headwater(cluster, &line, &[]).await
}

#[test]
fn stream_commands_take_a_token_to_the_owner() {
    run(async {
        let cluster = secured_cluster().await?;
        let token = create_token(&cluster, "--allow create,append,read,delete,list").await?;
        fs::write(cluster.dir().join("token"), format!("\u{feff}{token}"))?;
        let with_token = async |line: &str| headwater(&cluster, line, &[("HEADWATER_TOKEN", &token)]).await;

        with_token("create /a/x").await?;
        with_token("append /a/x data").await?;
        let owner = cluster.node(cluster.agreed_owner("/a/x").await?);
        let other = cluster.other_than(owner.id())?.base();
        let head = with_token(&format!("head {other}/a/x --json")).await?;
        ensure!(head.contains(&owner.url("/a/x")), "not redirected: {head}");
        assert_eq!(headwater(&cluster, &format!("read {other}/a/x --token-file token"), &[]).await?, "data");

        // The admin token must not be used here: its file does not exist.
        let admin_token = [("HEADWATER_TOKEN", token.as_str()), ("HEADWATER_ADMIN_TOKEN_FILE", "absent")];
        assert_eq!(headwater(&cluster, &format!("ls /a/ --url {other}"), &admin_token).await?, "/a/x\n");
        let listed = with_token(&format!("ls /a/ --json --url {other}")).await?;
        ensure!(listed.contains("content_type") && !listed.contains("owner"), "{listed}");
        let listed = with_token(&format!("ls --json --admin {}", cluster.node(1).admin().base())).await?;
        ensure!(listed.contains("owner"), "{listed}");
        assert_eq!(with_token("ls /a/").await?, "/a/x\n");

        let bench =
            format!("bench --url {other}/a --streams 4 --connections 2 --duration 200ms --no-baseline");
        with_token(&bench).await?;

        for (result, expected) in [
            (headwater(&cluster, "read /a/x", &[]).await, "401"),
            (with_token("read /b/x").await, "403"),
            (with_token("append /b/x data").await, "403"),
            (with_token(&format!("ls /b/ --url {other}")).await, "403"),
        ] {
            let error = result.err().context("succeeded")?.to_string();
            ensure!(error.contains(expected) && error.contains("HEADWATER_TOKEN"), "{error}");
            ensure!(!error.contains(token.trim()), "the token is shown");
        }
        let plain = format!("head /a/x --url {}", other.replace("https", "http"));
        let error = headwater(&cluster, &plain, &[]).await.err().context("succeeded")?;
        ensure!(error.to_string().contains("use https://"), "{error}");
        Ok(())
    });
}

#[test]
fn running_commands_follow_a_rotated_token_file() {
    run(async {
        let cluster = secured_cluster().await?;
        let admin = cluster.node(1).admin().base().to_owned();
        let mut previous: Option<String> = None;
        let mut rotate = async || {
            let token = create_token(&cluster, "--allow create,append,read,delete").await?;
            fs::write(cluster.dir().join("token"), &token)?;
            if let Some(old) = previous.replace(token) {
                let id = old.split('_').nth(1).context("no id")?;
                headwater(&cluster, &format!("token revoke {id} --admin {admin}"), &[]).await?;
            }
            anyhow::Ok(())
        };
        rotate().await?;
        headwater(&cluster, "create /a/x --token-file token", &[]).await?;
        let spawn = |line: &str| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
            command.args(line.split(' ')).args(["--token-file", "token"]).current_dir(cluster.dir());
            command.env("HEADWATER_CA_FILE", cluster.ca_file()).kill_on_drop(true);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
        };
        let url = cluster.url(1, "/a/x");
        let (mut append, mut tail) =
            (spawn(&format!("append {url} --lines"))?, spawn(&format!("tail {url} --offset=-1"))?);
        let mut bench =
            spawn(&format!("bench --url {url} --streams 1 --connections 2 --duration 3s --no-baseline"))?;
        // Its first line shows that it has read the file.
        let mut progress = BufReader::new(bench.stderr.take().context("no stderr")?).lines();
        timeout(WAIT_TIMEOUT, progress.next_line()).await??;
        let mut input = append.stdin.take().context("no stdin")?;
        let mut output = BufReader::new(tail.stdout.take().context("no stdout")?).lines();
        for line in ["one", "two", "three"] {
            input.write_all(format!("{line}\n").as_bytes()).await?;
            assert_eq!(timeout(WAIT_TIMEOUT, output.next_line()).await??.as_deref(), Some(line));
            rotate().await?;
        }
        let mut printed = String::new();
        while let Some(line) = timeout(WAIT_TIMEOUT, progress.next_line()).await?? {
            printed += &line;
        }
        ensure!(bench.wait().await?.success() && !printed.contains("401 Unauthorized"), "{printed}");
        Ok(())
    });
}

#[test]
fn a_rate_limited_producer_stores_each_record_once() {
    run(async {
        let cluster = secured_cluster().await?;
        let was_limited = Arc::new(AtomicBool::new(false));
        let flag = was_limited.clone();
        let client = Client::builder(cluster.node(1).base())
            .ca_pem(fs::read(cluster.ca_file())?)
            .token(create_token(&cluster, "--allow create,append --request-rate 2").await?)
            .on_retry(move |error, _| _ = flag.fetch_or(error.kind() == ErrorKind::TooManyRequests, Relaxed))
            .build()?;
        let stream = client.stream("/a/x");
        stream.create("application/json").await?;
        let (producer, mut sent) = (stream.producer().await?, Vec::new());
        while !was_limited.load(Relaxed) {
            producer.send(sent.len().to_string()).await?;
            producer.flush().await?;
            sent.push(sent.len());
        }
        assert_eq!(stream.tail(NOW).await.err().map(|error| error.kind()), Some(ErrorKind::Forbidden));

        client.set_token(&create_token(&cluster, "--allow read,list").await?)?;
        assert_eq!(stream.read(START).next().await?.context("no data")?.messages::<usize>()?, sent);
        let page = client.list("/a/", None).await?;
        ensure!(
            matches!(&page.streams[..], [only] if only.name == "/a/x") && page.next.is_none(),
            "{page:?}"
        );
        ensure!(client.list("/a/", Some("/a/x")).await?.streams.is_empty());
        Ok(())
    });
}
