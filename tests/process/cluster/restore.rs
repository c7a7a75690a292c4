//! `headwater restore` on real processes. The simulation covers survivors, crashes and damage.

use super::backup::headwater;
use anyhow::{Result, ensure};
use headwater_harness::churn::Churn;
use headwater_harness::load::{Load, Shape};
use headwater_harness::postgres::{self, Postgres};
use headwater_harness::{
    Cluster, Node, Store, eventually, files_below, placed_stream, reads_everywhere, run,
};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::Output;
use std::time::Duration;

/// Checks the exit code and returns everything that the command printed.
fn expect_exit(output: Output, code: i32) -> Result<String> {
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.code() == Some(code), "{}: {text}", output.status);
    Ok(text)
}

fn store_contents(cluster: &Cluster) -> Result<Vec<(Vec<u8>, PathBuf)>> {
    files_below(&cluster.store_dir()).into_iter().map(|path| Ok((std::fs::read(&path)?, path))).collect()
}

async fn restore_under_load(store: Store) -> Result<()> {
    let cluster = headwater_harness::cluster!().store(store).start().await?;
    let pause = Duration::from_millis(20);
    let load = Load::start(&cluster, Shape { streams: 3, writers: 1, pause, ..Shape::default() }).await?;
    let mut churn =
        Churn::start(cluster.client(), cluster.nodes().iter().map(Node::base).collect(), "/churn", pause);
    churn.wait_for_deletes(10).await?;
    load.progress(30).await?;
    cluster.kill_all().await?;
    churn.stop();
    cluster.nodes().iter().try_for_each(Node::wipe)?;

    expect_exit(cluster.node(2).restore(&["--yes"], "").await?, 0)?;
    cluster.node(2).start().await?;
    churn.verify(&cluster.node(2).base()).await?;
    cluster.start_all().await?;
    eventually("three voters", || async {
        let status = cluster.node(1).admin().cluster().await?;
        ensure!(status["voters"].as_array().map(Vec::len) == Some(3), "{status}");
        Ok(())
    })
    .await?;
    load.progress(30).await?;
    load.verify(&cluster).await
}

#[test]
fn a_killed_and_erased_cluster_is_restored_from_a_directory() {
    run(restore_under_load(Store::File));
}

#[test]
fn a_killed_and_erased_cluster_is_restored_from_s3() {
    run(restore_under_load(Store::S3));
}

#[test]
fn restore_is_suggested_and_needs_confirmation() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).start().await?;
        let node = cluster.node(1);
        placed_stream(&cluster, node, "/a").await?;
        cluster.client().create(node.url("/later")).await?;
        super::damage::archive_changes(node).await?;
        let refusal = expect_exit(cluster.twin(1).await?.restore(&["--yes"], "").await?, 1)?;
        ensure!(refusal.contains("quorum"), "{refusal}");
        cluster.kill_all().await?;
        cluster.nodes().iter().try_for_each(Node::wipe)?;

        // A supervisor restarts the nodes with empty directories.
        cluster.nodes().iter().try_for_each(Node::spawn)?;
        eventually("the logs to name the command", || async {
            ensure!(cluster.nodes().iter().all(|it| it.log_since_start().contains("headwater restore")));
            Ok(())
        })
        .await?;
        cluster.kill_all().await?;
        // Node 1 keeps what its failed start left.
        cluster.node(2).wipe()?;

        let (before, empty) = (store_contents(&cluster)?, cluster.node(2));
        for (typed, expected) in [("", "--yes"), ("\n", "cancelled"), ("no\n", "cancelled")] {
            let refusal = expect_exit(empty.restore(&[], typed).await?, 1)?;
            ensure!(refusal.contains(expected), "{refusal}");
        }
        let (wals, aside) = (cluster.store_dir().join("files"), cluster.store_dir().join("aside"));
        std::fs::rename(&wals, &aside)?;
        let refusal = expect_exit(empty.restore(&["--yes"], "").await?, 1)?;
        ensure!(refusal.contains("WAL directory files/1/"), "{refusal}");
        std::fs::rename(aside, wals)?;
        let plan = expect_exit(empty.restore(&["--dry-run"], "").await?, 0)?;
        ensure!(plan.lines().any(|line| line.split_whitespace().eq(["streams", "2"])), "{plan}");
        ensure!(store_contents(&cluster)? == before, "the store was changed");
        ensure!(!empty.settings().data.exists(), "the data directory was created");

        let report = expect_exit(node.restore(&[], "y\n").await?, 0)?;
        ensure!(report.contains("headwater serve"), "{report}");
        cluster.start_all().await?;
        reads_everywhere(&cluster, "/a", b"first of /a\n").await
    });
}

