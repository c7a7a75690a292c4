//! A node serves only from the store that its peers use, in a state no older than its metadata.

use crate::harness::{Cluster, NODES, Wal, machine, retry, sleep_ms, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Result, bail, ensure};
use headwater_node_store::testing::{Fault, Op};
use object_store::ObjectStoreExt;

const COPY: &str = "--store is a copy";
const OLDER: &str = "older copy of the cluster's store";

/// Starts a node that must exit with an error containing `expected`.
pub async fn expect_refused(cluster: &mut Cluster, node: u64, expected: &str) -> Result<()> {
    let error = match cluster.try_start(cluster.config(node)).await {
        Err(error) => error,
        Ok(()) => match tokio::time::timeout(std::time::Duration::from_secs(30), cluster.wait_for_exit(node))
            .await
        {
            Ok(Err(error)) => error,
            other => bail!("node {node} was not refused: {other:?}"),
        },
    };
    ensure!(error.to_string().contains(expected), "{error}");
    cluster.discard(node);
    Ok(())
}

/// Restarts node 3 on a copy and then on the original.
async fn restart_on_a_copy(cluster: &mut Cluster) -> Result<()> {
    cluster.open_stream("/a").await?;
    cluster.stop(3).await;
    cluster.discard(3);
    // An idle cluster archives its whole log, so the copy has every entry.
    sleep_ms(20_000).await;
    let copy = cluster.copy_store();
    let before = copy.contents().await;
    cluster.set_store(3, Some(&copy));
    expect_refused(cluster, 3, COPY).await?;
    ensure!(copy.contents().await == before, "the node wrote to the copy");
    cluster.set_store(3, None);
    cluster.restart(3).await?;
    cluster.move_stream("/a", 3).await?;
    cluster.expect_content("/a", "first,").await
}

#[test]
fn a_copy_is_refused() {
    scenario(async |cluster| {
        cluster.start_three(2).await?;
        restart_on_a_copy(cluster).await
    });
}

#[test]
fn a_node_on_a_copy_is_refused_before_it_raises_the_cluster() {
    scenario(async |cluster| {
        cluster.hold_at_version(14, 3).await;
        cluster.kill(3);
        let copy = cluster.copy_store();
        let before = copy.contents().await;

        cluster.set_store(3, Some(&copy));
        expect_refused(cluster, 3, COPY).await?;
        ensure!(copy.contents().await == before, "the node wrote to the copy");
        ensure!(cluster.parts(1).metadata.view().version() == 14);
        Ok(())
    });
}

#[test]
fn a_second_process_on_a_copy_does_not_displace_the_first() {
    scenario(async |cluster| {
        cluster
            .start_three_with(2, |config| {
                config.client.routing = headwater_node_server::config::Routing::Forward
            })
            .await?;
        cluster.open_stream_on(3, "/a").await?;
        let copy = cluster.copy_store();
        cluster.set_store(3, Some(&copy));
        let error = cluster.launch("elsewhere", cluster.config(3)).await?.wait().await.unwrap_err();
        ensure!(error.to_string().contains(COPY), "{error}");
        cluster.append_with_retry(1, "/a", "second").await?;
        ensure!(cluster.owner(1, "/a") == Some(3));
        cluster.expect_content("/a", "first,second").await
    });
}

#[test]
fn a_stopped_cluster_moves_to_a_copy_and_cannot_go_back() {
    scenario(async |cluster| {
        cluster.start_three(2).await?;
        cluster.open_stream("/a").await?;
        NODES.into_iter().for_each(|node| cluster.kill(node));
        let copy = cluster.copy_store();
        for node in [1, 2] {
            cluster.set_store(node, Some(&copy));
            cluster.try_start(cluster.config(node)).await?;
        }
        cluster.append_with_retry(1, "/a", "second").await?;
        expect_refused(cluster, 3, COPY).await?;
        cluster.expect_content("/a", "first,second").await
    });
}

