//! Time in which the cluster cannot accept an append starts the wait again.

use super::{
    CLOSE_AFTER, LIMIT, QUICK_RELEASE, Wait, create, open, post, put, renew, wait_for_failover,
    wait_for_release,
};
use crate::harness::{BINARY, Cluster, NODES, NodeFault, Reader, Wal, next, retry, sleep_ms, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result};
use futures_util::future::try_join_all;
use headwater_node_store::testing::{Fault, Op};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const IDLE: [&str; 2] = ["/unwritten", "/released"];

/// Creates the streams of [`IDLE`], and returns when neither is open.
async fn create_idle(cluster: &Cluster) -> Result<()> {
    create(cluster, "/unwritten").await?;
    open(cluster, "/released").await?;
    wait_for_release(cluster, "/released").await;
    Ok(())
}

/// Waits until a stream can be created and written. The outage ended no earlier than `repaired`.
async fn wait_for_service(cluster: &Cluster, repaired: Instant) -> Result<Wait> {
    let client = cluster.client();
    retry(put(&client, 1, "/probe")).await?;
    retry(post(&client, 1, "/probe", "x")).await?.expect(204)?;
    Ok(Wait::since(repaired))
}

#[test]
fn a_failover_restarts_the_wait() {
    for has_reader in [true, false] {
        scenario(async |cluster| {
            // With a timeout, the stream has no owner at its limit.
            cluster.fast_failover = false;
            cluster.start_three(4).await?;
            open(cluster, "/s").await?;
            let owner = cluster.agreed_owner("/s").await?;
            let mut reader = None;
            if has_reader {
                reader = Some(Reader::start(cluster, &[next(owner)], "/s"));
            }
            sleep_ms(7_000).await;
            cluster.kill(owner);
            let wait = wait_for_failover(cluster, owner, "/s").await;
            match reader {
                Some(reader) => drop(wait.expect_end(reader).await?),
                None => wait.expect_unread_ends(cluster, &["/s"]).await?,
            }
            cluster.expect_content("/s", "first,").await
        });
    }
}

#[derive(Clone, Copy, Debug)]
enum Downtime {
    Kill,
    Shutdown,
    Pause,
    Restore,
}

#[test]
fn the_downtime_of_a_whole_cluster_restarts_the_wait() {
    for downtime in [Downtime::Kill, Downtime::Shutdown, Downtime::Pause, Downtime::Restore] {
        // The cluster returns before the limit, or after it.
        for return_after in [9, 15] {
            scenario(async |cluster| {
                let result = interrupt(cluster, downtime, Duration::from_secs(return_after)).await;
                result.with_context(|| format!("{downtime:?} until {return_after} s"))
            });
        }
    }
}

async fn interrupt(cluster: &mut Cluster, downtime: Downtime, return_after: Duration) -> Result<()> {
    cluster.configure(|config| config.storage.idle_close = QUICK_RELEASE);
    cluster.start(1).await;
    let began = Instant::now();
    create_idle(cluster).await?;
    open(cluster, "/open").await?;
    match downtime {
        Downtime::Kill => cluster.kill(1),
        Downtime::Shutdown => {
            cluster.stop(1).await;
        }
        Downtime::Pause => cluster.pause(1),
        Downtime::Restore => cluster.destroy(),
    }
    sleep_until(began + return_after).await;
    let repaired = Instant::now();
    match downtime {
        Downtime::Kill | Downtime::Shutdown => cluster.start(1).await,
        Downtime::Pause => cluster.resume(1),
        Downtime::Restore => cluster.rebuild().await?,
    }
    let wait = wait_for_service(cluster, repaired).await?;
    wait.expect_ends(cluster, &["/open", "/unwritten", "/released"]).await
}

#[derive(Clone, Copy, Debug)]
enum StoreOutage {
    Hangs,
    Fails,
}

impl StoreOutage {
    /// Keeps the store down until `end`.
    async fn last_until(self, cluster: &Cluster, end: Instant) {
        match self {
            StoreOutage::Hangs => set_store_cut(cluster, true),
            StoreOutage::Fails => {
                for op in [Op::Put, Op::Get, Op::List, Op::Delete] {
                    cluster.faults.one_in(1, op, "", Fault::Unavailable);
                }
            }
        }
        sleep_until(end).await;
        set_store_cut(cluster, false);
        cluster.faults.clear();
    }
}

/// A close that waited in the WAL would be stored as soon as the store is back.
#[test]
fn a_store_outage_at_the_limit_restarts_the_wait_although_nobody_appends() {
    for outage in [StoreOutage::Hangs, StoreOutage::Fails] {
        // It begins long before the limit, or just before it.
        for start_after_ms in [3_000, 9_700] {
            scenario_on(Wal::Objects, async |cluster| {
                cluster.start(1).await;
                let began = Instant::now();
                open(cluster, "/read").await?;
                open(cluster, "/unread").await?;
                let reader = Reader::start(cluster, &[1], "/read");
                sleep_ms(start_after_ms).await;
                outage.last_until(cluster, began + LIMIT + Duration::from_secs(6)).await;
                let wait = wait_for_service(cluster, Instant::now()).await?;
                let ends = tokio::try_join!(wait.expect_end(reader), wait.expect_ends(cluster, &["/unread"]));
                ends.map(drop).with_context(|| format!("{outage:?} after {start_after_ms} ms"))
            });
        }
    }
}

