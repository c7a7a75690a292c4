//! A single node whose data directory is a copy, a little behind or damaged. No peer can contradict it.

use super::auto_restore::{deploy_first, expect_refusal, restores, with_first};
use crate::harness::{ADMIN_PORT, Cluster, Container, Damage, Wal, machine, sleep_ms, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use headwater_node_admin_api::Exit;
use headwater_node_store::testing::{Fault, Op};
use http::Method;
use object_store::ObjectStoreExt;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

const WAL: &str = "s3://wal";

/// Starts node 1 on a host with the disk that it has.
async fn start(cluster: &mut Cluster, host: u64, auto_restore: bool) -> Result<Container> {
    cluster.world.kill(&machine(host));
    let mut container = cluster.container(host, 1, auto_restore);
    container.ready(cluster).await?;
    Ok(container)
}

/// Freezes a node on host 1, and starts a copy of its directory on host 2, which cannot reach it.
async fn hang_and_copy(cluster: &mut Cluster, auto_restore: bool) -> Result<[Container; 2]> {
    cluster.base_store_latency = Duration::from_millis(30);
    let first = start(cluster, 1, auto_restore).await?;
    cluster.create(1, "/a").await;
    cluster.append(1, "/a", "1").await;
    sleep_ms(2_000).await;
    first.set_frozen(true);
    cluster.copy_disk(1, 2);
    cluster.world.cut(&machine(1), &machine(2));
    let copy = start(cluster, 2, auto_restore).await?;
    cluster.append(2, "/a", "2").await;
    Ok([first, copy])
}

/// Checks that the original exits without acknowledging anything, and that the copy's state can be restored.
async fn wake_original(
    cluster: &mut Cluster,
    [mut first, copy]: [Container; 2],
    is_busy: bool,
) -> Result<()> {
    first.set_frozen(false);
    let woken = Instant::now();
    while is_busy && !first.has_exited() {
        let client = cluster.client();
        let append = client.post(url(1, "/a")).content_type("text/plain").body("lost").send();
        let (appended, created) = tokio::join!(append, client.put(url(1, "/lost")).send());
        for response in [appended, created].into_iter().flatten() {
            ensure!(response.status == 503, "{}", response.describe());
        }
        sleep_ms(100).await;
    }
    ensure!(first.wait().await? == Exit::Replaced);
    ensure!(woken.elapsed() < Duration::from_secs(10), "{:?}", woken.elapsed());

    cluster.append(2, "/a", "3").await;
    copy.kill(cluster);
    let _last = cluster.deploy(3).await?;
    ensure!(cluster.read(3, "/a").await == "123");
    ensure!(cluster.request(3, Method::HEAD, "/lost", "").await.status == 404);
    Ok(())
}

#[test]
fn a_hung_node_exits_after_its_copy_has_started() {
    for auto_restore in [false, true] {
        for is_busy in [false, true] {
            scenario(async |cluster| {
                let both = hang_and_copy(cluster, auto_restore).await?;
                ensure!(restores(cluster).await == 0);
                wake_original(cluster, both, is_busy).await
            });
        }
    }
}

#[test]
fn pruning_does_not_free_the_segment_number_of_a_hung_node() {
    scenario_on(Wal::Objects, async |cluster| {
        let [first, copy] = hang_and_copy(cluster, false).await?;
        // A repair prunes the archive.
        let mut snapshots = cluster.stored("meta/").await;
        snapshots.retain(|key, _| key.contains("/snapshots/"));
        cluster.objects.delete(&snapshots.keys().next().context("no snapshot")?.as_str().into()).await?;
        copy.stop().await?;
        ensure!(!cluster.stored("meta/").await.keys().any(|key| key.ends_with("/log/00000000000000000001")));
        let copy = start(cluster, 2, false).await?;
        wake_original(cluster, [first, copy], true).await
    });
}

#[test]
fn an_original_without_the_store_serves_no_stale_tail() {
    with_first(async |cluster, _first| {
        sleep_ms(2_000).await;
        cluster.copy_disk(1, 2);
        cluster.world.cut(&machine(1), &machine(2));
        let mut copy = cluster.restart_container(2);
        // Its lease is as fresh as it can be when the copy fences it.
        while cluster.stored("meta/").await.keys().all(|key| !key.contains("/fences/")) {
            sleep_ms(10).await;
        }
        cluster.set_store_cut(1, true);
        copy.ready(cluster).await?;
        cluster.append(2, "/a", "2").await;
        let response = cluster.request(1, Method::GET, "/a?offset=now", "").await;
        ensure!(response.status == 503, "{response:?}");
        Ok(())
    });
}

#[test]
fn one_of_two_copies_that_start_together_survives() {
    for auto_restore in [false, true] {
        scenario_on(Wal::Objects, async |cluster| {
            cluster.base_store_latency = Duration::from_millis(30);
            deploy_first(cluster).await?.stop().await?;
            cluster.copy_disk(1, 2);
            cluster.world.cut(&machine(1), &machine(2));
            let mut both = [1, 2].map(|host| cluster.container(host, 1, auto_restore));
            // With the flag, one that finds itself behind restores instead.
            sleep_ms(15_000).await;
            let mut acknowledged = "1".to_owned();
            for host in [1, 2] {
                let append =
                    cluster.client().post(url(host, "/a")).content_type("text/plain").body("x").send().await;
                if append.is_ok_and(|response| response.status == 204) {
                    acknowledged += "x";
                }
            }
            sleep_ms(40_000).await;
            both.sort_by_key(Container::has_exited);
            ensure!(!both[0].has_exited() && both[1].has_exited() && acknowledged == "1x", "{acknowledged}");
            ensure!(cluster.read(both[0].host, "/a").await == acknowledged);
            Ok(())
        });
    }
}

/// Leaves host 1 with a directory that has the whole archive, but lacks the first open of `/b`. Host 2 has the newest.
async fn fall_behind(cluster: &mut Cluster, auto_restore: bool) -> Result<()> {
    let first = start(cluster, 1, auto_restore).await?;
    if cluster.wal_store.is_none() {
        cluster.create(1, "/b").await;
    }
    sleep_ms(2_000).await;
    let old = cluster.world.disk(&machine(1)).image();
    let archive = cluster.stored("meta/").await;
    if cluster.wal_store.is_some() {
        cluster.create(1, "/b").await;
    }
    cluster.append(1, "/b", "1").await;
    first.kill(cluster);
    ensure!(cluster.stored("meta/").await == archive, "the open must not be archived yet");
    cluster.copy_disk(1, 2);
    cluster.world.disk(&machine(1)).restore(old);
    Ok(())
}

#[test]
fn a_directory_that_lacks_a_first_open_loses_nothing() {
    for wal_store in [None, Some(WAL)] {
        for auto_restore in [false, true] {
            scenario(async |cluster| {
                cluster.add_wal_store(WAL, Wal::Objects);
                cluster.wal_store = wal_store;
                fall_behind(cluster, auto_restore).await?;
                let mut host = 1;
                // The second attempt starts from what the first has added to the log.
                for _ in 0..if auto_restore { 0 } else { 2 } {
                    let error =
                        cluster.container(1, 1, false).wait().await.expect_err("it is behind").to_string();
                    ensure!(error.contains("is an older copy"), "{error}");
                    host = 2;
                }
                let _node = start(cluster, host, auto_restore).await?;
                ensure!(cluster.read(host, "/b").await == "1");
                Ok(())
            });
        }
    }
}

#[test]
fn an_older_directory_waits_until_its_wal_can_be_read() {
    scenario_on(Wal::Objects, async |cluster| {
        fall_behind(cluster, true).await?;
        cluster.faults.one_in(1, Op::Get, "wal/", Fault::Unavailable);
        let mut node = cluster.container(1, 1, true);
        sleep_ms(90_000).await;
        cluster.faults.clear();
        node.ready(cluster).await?;
        ensure!(restores(cluster).await == 1);
        ensure!(cluster.read(1, "/b").await == "1");
        Ok(())
    });
}

#[test]
fn a_damaged_directory_is_set_aside() {
    with_first(async |cluster, mut running| {
        let mut expected = "1".to_owned();
        for damage in Damage::all() {
            println!("{damage:?}");
            running.kill(cluster);
            cluster.damage_disk(1, damage);
            let before = restores(cluster).await;
            running = start(cluster, 1, true).await?;
            cluster.append(1, "/a", "x").await;
            expected += "x";
            ensure!(cluster.read(1, "/a").await == expected);
            let files = cluster.world.disk(&machine(1)).files();
            ensure!(files.iter().any(|file| file.starts_with("/data/set-aside")), "{files:?}");
            ensure!(restores(cluster).await == before + 1);
        }
        Ok(())
    });
}

#[test]
fn a_damaged_directory_stays_unless_the_store_can_replace_it() {
    with_first(async |cluster, first| {
        let older = cluster.copy_store();
        cluster.create(1, "/b").await;
        sleep_ms(1_000).await;
        first.stop().await?;
        let foreign = cluster.empty_store();
        cluster.set_store(2, Some(&foreign));
        cluster.deploy(2).await?.stop().await?;
        let without_archive = cluster.copy_store();
        for (key, _) in without_archive.contents().await {
            if key.contains("/snapshots/") {
                without_archive.objects.delete(&key.as_str().into()).await?;
            }
        }
        let stores = [
            (cluster.empty_store(), "holds no cluster"),
            (foreign, "cluster id mismatch"),
            (older, "older copy"),
            (without_archive, "is missing"),
        ];
        for damage in Damage::all().filter(|damage| damage.is_deleted()) {
            for (store, words) in &stores {
                cluster.copy_disk(1, 3);
                cluster.damage_disk(3, damage);
                cluster.set_store(3, Some(store));
                let disk = cluster.world.disk(&machine(3));
                let (files, contents) = (disk.files(), store.contents().await);
                let error = cluster.restart_container(3).wait().await.expect_err(words).to_string();
                ensure!(error.contains(words), "{damage:?}: {error}");
                let left = cluster.world.disk(&machine(3)).files();
                let is_kept = |file: &Path| left.iter().any(|other| other == file);
                ensure!(files.iter().all(|file| is_kept(file)), "{damage:?}: {left:?}");
                ensure!(store.contents().await == contents);
            }
        }
        Ok(())
    });
}

#[test]
fn a_wrong_setting_fences_nothing() {
    with_first(async |cluster, first| {
        cluster.world.cut(&machine(1), &machine(9));
        cluster.wal_store = Some("s3://missing");
        expect_refusal(cluster, "--wal-store").await?;
        cluster.wal_store = None;
        cluster.configure(|config| config.cluster.peer.set_port(ADMIN_PORT));
        expect_refusal(cluster, "peer listener").await?;
        cluster.append(1, "/a", "2").await;
        ensure!(first.stop().await? == Exit::Done);
        Ok(())
    });
}
