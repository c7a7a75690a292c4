//! A single node whose store loses or corrupts a metadata object.

use super::auto_restore::{deploy_first, with_first};
use crate::harness::{Cluster, Container, StoreLocation, Wal, machine, sleep_ms, url};
use crate::scenarios::scenario_on;
use anyhow::{Context, Result, ensure};
use headwater_node_admin_api::Exit;
use headwater_node_archive::current_cluster;
use headwater_node_store::testing::{Fault, Op};
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Longer than the interval at which a node checks its store.
const AUDIT_MS: u64 = 190_000;

/// What happens to an object.
#[derive(Clone, Copy, Debug)]
enum Loss {
    Deleted,
    /// The lowest bit of a digit, if it has one. So an id becomes another valid id.
    LowBit,
    /// The highest bit of the last byte.
    HighBit,
}

impl Loss {
    async fn inflict(self, objects: &InMemory, key: &str) -> Result<()> {
        // A node that has started since may have deleted it.
        let Ok(found) = objects.get(&key.into()).await else { return Ok(()) };
        let mut bytes = found.bytes().await?.to_vec();
        let (at, bit) = match self {
            Loss::Deleted => return Ok(objects.delete(&key.into()).await?),
            Loss::LowBit => (bytes.iter().position(u8::is_ascii_digit).unwrap_or(0), 1),
            Loss::HighBit => (bytes.len() - 1, 0x80),
        };
        bytes[at] ^= bit;
        objects.put(&key.into(), bytes.into()).await?;
        Ok(())
    }
}

async fn segments(cluster: &Cluster) -> Result<Vec<String>> {
    let log = format!("{}log/", latest_archive(cluster).await?);
    Ok(cluster.stored(&log).await.into_keys().collect())
}

/// Writes a segment for each of `count` new streams.
async fn grow_archive(cluster: &Cluster, count: usize) -> Result<Vec<String>> {
    for number in 0..count {
        cluster.create(1, &format!("/{number}")).await;
    }
    sleep_ms(15_000).await;
    let segments = segments(cluster).await?;
    ensure!(segments.len() >= count, "{} segments", segments.len());
    Ok(segments)
}

/// Checks that a container with an empty disk has the first stream.
async fn expect_restore(cluster: &mut Cluster) -> Result<()> {
    let _restored = cluster.deploy(9).await?;
    ensure!(cluster.read(9, "/a").await == "1");
    Ok(())
}

async fn latest_archive(cluster: &Cluster) -> Result<String> {
    let id = current_cluster(&cluster.store(&cluster.world.env("operator"))).await?;
    Ok(format!("meta/{}/", id.context("no cluster")?))
}

async fn keys(store: &StoreLocation) -> BTreeSet<String> {
    store.contents().await.into_iter().map(|(key, _)| key).collect()
}

/// Checks that no start and no restore changes a store that has lost `key`, and follows their remedy.
async fn refuse_and_repair(cluster: &mut Cluster, key: &str, loss: Loss) -> Result<()> {
    // The last requests of a stopped node may still be in flight.
    sleep_ms(1_000).await;
    let text = cluster.stored(key).await.remove(key).context("no such object")?;
    loss.inflict(&cluster.objects, key).await?;
    let before = cluster.copy_store().contents().await;
    let mut errors = vec![cluster.new_container(9).wait().await.expect_err("with the flag").to_string()];
    cluster.erase(&machine(9));
    errors.push(cluster.container(9, 1, false).wait().await.expect_err("without the flag").to_string());
    cluster.erase(&machine(9));
    errors.push(cluster.plan_restore(&machine(9), 1).await.err().context("a manual restore")?.to_string());
    let remedy = format!("Create it again with the text {}", str::from_utf8(&text)?.trim());
    for error in errors {
        ensure!(error.contains(&format!("object {key} ")) && error.contains(&remedy), "{error}");
    }
    let after = cluster.copy_store().contents().await;
    ensure!(after == before, "{before:?} has become {after:?}");
    cluster.objects.put(&key.into(), text.into()).await?;
    Ok(())
}

