//! The `backup`, `verify` and `restore` commands across store types.

use anyhow::{Result, ensure};
use headwater_harness::cluster::Store;
use headwater_harness::{Cluster, files_below, reads_everywhere, run};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tokio::process::Command;

/// Runs a command, checks its exit code, and returns its stdout and stderr.
pub async fn headwater(code: i32, args: &[&str], env: &BTreeMap<String, String>) -> Result<(String, String)> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    let output = command.args(args).envs(env).kill_on_drop(true).output().await?;
    let stderr = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(code), "{args:?}: {}: {stderr}", output.status);
    Ok((String::from_utf8(output.stdout)?, stderr))
}

/// Backs up `source` into the store of `target`, and starts `target` from it.
pub async fn migrate(source: &Cluster, target: &Cluster, env: &BTreeMap<String, String>) -> Result<()> {
    let (admin, store) = (source.node(1).admin(), target.node(1).settings().store);
    let (stdout, _) = headwater(0, &["backup", "--to", &store, "--admin", admin.base()], env).await?;
    ensure!(stdout.starts_with("backed up 2 streams"), "{stdout}");
    headwater_harness::eventually("the log line", || async {
        ensure!(source.node(1).log().contains("releasePin"), "the pin was not released");
        Ok(())
    })
    .await?;
    source.kill_all().await?;
    let (stdout, _) = headwater(0, &["verify", "--store", &store], env).await?;
    ensure!(stdout.starts_with("backup of 20") && stdout.contains("no damage"), "{stdout}");
    let restored = target.node(1).restore(&["--yes"], "").await?;
    ensure!(restored.status.success(), "{restored:?}");
    target.start_all().await
}

#[test]
fn a_cluster_moves_from_a_directory_to_s3_and_back() {
    run(async {
        let builder = || headwater_harness::cluster!().nodes(1).slow_eviction();
        let (first, s3) = tokio::try_join!(builder().start(), builder().store(Store::S3).prepare())?;
        let (last, client) = (builder().prepare().await?, first.client());
        let env = s3.store_proxy()?.environment(1);
        // More than one WAL segment and more than one run.
        let large = vec![b'x'; 3 << 20];
        for stream in ["/large", "/small"] {
            client.create(first.url(1, stream)).await?;
        }
        for _ in 0..3 {
            client.append(first.url(1, "/large"), large.clone()).await?;
        }
        client.append(first.url(1, "/small"), "file,").await?;
        migrate(&first, &s3, &env).await?;
        client.append(s3.url(1, "/small"), "s3").await?;
        migrate(&s3, &last, &env).await?;
        reads_everywhere(&last, "/large", &large.repeat(3)).await?;
        reads_everywhere(&last, "/small", b"file,s3").await?;

        files_below(&last.store_dir().join("data")).iter().try_for_each(|path| std::fs::write(path, ""))?;
        let (stdout, _) = headwater(1, &["verify", "--json", "--store", last.store_url()], &env).await?;
        let report: Value = serde_json::from_str(&stdout)?;
        ensure!(report["damaged_streams"] == json!(["/large", "/small"]), "{report}");

        let typo = last.dir().join("typo");
        let (_, stderr) =
            headwater(1, &["verify", "--store", &format!("file://{}", typo.display())], &env).await?;
        ensure!(stderr.contains("cannot read") && !typo.exists(), "{stderr}");
        headwater(2, &["backup", "--to", "memory://", "--admin", last.node(1).admin().base()], &env).await?;
        Ok(())
    });
}
