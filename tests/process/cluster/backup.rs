//! The `backup`, `verify` and `restore` commands across store types.

use anyhow::{Result, bail, ensure};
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
fn a_token_with_admin_backs_up_and_is_named_in_the_log() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).admin_token("operator").start().await?;
        let admin = cluster.node(1).admin();
        let with_token = |token: &str| {
            let variables = [("HEADWATER_ADMIN_URL", admin.base()), ("HEADWATER_ADMIN_TOKEN", token.trim())];
            BTreeMap::from(variables.map(|(name, value)| (name.to_owned(), value.to_owned())))
        };
        let create =
            ["token", "create", "--prefix", "/", "--allow", "admin", "--name", "night\u{202e} shift"];
        let (token, _) = headwater(0, &create, &with_token("operator")).await?;
        let id = token.split('_').nth(1).unwrap_or_default();

        let destination = tempfile::tempdir()?;
        let back_up = ["backup", "--to", &destination.path().display().to_string()];
        headwater(0, &back_up, &with_token(&token)).await?;
        headwater_harness::eventually("the log line", || async {
            let log = cluster.node(1).log();
            let is_named =
                |line: &str| ["releasePin", id, "night", "202e"].iter().all(|text| line.contains(text));
            ensure!(log.lines().any(is_named) && !log.contains(token.trim()), "{log}");
            Ok(())
        })
        .await?;

        headwater(0, &["token", "revoke", id], &with_token("operator")).await?;
        let (_, error) = headwater(1, &back_up, &with_token(&token)).await?;
        ensure!(error.contains("revoked"), "{error}");
        Ok(())
    });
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

#[test]
fn a_deleted_stream_outlives_later_runs_and_a_wrong_clock() {
    run(async {
        let builder = || headwater_harness::cluster!().nodes(1).slow_eviction();
        let (source, target) = tokio::try_join!(builder().start(), builder().prepare())?;
        let client = source.client();
        let env = BTreeMap::new();
        let admin = source.node(1).admin();
        let store = target.node(1).settings().store;
        let back_up = ["backup", "--json", "--to", &store, "--admin", admin.base()];

        client.create(source.url(1, "/a")).await?;
        client.append(source.url(1, "/a"), "precious").await?;
        headwater(0, &back_up, &env).await?;
        client.delete(source.url(1, "/a")).send().await?.expect(204)?;
        headwater(0, &back_up, &env).await?;
        let year_ahead = BTreeMap::from([("HEADWATER_FAULT_CLOCK_OFFSET_MS".into(), "31536000000".into())]);
        let summary: Value = serde_json::from_str(&headwater(0, &back_up, &year_ahead).await?.0)?;
        ensure!(summary["keep_ms"] == 7 * 86_400_000 && summary["pruned_objects"] == 0, "{summary}");

        let (listing, progress) = headwater(0, &["verify", "--store", &store], &env).await?;
        let states =
            Vec::from_iter(listing.lines().filter_map(|line| line.strip_prefix("state ")?.split_once(": ")));
        let [(first, "1 stream"), (second, "0 streams"), (third, "0 streams")] = states[..] else {
            bail!("{listing}");
        };
        let (before_checks, _) = progress.split_once("checking state").unwrap();
        ensure!([first, second, third].iter().all(|time| before_checks.contains(time)), "{progress}");

        // On a cluster's own store, and before the first state, nothing happens.
        let data = source.dir().join("unused");
        let restore = ["restore", "--yes", "--node-id", "1", "--data", data.to_str().unwrap()];
        for (code, store, at, message) in [
            (1, source.store_url(), first, "--at needs a backup"),
            (1, &store, "2001-01-01T02:00:00+02:00", "no state from before 2001-01-01T00:00:00.000Z"),
            (2, &store, "yesterday", "RFC 3339"),
        ] {
            let (_, stderr) =
                headwater(code, &[&restore[..], &["--store", store, "--at", at]].concat(), &env).await?;
            ensure!(stderr.contains(message), "{stderr}");
        }
        client.create(source.url(1, "/still-serving")).await?;

        for flag in ["--dry-run", "--yes"] {
            let output = target.node(1).restore(&["--at", first, flag], "").await?;
            ensure!(output.status.success(), "{output:?}");
            let stdout = String::from_utf8(output.stdout)?;
            let discarded =
                Vec::from_iter(stdout.lines().filter_map(|line| line.strip_prefix("discards the state of ")));
            ensure!(discarded == [second, third] && stdout.contains("restore a copy"), "{stdout}");
        }
        target.start_all().await?;
        reads_everywhere(&target, "/a", b"precious").await
    });
}