#[test]
fn a_store_without_its_latest_generation_is_refused_until_that_is_put_back() {
    with_first(async |cluster, first| {
        first.stop().await?;
        for loss in [Loss::Deleted, Loss::LowBit, Loss::HighBit] {
            refuse_and_repair(cluster, "cluster", loss).await?;
        }

        // A manual restore keeps the earlier archive, from which the store could be restored again.
        cluster.erase(&machine(2));
        let plan = cluster.plan_restore(&machine(2), 1).await?;
        cluster.run_restore(plan).await?;
        let mut second = cluster.restart_container(2);
        second.ready(cluster).await?;
        cluster.append(2, "/a", "2").await;
        second.stop().await?;
        refuse_and_repair(cluster, "generations/1", Loss::Deleted).await?;

        let third = cluster.deploy(3).await?;
        cluster.append(3, "/a", "3").await;
        sleep_ms(2_000).await;
        third.stop().await?;
        for loss in [Loss::Deleted, Loss::LowBit, Loss::HighBit] {
            refuse_and_repair(cluster, "generations/2", loss).await?;
        }
        refuse_and_repair(cluster, "cluster", Loss::Deleted).await?;

        // An earlier generation is not needed to find the latest.
        cluster.objects.delete(&"generations/1".into()).await?;
        let _last = cluster.deploy(4).await?;
        ensure!(cluster.read(4, "/a").await == "123");
        Ok(())
    });
}

#[test]
fn data_objects_alone_keep_a_store_from_being_bootstrapped() {
    with_first(async |cluster, first| {
        first.stop().await?;
        for key in cluster.stored("").await.into_keys().filter(|key| !key.starts_with("data/")) {
            cluster.objects.delete(&key.as_str().into()).await?;
        }
        let error = cluster.new_container(2).wait().await.expect_err("it has data").to_string();
        ensure!(error.contains("object cluster") && error.contains("Put it back"), "{error}");
        Ok(())
    });
}

/// A store after one restore and a clean stop, and the disk of its last container.
struct Stopped {
    store: StoreLocation,
    host: u64,
    metadata_keys: Vec<String>,
}

impl Stopped {
    async fn prepare(cluster: &mut Cluster, first: Container) -> Result<Stopped> {
        first.stop().await?;
        let second = cluster.deploy(2).await?;
        cluster.append(2, "/a", "2").await;
        cluster.create(2, "/b").await;
        cluster.append(2, "/b", "3").await;
        cluster.create(2, "/empty").await;
        sleep_ms(12_000).await;
        second.stop().await?;
        let mut metadata_keys = Vec::from_iter(cluster.stored("").await.into_keys());
        metadata_keys.retain(|key| !key.starts_with("data/") && !key.starts_with("wal/"));
        ensure!(metadata_keys.len() >= 12, "{metadata_keys:?}");
        Ok(Stopped { store: cluster.copy_store(), host: 2, metadata_keys })
    }

    /// Gives hosts 3 and 4 a store of their own, and host 3 the disk.
    fn fork(&self, cluster: &mut Cluster) -> StoreLocation {
        let mut store = self.store.clone();
        store.objects = Arc::new(self.store.objects.fork());
        cluster.set_store(3, Some(&store));
        cluster.set_store(4, Some(&store));
        cluster.copy_disk(self.host, 3);
        store
    }
}

async fn expect_streams(cluster: &Cluster, host: u64) -> Result<()> {
    for (path, content) in [("/a", "12"), ("/b", "3"), ("/empty", "")] {
        ensure!(cluster.read(host, path).await == content, "{path}");
    }
    Ok(())
}

#[test]
fn a_clean_stop_repairs_the_loss_of_any_metadata_object() {
    stop_after(Loss::Deleted);
}

#[test]
fn a_clean_stop_repairs_a_flipped_bit_in_any_metadata_object() {
    stop_after(Loss::LowBit);
    stop_after(Loss::HighBit);
}

fn stop_after(loss: Loss) {
    with_first(async |cluster, first| {
        let stopped = Stopped::prepare(cluster, first).await?;
        for key in &stopped.metadata_keys {
            println!("{loss:?}: {key}");
            let store = stopped.fork(cluster);
            let mut running = cluster.restart_container(3);
            running.ready(cluster).await?;
            loss.inflict(&store.objects, key).await?;
            cluster.create(3, "/later").await;
            ensure!(running.stop().await? == Exit::Done);
            let is_free_number = matches!(loss, Loss::Deleted) && key.contains("/log/");
            ensure!(!(is_free_number && keys(&store).await.contains(key)), "it was created again");

            let next = cluster.deploy(4).await?;
            expect_streams(cluster, 4).await?;
            cluster.read(4, "/later").await;
            next.kill(cluster);
        }
        Ok(())
    });
}

#[test]
fn a_start_without_any_one_metadata_object_serves_everything_or_deletes_nothing() {
    start_after(Loss::Deleted);
}

