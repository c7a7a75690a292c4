//! Commits, compaction and relocation of many streams at once.

use super::super::*;
use super::fake::*;
use super::{pause, until};
use futures_util::future::join_all;
use headwater_node_metadata::*;
use headwater_node_store::layout;

const PASS: Duration = Duration::from_secs(30);

async fn start(cluster: &Arc<Cluster>, streams: usize) -> (Process, Vec<StreamId>) {
    let settings = Settings { tail_bytes: 0, compact_every: PASS, ..settings() };
    let p = cluster.start(1, 100, settings, Crash::never());
    let mut ids = Vec::new();
    for n in 0..streams {
        ids.push(p.new_stream(&format!("/{n}"), "").await);
    }
    (p, ids)
}

fn record(id: StreamId, round: usize) -> String {
    format!("<{id} {round}>")
}

/// Gives each stream one run per round.
async fn write(p: &Process, ids: &[StreamId], rounds: usize) {
    for round in 0..rounds {
        join_all(ids.iter().rev().map(async |id| p.put(*id, &record(*id, round)).await)).await;
        p.streams.inner.signal.request();
        until(async || p.streams.ahead().is_empty()).await;
    }
}

async fn assert_contents(p: &Process, ids: &[StreamId], rounds: usize) {
    for id in ids {
        assert_eq!(p.all(*id).await, (0..rounds).map(|round| record(*id, round)).collect::<String>());
    }
}

fn runs(cluster: &Cluster, id: StreamId) -> Vec<Run> {
    cluster.view().stream(id).unwrap().runs.iter().copied().collect()
}

/// The GETs and new data objects during `work`.
async fn cost(cluster: &Cluster, p: &Process, work: impl Future) -> (u64, usize) {
    let totals = async || {
        let objects = cluster.keys().await.iter().filter(|key| key.starts_with("data/")).count();
        (p.streams.inner.stores.main.counters().snapshot().gets, objects)
    };
    let before = totals().await;
    work.await;
    let after = totals().await;
    (after.0 - before.0, after.1 - before.1)
}

#[tokio::test(start_paused = true)]
async fn compaction_shares_its_reads_and_its_output() {
    let cluster = Cluster::new();
    let (p, ids) = start(&cluster, 40).await;
    write(&p, &ids, 16).await;
    assert!(ids.iter().map(|id| runs(&cluster, *id)[0].offset).is_sorted());
    // It reads one range of each object, and the times in its index.
    assert_eq!(cost(&cluster, &p, pause(PASS)).await, (32, 1));
    assert_eq!((p.streams.counters().compactions, p.streams.counters().compacted_runs), (40, 40 * 16));
    assert_eq!(cluster.view().unlinked().count(), 16);
    assert_contents(&p, &ids, 16).await;
}

#[tokio::test(start_paused = true)]
async fn merged_runs_keep_their_own_timestamps() {
    let cluster = Cluster::new();
    let (p, ids) = start(&cluster, 2).await;
    write(&p, &ids[..1], 16).await;
    pause(Duration::from_secs(10)).await;
    write(&p, &ids[1..], 16).await;
    let newest = [0, 1].map(|n| runs(&cluster, ids[n])[15].written);
    pause(PASS).await;
    let merged = [0, 1].map(|n| runs(&cluster, ids[n])[0]);
    assert_eq!(merged[0].object, merged[1].object);
    assert_eq!(merged.map(|run| run.written), newest);
}

#[tokio::test(start_paused = true)]
async fn damaged_and_deleted_streams_do_not_fail_their_batch() {
    let cluster = Cluster::new();
    let (p, ids) = start(&cluster, 4).await;
    write(&p, &ids, 16).await;
    let damaged = runs(&cluster, ids[0])[3];
    cluster.damage_at(layout::data(damaged.object).as_ref(), Some(damaged.offset)).await;
    // Confirming the damage keeps the batch open for seconds.
    until(async || p.streams.maintenance.is_rewriting()).await;
    p.streams.delete(ids[1], None).await.unwrap();
    pause(PASS).await;
    assert_eq!([0, 2, 3].map(|n| runs(&cluster, ids[n]).len()), [16, 1, 1]);
    assert_eq!(p.streams.counters().compactions, 2);
    assert_eq!(cost(&cluster, &p, pause(PASS)).await, (0, 0));
    assert_contents(&p, &ids[2..], 16).await;
}

#[tokio::test(start_paused = true)]
async fn relocation_reads_each_object_and_its_index_once() {
    let cluster = Cluster::new();
    let (p, ids) = start(&cluster, 40).await;
    let bulk = p.new_stream("/bulk", "").await;
    p.put(bulk, &"x".repeat(1 << 20)).await;
    write(&p, &ids, 1).await;
    p.streams.delete(bulk, None).await.unwrap();
    assert_eq!(cost(&cluster, &p, p.streams.relocate(&mut Default::default())).await, (2, 1));
    assert_eq!(p.streams.counters().relocated, 40);
    assert_contents(&p, &ids, 1).await;
}

#[tokio::test(start_paused = true)]
async fn commit_starts_at_a_third_of_the_memory() {
    let cluster = Cluster::new();
    let p = cluster.start(1, 100, Settings { uncommitted_bytes: 6 << 20, ..settings() }, Crash::never());
    let id = p.new_stream("/a", "").await;
    for commits in [0, 1] {
        p.put(id, &"x".repeat(1 << 20)).await;
        pause(Duration::from_millis(50)).await;
        assert_eq!(p.streams.counters().commits, commits);
    }
}