#[test]
fn the_charts_job_is_suggested_and_refuses_while_any_node_responds() {
    run(async {
        let steps = "docs/kubernetes.md#restore";
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        let [first, second, survivor] = [1, 2, 3].map(|id| cluster.node(id));
        placed_stream(&cluster, first, "/a").await?;
        cluster.kill_all().await?;
        for node in cluster.nodes() {
            node.configure(|it| it.env.extend([("HEADWATER_HELM_RELEASE".into(), "prod".into())]));
        }
        first.wipe()?;
        second.wipe()?;

        cluster.nodes().iter().try_for_each(Node::spawn)?;
        eventually("the log to name the steps", || async {
            ensure!(first.log_since_start().contains(steps));
            Ok(())
        })
        .await?;
        first.kill().await?;
        second.kill().await?;
        first.wipe()?;
        second.wipe()?;

        let refusal = expect_exit(first.restore(&["--yes"], "").await?, 1)?;
        ensure!(refusal.contains("node 3 still responds") && refusal.contains(steps), "{refusal}");
        ensure!(!first.settings().data.exists(), "the data directory was created");
        survivor.kill().await?;
        expect_exit(first.restore(&["--yes"], "").await?, 0)?;

        // Its volume was not set aside.
        survivor.spawn()?;
        survivor.wait_exit(headwater_harness::REQUEST_TIMEOUT).await?;
        ensure!(survivor.log_since_start().contains(steps), "{}", survivor.last_lines(10));
        survivor.wipe()?;
        cluster.start_all().await?;
        reads_everywhere(&cluster, "/a", b"first of /a\n").await
    });
}

#[test]
fn the_charts_job_beside_a_live_pod_says_to_scale_to_zero() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        let by_hand = expect_exit(node.restore(&["--yes"], "").await?, 1)?;
        ensure!(by_hand.contains("Stop all nodes first") && !by_hand.contains("Scale"), "{by_hand}");

        node.configure(|it| it.env.extend([("HEADWATER_HELM_RELEASE".into(), "prod".into())]));
        let expect_refusal = async |cause: &str| -> Result<()> {
            let refusal = expect_exit(node.restore(&["--yes"], "").await?, 1)?;
            let texts = [cause, "Scale to zero first", "docs/kubernetes.md#restore"];
            ensure!(
                texts.iter().all(|text| refusal.contains(text)) && !refusal.contains("--data"),
                "{refusal}"
            );
            Ok(())
        };
        expect_refusal("in use by another process").await?;

        let data = node.settings().data;
        node.configure(|it| it.data = cluster.dir().join("empty"));
        expect_refusal("has a quorum").await?;

        node.kill().await?;
        node.configure(|it| it.data = data);
        expect_refusal("never overwrites").await
    });
}

#[test]
fn verify_backup_and_restore_read_a_wal_store_in_postgres() {
    run(async {
        let database = Postgres::start().await?;
        let builder = || headwater_harness::cluster!().nodes(1).slow_eviction();
        let cluster = builder().each(database.as_wal_store("wal")).start().await?;
        let (node, copy, env) = (cluster.node(1), builder().prepare().await?, database.environment());
        placed_stream(&cluster, node, "/a").await?;
        let admin = node.admin();
        headwater(0, &["backup", "--to", copy.store_url(), "--admin", admin.base()], &env).await?;
        placed_stream(&cluster, node, "/b").await?;
        cluster.kill_all().await?;
        node.wipe()?;

        let verify = ["verify", "--store", cluster.store_url()];
        headwater(0, &verify, &env).await?;
        let (_, refusal) = headwater(1, &["verify", "--store", &database.url("wal")], &env).await?;
        ensure!(refusal.contains("is a WAL store"), "{refusal}");
        // The database moves to another address.
        let moved = database.copy().await?;
        database.stop().await?;
        let (url, before) = (moved.url("wal"), store_contents(&cluster)?);
        let (verified, restored) =
            tokio::try_join!(headwater(1, &verify, &env), node.restore(&["--yes"], ""))?;
        for refusal in [verified.1, expect_exit(restored, 1)?] {
            ensure!(refusal.contains("--wal-store") && refusal.contains("--allow-missing-wals"), "{refusal}");
            ensure!(!refusal.contains(postgres::PASSWORD), "{refusal}");
        }
        let plan = node.restore(&["--dry-run", "--allow-missing-wals", "--json"], "").await?;
        let plan: Value = serde_json::from_slice(&plan.stdout)?;
        ensure!(plan["loss"]["streams"][0] == json!("/a"), "{plan}");
        ensure!(store_contents(&cluster)? == before, "the store was changed");

        headwater(0, &[&verify[..], &["--wal-store", &url]].concat(), &env).await?;
        node.configure(moved.as_wal_store("wal"));
        let (original, backup) =
            tokio::try_join!(node.restore(&["--yes"], ""), copy.node(1).restore(&["--yes"], ""))?;
        expect_exit(original, 0)?;
        expect_exit(backup, 0)?;
        tokio::try_join!(cluster.start_all(), copy.start_all())?;
        reads_everywhere(&cluster, "/a", b"first of /a\n").await?;
        reads_everywhere(&cluster, "/b", b"first of /b\n").await?;
        reads_everywhere(&copy, "/a", b"first of /a\n").await
    });
}

