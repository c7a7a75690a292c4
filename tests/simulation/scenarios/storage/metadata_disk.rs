//! The metadata is on each node's disk. A bad disk stops the node and deletes nothing.

use crate::harness::{BINARY, Cluster, NODES, Wal, machine, sleep_ms, until, url};
use crate::scenarios::operations::diagnosis::activate_probe;
use crate::scenarios::scenario_on;
use anyhow::{Context, Result, anyhow, ensure};
use futures_util::future::try_join_all;
use headwater_node_metadata::storage::{Changes, Order};
use headwater_node_metadata_disk::{Engine, Options};
use headwater_node_store::testing::{Fault, Op};
use http::Method;
use serde_json::json;
use std::ops::Bound;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

const STREAMS: u64 = 300;
/// The first bytes of the keys of two tables.
const NAMES: u8 = 6;
const REFERENCES: u8 = 8;

fn name(number: u64) -> String {
    format!("/idle/{number:0100}")
}

/// Creates streams that each have a data object, and waits until they have left the memory.
async fn fill(cluster: &Cluster, nodes: &[u64]) -> Result<()> {
    let client = cluster.client();
    let create =
        |number| client.put(url(1, &name(number))).content_type(BINARY).body(number.to_string()).create();
    try_join_all((0..STREAMS).map(create)).await?;
    for node in nodes {
        until(|| cluster.parts(*node).metadata.view().pending_rows() <= 20).await;
    }
    Ok(())
}

fn engine(cluster: &Cluster, node: u64) -> Result<PathBuf> {
    let mut files = cluster.world.disk(&machine(node)).files().into_iter();
    let is_engine = |path: &PathBuf| {
        path.starts_with("/data/snapshots") && path.extension().is_some_and(|it| it == "redb")
    };
    files.find(is_engine).context("no engine")
}

/// Flips a bit in each page with the name of a stream, which a start does not read.
fn flip_bits(cluster: &Cluster, node: u64) -> Result<()> {
    let name = name(STREAMS / 2);
    cluster.world.disk(&machine(node)).damage(&engine(cluster, node)?, |bytes| {
        for page in bytes.chunks_mut(4_096) {
            if let Some(at) = page.windows(name.len()).position(|it| it == name.as_bytes()) {
                page[at + name.len() - 1] ^= 0x40;
            }
        }
    });
    Ok(())
}

/// Removes rows from the engine of a stopped node. As after a lost write, every checksum is valid.
fn lose_rows(cluster: &Cluster, node: u64, table: u8) -> Result<()> {
    let opened = Engine::open(&cluster.world.env(&machine(node)), engine(cluster, node)?, Options::default());
    let (engine, base, note) = opened.map_err(|failure| anyhow!(failure.cause))?;
    let mut changes = Changes { base: Some(base.clone()), ..Changes::default() };
    base.scan((Bound::Included(&[table]), Bound::Unbounded), Order::Ascending, &mut |(key, _)| {
        changes.rows.insert(key, None);
        changes.rows.len() < 20
    });
    engine.commit(changes, &note)?;
    Ok(())
}

async fn expect_everything(cluster: &Cluster, node: u64) -> Result<()> {
    // Garbage collection has had its turn.
    sleep_ms(90_000).await;
    ensure!(cluster.stored("data/").await.len() as u64 == STREAMS, "data objects were deleted");
    for number in (0..STREAMS).step_by(10) {
        ensure!(cluster.read(node, &name(number)).await == number.to_string());
    }
    let files = cluster.world.disk(&machine(node)).files();
    ensure!(!files.iter().any(|path| path.ends_with("damaged.redb")), "the damaged file was kept");
    cluster.assert_converged().await;
    Ok(())
}

/// Asks for a stream, which must stop the node instead of getting a response.
async fn expect_stop(cluster: &mut Cluster, node: u64) -> Result<()> {
    let response = cluster.client().get(url(node, &name(STREAMS / 2))).send().await;
    ensure!(response.is_err(), "{}", response?.describe());
    cluster.wait_for_crash(node).await;
    Ok(())
}

