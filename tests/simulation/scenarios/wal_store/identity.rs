//! A node refuses the wrong WAL store, and one that has gone back in time never loses records silently.

use super::{OTHER, WAL, groups, on_both_formats, on_format, session_of};
use crate::harness::{Cluster, NODES, Wal, machine, sleep_ms, until};
use crate::scenarios::start::store_identity::expect_refused;
use anyhow::{Result, ensure};
use futures_util::TryStreamExt;
use headwater_node_store::layout;
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};

const OLDER: &str = "a copy or an older state";
/// Longer than the age at which records are committed.
const COMMIT_MS: u64 = 12_000;

/// Deletes the objects that `earlier` lacks.
async fn roll_back(objects: &InMemory, earlier: &InMemory) -> Result<()> {
    for object in objects.list(None).try_collect::<Vec<_>>().await? {
        if earlier.head(&object.location).await.is_err() {
            objects.delete(&object.location).await?;
        }
    }
    Ok(())
}

#[test]
fn the_flag_works_on_data_of_a_version_without_wal_stores() {
    on_format(Wal::Objects, async |cluster, _| {
        cluster.wal_store = None;
        cluster.hold_at_version(15, 1).await;
        cluster.kill(1);

        cluster.wal_store = Some(WAL);
        cluster.restart(1).await?;
        ensure!(cluster.parts(1).metadata.view().wal_store(session_of(cluster, 1)?).is_some());
        cluster.open_stream("/a").await?;
        cluster.kill(1);
        cluster.restart(1).await?;
        cluster.expect_content("/a", "first,").await
    });
}

#[test]
fn swapped_flags_and_another_clusters_store_are_refused() {
    on_format(Wal::Objects, async |cluster, store| {
        cluster.start(1).await;
        cluster.kill(1);
        cluster.set_store(1, Some(&store.location()));
        expect_refused(cluster, 1, "--store is a WAL store").await?;

        cluster.erase(&machine(1));
        cluster.set_store(1, Some(&cluster.empty_store()));
        expect_refused(cluster, 1, "it is a WAL store of cluster").await?;

        let main = cluster.add_wal_store(OTHER, Wal::Objects);
        let id = cluster.objects.get(&layout::cluster()).await?.bytes().await?;
        main.objects.put(&layout::cluster(), id.into()).await?;
        cluster.wal_store = Some(OTHER);
        expect_refused(cluster, 1, "it is the --store of a cluster").await
    });
}

#[test]
fn a_copy_or_a_namesake_is_refused_beside_serving_nodes() {
    on_both_formats(async |cluster, _| {
        cluster.start_three(2).await?;
        cluster.open_stream_on(1, "/s").await?;
        cluster.kill(3);
        cluster.copy_wal_store(WAL, OTHER);
        cluster.wal_store = Some(OTHER);
        expect_refused(cluster, 3, "a copy or a namesake").await?;

        // Like a directory on each machine's own disk.
        cluster.add_wal_store(WAL, Wal::Files);
        cluster.wal_store = Some(WAL);
        expect_refused(cluster, 3, "a copy or a namesake").await?;
        cluster.append_with_retry(1, "/s", "second").await?;
        cluster.expect_content("/s", "first,second").await
    });
}

#[test]
fn nodes_that_start_together_never_serve_from_two_copies() {
    on_both_formats(async |cluster, _| {
        cluster.start_three(2).await?;
        NODES.into_iter().for_each(|node| cluster.kill(node));
        cluster.copy_wal_store(WAL, OTHER);
        let mut starting = Vec::new();
        for (node, url) in [(1, WAL), (2, OTHER), (3, OTHER)] {
            cluster.wal_store = Some(url);
            starting.push(cluster.launch(&machine(node), cluster.config(node)));
        }
        for running in futures_util::future::try_join_all(starting).await? {
            cluster.adopt(running);
        }
        for _ in 0..300 {
            let serves = |node: &u64| cluster.parts(*node).streams.load().is_some();
            ensure!(!(serves(&1) && [2, 3].iter().any(serves)), "both copies are in use");
            sleep_ms(100).await;
        }
        ensure!(cluster.running().len() < 3, "no node was refused");
        Ok(())
    });
}