#[test]
fn a_running_node_leaves_no_gap_in_a_database_that_went_back_in_time() {
    run(async {
        let database = Postgres::start().await?;
        let builder = headwater_harness::cluster!().nodes(1).slow_eviction();
        let cluster = builder.each(database.as_store("main")).start().await?;
        let (node, client) = (cluster.node(1), cluster.client());
        client.create(node.url("/kept")).await?;
        let older = database.copy().await?;
        client.create(node.url("/lost")).await?;
        database.replace_with(&older).await?;
        // The node may exit before it responds.
        let created = client.put(node.url("/later")).send().await;
        ensure!(!created.is_ok_and(|response| response.status.is_success()), "the create was acknowledged");
        let verify = ["verify", "--store", &database.url("main")];
        let (report, _) = headwater(0, &verify, &database.environment()).await?;
        ensure!(report.contains(": 1 stream,"), "{report}");
        Ok(())
    });
}

#[test]
fn restoring_a_copy_does_not_seal_a_wal_store_in_use() {
    run(async {
        let builder = || headwater_harness::cluster!().nodes(1).slow_eviction();
        let (cluster, copy) = (builder().prepare().await?, builder().prepare().await?);
        let url = format!("file://{}/wal", cluster.dir().display());
        cluster.node(1).configure(|settings| settings.args.push(format!("--wal-store={url}")));
        cluster.start_all().await?;
        let load = Load::start(&cluster, Shape::default()).await?;
        load.progress(10).await?;
        cluster.node(1).pause()?;
        headwater_harness::node::copy_dir(&cluster.store_dir(), &copy.store_dir())?;
        // The rehearsal cannot reach the original's nodes.
        for peer in
            files_below(&copy.store_dir()).iter().filter(|file| file.to_string_lossy().contains("/peers/"))
        {
            std::fs::remove_file(peer)?;
        }
        for flag in ["--dry-run", "--yes"] {
            let refusal = expect_exit(copy.node(1).restore(&[flag], "").await?, 1)?;
            ensure!(refusal.contains(&url) && refusal.contains("`main-store`"), "{refusal}");
        }

        // Without the record, as under an earlier release, only the growth of the WAL shows the original.
        std::fs::remove_file(cluster.dir().join("wal/main-store"))?;
        let plan = copy.node(1).restore(&["--dry-run"], "").await?;
        cluster.node(1).resume()?;
        let plan = String::from_utf8(plan.stdout)?;
        ensure!(plan.contains(&format!("seals the WAL store {url}")), "{plan}");

        let refusal = expect_exit(copy.node(1).restore(&["--yes"], "").await?, 1)?;
        ensure!(refusal.contains(&url) && refusal.contains("still writing"), "{refusal}");
        load.progress(10).await?;
        load.verify(&cluster).await
    });
}

#[test]
fn a_stop_repairs_the_id_of_a_directory_unless_it_is_another_clusters() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let node = cluster.node(1);
        super::damage::archive_changes(node).await?;
        let file = cluster.store_dir().join("cluster");
        let own = std::fs::read_to_string(&file)?;
        std::fs::remove_file(&file)?;
        node.terminate().await?;
        ensure!(std::fs::read_to_string(&file)? == own);

        node.start().await?;
        let foreign = "7".repeat(32);
        std::fs::write(&file, &foreign)?;
        node.terminate().await?;
        ensure!(std::fs::read_to_string(&file)? == foreign);
        Ok(())
    });
}
