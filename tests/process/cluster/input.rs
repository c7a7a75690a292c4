//! Commands with the arguments and files that people really type and save.

use anyhow::{Context, Result, ensure};
use headwater_harness::run;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use tokio::process::Command;

/// Runs a shell pipeline in `dir`, with the binary as `$HW`. Returns stdout, or stderr as the error.
async fn shell(dir: &Path, line: &str) -> Result<String> {
    let mut command = Command::new("sh");
    command.args(["-c", line]).current_dir(dir).env("HW", env!("CARGO_BIN_EXE_headwater"));
    // A command that ignores its arguments must not reach a development cluster.
    let unused = format!("http://127.0.0.1:{}", headwater_harness::ports::reserve());
    command.env("HEADWATER_URL", &unused).env("HEADWATER_ADMIN_URL", &unused);
    let output = command.kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn labels_urls_and_units_are_parsed() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let (node, dir) = (cluster.node(1), cluster.dir());
        for (change, expected) in [
            ("zone=a,rack=b,fallback=c,d", json!({ "zone": "a", "rack": "b", "fallback": "c,d" })),
            ("--remove=rack,fallback", json!({ "zone": "a" })),
        ] {
            node.command(&["label", "1", change]).await?;
            assert_eq!(node.admin().node(1).await?["labels"], expected);
        }

        let (url, settings) = (node.url("/x"), node.settings());
        shell(dir, &format!("$HW create {url} --ttl 1h30m && $HW append {url} data")).await?;
        assert_eq!(shell(dir, &format!("$HW read x --url 127.0.0.1:{}", settings.port)).await?, "data");
        assert_eq!(shell(dir, &format!("$HW ls --admin 127.0.0.1:{}", settings.admin_port)).await?, "/x\n");
        node.command(&["retain", "/x", "--age", "1h30m", "--bytes", "1.5GB"]).await?;
        let retention = node.admin().stream("/x").await?["retention"].take();
        assert_eq!(retention, json!({ "age": "90m", "bytes": 1_500_000_000 }));
        for (line, cause) in [("create --ttl 1.5s", "whole number"), ("trim --keep 0", "only the path")] {
            let error = shell(dir, &format!("$HW {line} {url}")).await.err().context("accepted")?;
            ensure!(error.to_string().contains(cause), "{error}");
        }
        shell(dir, "$HW verify --store ./store").await?;
        Ok(())
    });
}

#[test]
fn read_piped_to_append_lines_copies_a_stream() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let (node, dir) = (cluster.node(1), cluster.dir());
        let sh =
            async |line: &str| shell(dir, &format!("export HEADWATER_URL={}; {line}", node.base())).await;
        let messages = "[1,2]\n[]\n{\"a\": [3]}\n".repeat(100);
        let file = format!("\u{feff}{}", messages.replace('\n', "\r\n"));
        fs::write(dir.join("lines"), &file)?;
        for (kind, expected) in [("application/json", &messages), ("text/plain", &file)] {
            sh(&format!("for n in a b; do $HW create {kind}/$n --content-type {kind}; done")).await?;
            let requests = async || node.admin().metric("headwater_http_requests_total").await;
            let before = requests().await?;
            sh(&format!("$HW append {kind}/a --lines --file lines")).await?;
            ensure!(requests().await? - before < 10.0, "the lines were not batched");
            let copy = format!("$HW read {kind}/a | $HW append {kind}/b --lines && $HW read {kind}/b");
            assert_eq!(&sh(&copy).await?, expected);
        }
        fs::write(dir.join("one"), "\u{feff}42")?;
        let read = sh("$HW append application/json/a --file one && $HW read application/json/a").await?;
        assert_eq!(read, messages + "42\n");

        sh("$HW create bad --content-type application/json").await?;
        let error =
            sh(r"printf '1\n\n2\n3,4\n5\n' | $HW append bad --lines").await.err().context("accepted")?;
        ensure!(error.to_string().contains("stopped before line 4: expected one JSON value"), "{error}");
        assert_eq!(sh("$HW append bad --close && $HW read bad").await?, "1\n2\n");
        let error = sh(r"printf '\n6\n' | $HW append bad --lines").await.err().context("accepted")?;
        ensure!(error.to_string().contains("cannot append from line 2: "), "{error}");
        Ok(())
    });
}

#[test]
fn a_store_may_be_a_relative_path() {
    run(async {
        let dir = tempfile::tempdir()?;
        let config = shell(dir.path(), "$HW serve --node-id 1 --data d --store ./data --dump-config").await?;
        let expected = format!("file://{}/data", dir.path().canonicalize()?.display());
        assert_eq!(serde_json::from_str::<Value>(&config)?["store"], expected);
        Ok(())
    });
}

#[test]
fn the_memory_limit_is_dumped_in_bytes() {
    run(async {
        let dir = tempfile::tempdir()?;
        let dump = async |limit: &str| {
            let serve =
                format!("$HW serve --node-id 1 --data d --store ./s --dump-config --memory-limit {limit}");
            let config: Value = serde_json::from_str(&shell(dir.path(), &serve).await?)?;
            anyhow::Ok(config.get("memory_limit").cloned())
        };
        assert_eq!(dump("256Mi").await?, Some(Value::from(256 << 20)));
        let has_cgroup_limit = dump("auto").await? != Some(Value::Null);
        assert_eq!(dump("none").await?, Some(if has_cgroup_limit { "none".into() } else { Value::Null }));
        Ok(())
    });
}

#[test]
fn files_and_admin_requests_may_have_a_byte_order_mark() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().prepare().await?;
        let (node, dir) = (cluster.node(1), cluster.dir());
        for (id, secret) in [(1, "\u{feff}secret\r\n"), (2, "secret\n")] {
            fs::write(dir.join("secret"), secret)?;
            cluster.node(id).start().await?;
        }
        let update = cluster.client().post(format!("{}/admin/nodes/1", node.admin().base()));
        update.body("\u{feff}{\"slots\": 2}").send().await?.expect(200)?;

        headwater_harness::placed_stream(&cluster, node, "/x").await?;
        let history = node.command(&["policy", "history"]).await?;
        fs::write(dir.join("history"), format!("\u{feff}{history}"))?;
        shell(dir, "$HW policy simulate builtin --replay history").await?;
        Ok(())
    });
}