#[test]
fn a_node_with_a_flipped_bit_stops_and_repairs_itself_from_a_peer() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start_three(3).await?;
        fill(cluster, &NODES).await?;
        cluster.stop(2).await;
        flip_bits(cluster, 2)?;
        cluster.restart(2).await?;
        expect_stop(cluster, 2).await?;
        cluster.restart(2).await?;
        ensure!(cluster.parts(2).metadata.status().counters.states_taken == 1);
        expect_everything(cluster, 2).await
    });
}

#[test]
fn a_single_node_with_read_errors_stops_and_repairs_itself_from_the_archive() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        fill(cluster, &[1]).await?;
        cluster.stop(1).await;
        cluster.start(1).await;
        cluster.world.disk(&machine(1)).fail_reads("snapshots");
        expect_stop(cluster, 1).await?;
        cluster.start(1).await;
        expect_everything(cluster, 1).await
    });
}

#[test]
fn a_single_node_repairs_itself_although_its_snapshot_is_ahead_of_the_archive() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.configure(|config| config.cluster.snapshot_every = 5);
        cluster.start(1).await;
        sleep_ms(2_000).await;
        cluster.faults.one_in(1, Op::Put, "meta/", Fault::Unavailable);
        for number in 0..60 {
            cluster.create(1, &name(number)).await;
        }
        cluster.kill(1);
        // A start must not purge the log either, before it knows how far the archive is.
        cluster.try_start(cluster.config(1)).await?;
        sleep_ms(2_000).await;
        cluster.kill(1);
        sleep_ms(1_000).await;
        cluster.faults.clear();
        cluster.world.disk(&machine(1)).damage(&engine(cluster, 1)?, |bytes| bytes.fill(0));

        let started = Instant::now();
        cluster.start(1).await;
        ensure!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
        for number in 0..60 {
            ensure!(
                cluster.follow_retrying(1, Method::HEAD, &name(number), "").await.status == 200,
                "{number} is lost"
            );
        }
        Ok(())
    });
}

#[test]
fn a_leader_that_has_lost_references_deletes_no_object_and_repairs_itself() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start_three(3).await?;
        fill(cluster, &NODES).await?;
        // The objects are those of its first session, whose orphans each new leader collects.
        cluster.stop(1).await;
        lose_rows(cluster, 1, REFERENCES)?;
        cluster.restart(1).await?;
        let leader = cluster.wait_for_leader().await;
        ensure!(leader != 1);
        // The leader hands over to the longest log, so the third node must fall behind.
        let third = if leader == 2 { 3 } else { 2 };
        cluster.world.cut(&machine(leader), &machine(third));
        cluster.stop(leader).await;
        cluster.world.heal(&machine(leader), &machine(third));
        cluster.restart(leader).await?;
        cluster.wait_for_crash(1).await;
        cluster.restart(1).await?;
        ensure!(cluster.parts(1).metadata.status().counters.states_taken == 1);
        expect_everything(cluster, 1).await
    });
}

#[test]
fn a_node_that_has_lost_names_archives_no_snapshot_and_repairs_itself() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        fill(cluster, &[1]).await?;
        cluster.stop(1).await;
        lose_rows(cluster, 1, NAMES)?;
        cluster.start(1).await;
        cluster.client().get(url(1, &name(0))).send().await?.expect(404)?;
        // Enough segments to make a snapshot due. The node may stop before the last.
        for number in 0..600 {
            if cluster.api(1).set_node(1, &json!({ "slots": 1 + number % 2 })).await.is_err() {
                break;
            }
        }
        cluster.wait_for_crash(1).await;
        cluster.start(1).await;
        expect_everything(cluster, 1).await
    });
}