#[test]
fn a_start_with_any_one_corrupt_metadata_object_serves_everything_or_deletes_nothing() {
    start_after(Loss::LowBit);
    start_after(Loss::HighBit);
}

fn start_after(loss: Loss) {
    with_first(async |cluster, first| {
        let stopped = Stopped::prepare(cluster, first).await?;
        let mut refusals = 0;
        for key in &stopped.metadata_keys {
            for host in [3, 4] {
                println!("{loss:?}: {key}, host {host}");
                let store = stopped.fork(cluster);
                loss.inflict(&store.objects, key).await?;
                let before = keys(&store).await;
                let mut started =
                    if host == 3 { cluster.restart_container(3) } else { cluster.new_container(4) };
                if let Err(error) = started.ready(cluster).await {
                    ensure!(started.has_exited(), "{error}");
                    ensure!(keys(&store).await.is_superset(&before), "{error}");
                    refusals += 1;
                    continue;
                }
                // Long enough to delete orphans.
                sleep_ms(12_000).await;
                expect_streams(cluster, host).await?;
                started.kill(cluster);
            }
        }
        ensure!((1..2 * stopped.metadata_keys.len()).contains(&refusals), "{refusals} refusals");
        Ok(())
    });
}

#[test]
fn a_running_node_repairs_and_reports_a_loss() {
    with_first(async |cluster, first| {
        // Nothing else shows that the last segment was ever there.
        let archive = latest_archive(cluster).await?;
        let segments = cluster.stored(&format!("{archive}log/")).await;
        let last = segments.keys().last().context("no segment")?;
        let snapshots = cluster.stored(&format!("{archive}snapshots/")).await;
        for key in snapshots.keys().chain([last]) {
            cluster.objects.delete(&key.as_str().into()).await?;
        }
        cluster.objects.delete(&"cluster".into()).await?;
        sleep_ms(AUDIT_MS).await;
        let (codes, all) = cluster.diagnose(1).await?;
        ensure!(codes.len() == 1 && all.contains("deletes"), "{all}");

        first.kill(cluster);
        let _second = cluster.deploy(2).await?;
        ensure!(cluster.read(2, "/a").await == "1");
        Ok(())
    });
}

#[test]
fn an_idle_node_reads_back_a_long_archive_at_a_bounded_rate() {
    with_first(async |cluster, first| {
        let segments = grow_archive(cluster, 20).await?;
        sleep_ms(AUDIT_MS).await;
        // The first round has read them all, and each later one reads seven.
        Loss::HighBit.inflict(&cluster.objects, &segments[7]).await?;
        sleep_ms(AUDIT_MS).await;
        ensure!(cluster.diagnose(1).await?.0.is_empty());
        sleep_ms(AUDIT_MS).await;
        let (codes, all) = cluster.diagnose(1).await?;
        ensure!(codes == ["store_loses_objects"] && all.contains(&segments[7]), "{all}");
        first.kill(cluster);
        expect_restore(cluster).await
    });
}

#[test]
fn a_stop_reads_back_and_repairs_the_longest_archive_in_five_seconds() {
    with_first(async |cluster, first| {
        let segments = grow_archive(cluster, 480).await?;
        Loss::HighBit.inflict(&cluster.objects, &segments[segments.len() - 1]).await?;
        let started = Instant::now();
        ensure!(first.stop().await? == Exit::Done);
        ensure!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
        expect_restore(cluster).await
    });
}

#[test]
fn damage_is_an_error_until_it_is_repaired() {
    with_first(async |cluster, first| {
        let snapshots = format!("{}snapshots/", latest_archive(cluster).await?);
        for key in cluster.stored(&snapshots).await.keys() {
            Loss::HighBit.inflict(&cluster.objects, key).await?;
        }
        cluster.faults.one_in(1, Op::Put, &snapshots, Fault::Denied);
        sleep_ms(AUDIT_MS).await;
        let (codes, all) = cluster.diagnose(1).await?;
        ensure!(
            codes.contains(&"archive_damaged".to_owned()) && all.contains("keep the nodes running"),
            "{all}"
        );
        cluster.faults.clear();
        sleep_ms(AUDIT_MS).await;
        let (codes, all) = cluster.diagnose(1).await?;
        ensure!(codes == ["store_loses_objects"], "{all}");
        first.kill(cluster);
        expect_restore(cluster).await
    });
}