#[test]
fn a_store_outage_restarts_the_wait_of_streams_that_are_not_open() {
    for outage in [StoreOutage::Hangs, StoreOutage::Fails] {
        scenario_on(Wal::Objects, async |cluster| {
            cluster.configure(|config| config.storage.idle_close = QUICK_RELEASE);
            cluster.start(1).await;
            let began = Instant::now();
            create_idle(cluster).await?;
            outage.last_until(cluster, began + 2 * LIMIT).await;
            let wait = wait_for_service(cluster, Instant::now()).await?;
            wait.expect_ends(cluster, &IDLE).await.with_context(|| format!("{outage:?}"))
        });
    }
}

#[test]
fn a_store_outage_before_the_limit_restarts_the_wait_if_any_append_met_it() {
    for outage in [StoreOutage::Hangs, StoreOutage::Fails] {
        scenario_on(Wal::Objects, async |cluster| {
            cluster.start(1).await;
            cluster.open_stream("/other").await?;
            let began = Instant::now();
            open(cluster, "/open").await?;
            create(cluster, "/unwritten").await?;
            let client = cluster.client();
            let failed_append = async {
                sleep_ms(100).await;
                let request = client.post(url(1, "/other")).content_type(BINARY);
                request.body("x").limit(Duration::from_secs(5)).send().await
            };
            let _ = tokio::join!(outage.last_until(cluster, began + Duration::from_secs(7)), failed_append);
            let wait = wait_for_service(cluster, Instant::now()).await?;
            wait.expect_ends(cluster, &["/open", "/unwritten"]).await.with_context(|| format!("{outage:?}"))
        });
    }
}

/// With a separate WAL, only the archive meets this outage.
#[test]
fn a_create_that_waits_for_the_store_does_not_use_up_the_limit() {
    for nodes in [1, 3] {
        scenario_on(Wal::Files, async |cluster| {
            cluster.bootstrap(nodes).await;
            sleep_ms(2_000).await;
            set_store_cut(cluster, true);
            // The file WAL is not behind that link.
            cluster.block_segments();
            let streams = ["/a", "/b", "/c"];
            let client = cluster.client();
            let creates = try_join_all(
                streams.map(|stream| put(&client, 1, stream).header(CLOSE_AFTER, "10").create()),
            );
            let outage = async {
                sleep_ms(7_000).await;
                set_store_cut(cluster, false);
                Ok(Instant::now())
            };
            let (_, repaired) = tokio::try_join!(creates, outage)?;
            Wait::since(repaired).expect_ends(cluster, &streams).await
        });
    }
}

fn set_store_cut(cluster: &Cluster, is_cut: bool) {
    for link in cluster.store_links.values() {
        link.send_modify(|link| link.is_cut = is_cut);
    }
}

#[test]
fn a_store_outage_that_only_the_owner_sees_restarts_the_wait() {
    for is_evicted in [false, true] {
        scenario_on(Wal::Objects, async |cluster| {
            cluster.start_with_defaults().await;
            let began = open(cluster, "/s").await?.latest;
            let owner = cluster.agreed_owner("/s").await?;
            let reader = Reader::start(cluster, &[next(owner)], "/s");
            sleep_until(began + LIMIT - Duration::from_secs(1)).await;
            let fault = cluster.inject(NodeFault::NoStore, owner);
            let wait = if is_evicted {
                wait_for_failover(cluster, owner, "/s").await
            } else {
                // The store is down for long enough after the limit to tell it from a slow one.
                sleep_ms(4_000).await;
                drop(fault);
                wait_for_service(cluster, Instant::now()).await?
            };
            wait.expect_end(reader).await.map(drop).with_context(|| format!("evicted: {is_evicted}"))
        });
    }
}

#[test]
fn a_lost_quorum_restarts_the_wait_of_streams_that_are_not_open() {
    for (is_partition, return_after) in [(true, 8), (true, 14), (false, 14)] {
        scenario(async |cluster| {
            cluster.start_three_with(5, |config| config.storage.idle_close = QUICK_RELEASE).await?;
            let began = Instant::now();
            create_idle(cluster).await?;
            let leader = cluster.wait_for_leader().await;
            let followers = [next(leader), next(next(leader))];
            for node in followers {
                if is_partition { cluster.isolate(node) } else { cluster.kill(node) }
            }
            sleep_until(began + Duration::from_secs(return_after)).await;
            let repaired = Instant::now();
            for node in followers {
                if is_partition { cluster.rejoin(node) } else { cluster.start(node).await }
            }
            let wait = wait_for_service(cluster, repaired).await?;
            let result = wait.expect_ends(cluster, &IDLE).await;
            result.with_context(|| format!("partition: {is_partition}, until {return_after} s"))
        });
    }
}

#[test]
fn renewals_keep_an_open_stream_alive_without_a_quorum() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let mut wait = open(cluster, "/s").await?;
        let owner = cluster.agreed_owner("/s").await?;
        let others = [next(owner), next(next(owner))];
        for node in others {
            cluster.kill(node);
        }
        for _ in 0..4 {
            sleep_ms(4_000).await;
            wait = renew(cluster, owner, "/s").await?;
        }
        for node in others {
            cluster.start(node).await;
        }
        let reader = Reader::start(cluster, &NODES, "/s");
        wait_for_service(cluster, wait.earliest).await?.expect_end(reader).await.map(drop)
    });
}