#[test]
fn a_refused_stream_stays_refused_after_a_repair_from_the_archive() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        activate_probe(cluster, "refuse /refused").await?;
        cluster.client().create(url(1, "/refused")).await?;
        let expect_refusal = async |cluster: &Cluster| {
            let client = cluster.client();
            let response = client.post(url(1, "/refused")).content_type(BINARY).body("x").send().await?;
            ensure!(
                response.status == 503 && response.text().contains("refused by"),
                "{}",
                response.describe()
            );
            Ok(())
        };
        expect_refusal(cluster).await?;
        fill(cluster, &[1]).await?;
        cluster.kill(1);
        cluster.world.disk(&machine(1)).delete(&engine(cluster, 1)?);
        cluster.restart(1).await?;
        cluster.append_with_retry(1, &name(0), "x").await?;
        expect_refusal(cluster).await
    });
}

#[test]
fn all_nodes_repair_their_lost_or_truncated_engines_together() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start_three(3).await?;
        fill(cluster, &NODES).await?;
        NODES.into_iter().for_each(|node| cluster.power_cut(node));
        let disk = |node| cluster.world.disk(&machine(node));
        disk(1).delete(&engine(cluster, 1)?);
        disk(2).damage(&engine(cluster, 2)?, |bytes| bytes.truncate(20_000));
        disk(3).damage(&engine(cluster, 3)?, |bytes| bytes.fill(0));
        let starting = NODES.map(|node| cluster.launch(&machine(node), cluster.config(node)));
        try_join_all(starting).await?.into_iter().for_each(|running| cluster.adopt(running));
        expect_everything(cluster, 1).await
    });
}

#[test]
fn a_repair_uses_the_room_of_the_damaged_file() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start_three(3).await?;
        fill(cluster, &NODES).await?;
        cluster.stop(2).await;
        let disk = cluster.world.disk(&machine(2));
        let mut image = disk.image();
        image.insert(engine(cluster, 2)?, vec![0; 4 << 20]);
        disk.restore(image);
        disk.set_free_space(Some(64 << 10));
        cluster.restart(2).await?;
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn a_power_cut_at_any_flush_of_the_engine_needs_no_repair() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        fill(cluster, &[1]).await?;
        let (first, mut created) = (engine(cluster, 1)?, Vec::new());
        for syncs in 0..12 {
            for number in 0..12 {
                created.push(format!("/{syncs}/{number}"));
                cluster.create(1, &created[created.len() - 1]).await;
            }
            cluster.world.disk(&machine(1)).stop_at_sync(syncs);
            sleep_ms(600).await;
            cluster.power_cut(1);
            cluster.start(1).await;
            ensure!(engine(cluster, 1)? == first, "the engine was replaced");
        }
        for name in created {
            ensure!(
                cluster.follow_retrying(1, Method::HEAD, &name, "").await.status == 200,
                "{name} is lost"
            );
        }
        Ok(())
    });
}

#[test]
fn appends_to_an_open_stream_read_nothing_from_the_disk() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        let limited = client.put(url(1, "/open")).content_type(BINARY);
        limited.header("headwater-retain-age", "3600").create().await?;
        let append = async |cluster: &Cluster| {
            cluster.client().post(url(1, "/open")).content_type(BINARY).body("x").send().await?.expect(204)
        };
        append(cluster).await?;
        fill(cluster, &[1]).await?;
        // Everything has been committed and flushed, and the cache has only the pages of the last reads.
        sleep_ms(12_000).await;
        let view = cluster.parts(1).metadata.view();
        ensure!(view.all_streams().count() as u64 == STREAMS + 1);
        let reads = |cluster: &Cluster| cluster.parts(1).metadata.engine_reads();
        let before = reads(cluster);
        for _ in 0..20 {
            append(cluster).await?;
        }
        ensure!(reads(cluster) == before, "{} reads", reads(cluster) - before);
        Ok(())
    });
}