#[test]
fn a_successor_with_the_state_continues_after_a_corrupt_last_segment() {
    for how in ["restart", "copy", "takeover"] {
        with_first(async |cluster, first| {
            println!("{how}");
            let last = grow_archive(cluster, 1).await?.pop().context("no segment")?;
            Loss::HighBit.inflict(&cluster.objects, &last).await?;
            let mut next = match how {
                "restart" => {
                    first.stop().await?;
                    let last = segments(cluster).await?.pop().context("no segment")?;
                    Loss::HighBit.inflict(&cluster.objects, &last).await?;
                    cluster.restart_container(1)
                }
                "copy" => {
                    first.kill(cluster);
                    cluster.copy_disk(1, 2);
                    cluster.restart_container(2)
                }
                _ => cluster.new_container(2),
            };
            next.ready(cluster).await?;
            cluster.create(next.host, "/later").await;
            sleep_ms(5_000).await;
            ensure!(next.stop().await? == Exit::Done);
            expect_restore(cluster).await
        });
    }
}

#[test]
fn a_corrupt_fence_or_seal_still_stops_a_node() {
    for announcement in ["fences", "superseded"] {
        with_first(async |cluster, first| {
            let archive = latest_archive(cluster).await?;
            let next = grow_archive(cluster, 1).await?.len();
            let key = match announcement {
                "fences" => format!("{archive}fences/{next:020}"),
                _ => format!("{archive}superseded"),
            };
            for key in [key, format!("{archive}log/{next:020}")] {
                cluster.objects.put(&key.into(), "corrupt".into()).await?;
            }
            let response = cluster.client().put(url(first.host, "/lost")).send().await;
            ensure!(!response.is_ok_and(|response| response.status == 201));
            ensure!(segments(cluster).await?.len() == next + 1, "it has passed the {announcement}");
            Ok(())
        });
    }
}

#[test]
fn a_clean_stop_repairs_the_ids_of_a_wal_store() {
    scenario_on(Wal::Objects, async |cluster| {
        let wal_store = cluster.add_wal_store("s3://wal", Wal::Objects);
        cluster.wal_store = Some("s3://wal");
        let first = deploy_first(cluster).await?;
        Loss::HighBit.inflict(&wal_store.objects, "cluster").await?;
        Loss::LowBit.inflict(&wal_store.objects, "wal-store").await?;
        first.stop().await?;
        expect_restore(cluster).await
    });
}

#[test]
fn a_directory_without_its_position_replaces_the_last_segments() {
    with_first(async |cluster, first| {
        let segments = grow_archive(cluster, 3).await?;
        first.kill(cluster);
        for key in &segments[2..] {
            Loss::Deleted.inflict(&cluster.objects, key).await?;
        }
        let error = cluster.restart_container(1).wait().await.expect_err("it looks older").to_string();
        ensure!(error.contains("older copy"), "{error}");
        cluster.world.disk(&machine(1)).delete("/data/archived".as_ref());
        let mut second = cluster.restart_container(1);
        second.ready(cluster).await?;
        second.stop().await?;
        expect_restore(cluster).await
    });
}

#[test]
fn a_replaced_node_does_not_repair_the_archive_that_its_successor_has_deleted() {
    with_first(async |cluster, first| {
        let archive = latest_archive(cluster).await?;
        sleep_ms(2_000).await;
        first.set_frozen(true);
        let _second = cluster.deploy(2).await?;
        sleep_ms(AUDIT_MS).await;
        let fences = cluster.stored(&archive).await;
        ensure!(fences.len() == 2, "{:?}", fences.keys());
        first.set_frozen(false);
        first.stop().await?;
        ensure!(cluster.stored(&archive).await == fences);
        Ok(())
    });
}

#[test]
fn a_wal_shows_that_the_last_segments_are_lost() {
    with_first(async |cluster, first| {
        sleep_ms(2_000).await;
        let log = format!("{}log/", latest_archive(cluster).await?);
        let before = cluster.stored(&log).await;
        cluster.create(1, "/b").await;
        cluster.append(1, "/b", "2").await;
        first.kill(cluster);
        for key in cluster.stored(&log).await.into_keys().filter(|key| !before.contains_key(key)) {
            cluster.objects.delete(&key.as_str().into()).await?;
        }
        let error = cluster.new_container(2).wait().await.expect_err("/b is lost").to_string();
        ensure!(error.contains("lost its last segments") && error.contains("--older-copy"), "{error}");

        cluster.erase(&machine(2));
        let plan = cluster.plan_restore(&machine(2), 1).await?;
        cluster.run_restore(plan.older_copy()).await?;
        let mut second = cluster.restart_container(2);
        second.ready(cluster).await?;
        ensure!(cluster.read(2, "/a").await == "1");
        Ok(())
    });
}