/// Runs one node that appends after its store was copied, and kills it or stops it.
async fn outrun_a_copy(cluster: &mut Cluster, is_graceful: bool) -> Result<()> {
    cluster.start(1).await;
    cluster.open_stream("/a").await?;
    cluster.stop(1).await;
    cluster.discard(1);
    let copy = cluster.copy_store();
    cluster.start(1).await;
    cluster.append_with_retry(1, "/a", "second").await?;
    if is_graceful {
        cluster.stop(1).await;
    } else {
        sleep_ms(300).await;
    }
    cluster.discard(1);
    cluster.set_store(1, Some(&copy));
    Ok(())
}

async fn expect_nothing_lost(cluster: &mut Cluster) -> Result<()> {
    cluster.set_store(1, None);
    cluster.start(1).await;
    cluster.append_with_retry(1, "/a", ",third").await?;
    cluster.expect_content("/a", "first,second,third").await
}

#[test]
fn a_store_without_the_last_open_is_refused() {
    scenario_on(Wal::Objects, async |cluster| {
        outrun_a_copy(cluster, false).await?;
        expect_refused(cluster, 1, "its archive ends at log entry").await?;
        expect_nothing_lost(cluster).await
    });
}

/// The previous release does not record the archive's position.
#[test]
fn the_metadata_alone_reveals_an_older_store() {
    for (is_graceful, evidence) in [(true, "it lacks data/1/"), (false, "it lacks files/1/")] {
        scenario_on(Wal::Files, async |cluster| {
            outrun_a_copy(cluster, is_graceful).await?;
            cluster.world.disk(&machine(1)).delete("/data/archived".as_ref());
            expect_refused(cluster, 1, evidence).await?;
            expect_refused(cluster, 1, OLDER).await?;
            expect_nothing_lost(cluster).await
        });
    }
}

#[test]
fn restoring_an_older_copy_reuses_no_offset() {
    for wal in [Wal::Files, Wal::Objects] {
        scenario_on(wal, async |cluster| {
            cluster.start(1).await;
            cluster.open_stream("/a").await?;
            let client = cluster.client();
            let append = async |body: &'static str| {
                anyhow::Ok(client.append(url(1, "/a"), body).await?.next_offset().unwrap().to_owned())
            };
            let read_from = |offset: &str| retry(client.get(url(1, &format!("/a?offset={offset}"))));
            // Both appends are only in the WAL.
            let kept = append("second,").await?;
            let copy = cluster.copy_store();
            let discarded = append("third,").await?;
            cluster.destroy();

            cluster.set_store(1, Some(&copy));
            let plan = cluster.plan_restore(&machine(1), 1).await?;
            cluster.run_restore(plan.older_copy()).await?;
            cluster.start(1).await;
            cluster.append_with_retry(1, "/a", "other data").await?;
            cluster.expect_content("/a", "first,second,other data").await?;
            ensure!(read_from(&kept).await?.expect(200)?.text() == "other data");
            read_from(&discarded).await?.expect(410).map(drop)
        });
    }
}

#[test]
fn a_lost_object_does_not_prevent_a_start() {
    scenario(async |cluster| {
        cluster.start(1).await;
        cluster.open_stream("/lost").await?;
        // A shutdown commits the stream, but may end before that is archived. A create waits for the archive.
        cluster.stop(1).await;
        cluster.start(1).await;
        cluster.create(1, "/empty").await;
        cluster.stop(1).await;
        cluster.discard(1);
        let lost = cluster.stored("data/").await;
        ensure!(!lost.is_empty());
        for key in lost.into_keys() {
            cluster.objects.delete(&key.into()).await?;
        }
        cluster.start(1).await;
        cluster.open_stream("/new").await?;
        cluster.expect_content("/new", "first,").await
    });
}

#[test]
fn a_node_with_a_full_store_starts_only_if_its_peers_have_one_too() {
    scenario(async |cluster| {
        cluster.start_three(2).await?;
        cluster.kill(3);
        cluster.faults_of(3).one_in(1, Op::Put, "", Fault::Full);
        cluster.try_start(cluster.config(3)).await?;
        sleep_ms(10_000).await;
        ensure!(cluster.api(3).ready().await.is_err(), "it may be a copy on a full disk");
        cluster.faults.one_in(1, Op::Put, "", Fault::Full);
        cluster.wait_until_ready(3).await;
        Ok(())
    });
}