#[test]
fn a_stopped_cluster_follows_its_wal_store_to_a_new_address() {
    on_both_formats(async |cluster, _| {
        cluster.start(1).await;
        cluster.open_stream("/s").await?;
        sleep_ms(2_000).await;
        cluster.kill(1);
        cluster.copy_wal_store(WAL, OTHER);
        cluster.remove_wal_store(WAL);
        cluster.wal_store = Some(OTHER);
        cluster.start(1).await;
        cluster.append_with_retry(1, "/s", "second").await?;
        cluster.expect_content("/s", "first,second").await
    });
}

/// Runs one node that appends after its WAL store was copied to [`OTHER`], and kills it later.
async fn outrun_a_copy(cluster: &mut Cluster, later_ms: u64) -> Result<()> {
    cluster.start(1).await;
    cluster.open_stream("/s").await?;
    cluster.copy_wal_store(WAL, OTHER);
    cluster.append_with_retry(1, "/s", "second").await?;
    sleep_ms(later_ms).await;
    cluster.kill(1);
    Ok(())
}

#[test]
fn an_older_state_is_refused() {
    for is_committed in [false, true] {
        on_both_formats(async |cluster, _| {
            outrun_a_copy(cluster, if is_committed { COMMIT_MS } else { 1_500 }).await?;
            if is_committed {
                cluster.world.disk(&machine(1)).delete("/data/logged".as_ref());
            }
            cluster.wal_store = Some(OTHER);
            expect_refused(cluster, 1, OLDER).await?;
            cluster.wal_store = Some(WAL);
            cluster.start(1).await;
            cluster.append_with_retry(1, "/s", ",third").await?;
            cluster.expect_content("/s", "first,second,third").await
        });
    }
}

#[test]
fn an_emptied_store_is_refused() {
    on_format(Wal::Objects, async |cluster, _| {
        outrun_a_copy(cluster, 0).await?;
        cluster.add_wal_store(WAL, Wal::Objects);
        expect_refused(cluster, 1, "it was emptied or replaced").await?;
        expect_refused(cluster, 1, "headwater restore --allow-missing-wals").await
    });
}

#[test]
fn a_successor_that_finds_no_anchor_reports_damage() {
    on_format(Wal::Objects, async |cluster, store| {
        cluster.start_three(2).await?;
        cluster.open_stream_on(3, "/s").await?;
        let earlier = store.objects.fork();
        cluster.append_with_retry(3, "/s", "second,").await?;
        sleep_ms(COMMIT_MS).await;
        cluster.append_with_retry(3, "/s", "lost").await?;
        let session = session_of(cluster, 3)?;
        cluster.kill(3);
        for group in groups(&store.objects, session).await? {
            if earlier.head(&group).await.is_err() {
                store.objects.delete(&group).await?;
            }
        }
        until(|| cluster.parts(1).metadata.view().stream_by_name("/s").is_some_and(|it| it.damaged)).await;
        ensure!(cluster.api(1).cluster().await?["wal_stores"][0]["retained"] == 1);
        Ok(())
    });
}

#[test]
fn running_nodes_commit_and_exit_if_the_store_goes_back_in_time() {
    for is_emptied in [false, true] {
        on_format(Wal::Objects, async |cluster, store| {
            cluster.start_three(2).await?;
            let streams = [(1, "/1"), (2, "/2"), (3, "/3")];
            for (node, stream) in streams {
                cluster.open_stream_on(node, stream).await?;
            }
            let earlier = if is_emptied { InMemory::new() } else { store.objects.fork() };
            for (node, stream) in streams {
                cluster.append_with_retry(node, stream, "second,").await?;
            }
            sleep_ms(2_100).await;
            roll_back(&store.objects, &earlier).await?;
            // Later groups must not hide the gap.
            cluster.append_with_retry(1, "/1", "third").await?;
            for node in NODES {
                let error = cluster.wait_for_exit(node).await.unwrap_err().to_string();
                ensure!(error.contains(WAL) && error.contains("headwater restore"), "{error}");
                cluster.discard(node);
            }
            cluster.wal_store = None;
            for node in NODES {
                cluster.try_start(cluster.config(node)).await?;
            }
            cluster.wait_until_serving(1).await;
            let view = cluster.parts(1).metadata.view();
            let ends = streams.map(|(_, stream)| view.stream_by_name(stream).map(|it| it.end.0));
            ensure!(ends == [18, 13, 13].map(Some), "committed: {ends:?}");
            Ok(())
        });
    }
}
