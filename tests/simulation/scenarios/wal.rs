//! The rate and the format of WAL writes.

use super::helpers::{sleep_ms, url};
use super::scenario_on;
use crate::harness::{Cluster, Wal};
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_metadata::WalSeq;
use headwater_store::layout;
use object_store::ObjectStoreExt;

fn wal(cluster: &Cluster) -> Result<headwater_store::Wal> {
    Ok(cluster.parts(1).streams.load_full().context("the node is not serving")?.wal().clone())
}

#[test]
fn wal_interval_limits_the_write_rate() {
    for (form, interval, expected) in [
        (Wal::Objects, None, 19..=21),
        (Wal::Objects, Some("--wal-interval=250ms"), 4..=5),
        (Wal::Objects, Some("--wal-interval=0s"), 100..=100),
        (Wal::Files, None, 100..=100),
        (Wal::Files, Some("--wal-interval=250ms"), 4..=5),
    ] {
        scenario_on(form, async |cluster| {
            cluster.flags = interval.into_iter().collect();
            cluster.bootstrap(1).await;
            cluster.open_stream("/a").await?;
            let (client, before) = (&cluster.client(), wal(cluster)?.counters().objects);
            try_join_all((0..100).map(|n| async move {
                sleep_ms(10 * n).await;
                client.append(url(1, "/a"), "x").await
            }))
            .await?;
            let writes = wal(cluster)?.counters().objects - before;
            ensure!(expected.contains(&writes), "{writes} writes in a second with {interval:?}");
            Ok(())
        });
    }
}

#[test]
fn finalizing_switches_the_format_of_a_running_wal() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.fail_point(1, "raft.bootstrap.v14", "error");
        cluster.bootstrap(1).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "old").await;
        cluster.parts(1).metadata.finalize_upgrade().await?;
        cluster.append(1, "/a", "new").await;
        for (seq, version) in [(0, 1), (1, 2)] {
            let path = layout::wal(wal(cluster)?.session(), WalSeq(seq));
            let object = cluster.objects.get(&path).await?.bytes().await?;
            ensure!(object[8] == version, "{path} has version {}", object[8]);
        }
        cluster.kill(1);
        cluster.restart(1).await?;
        let content = cluster.read_text(1, "/a").await?;
        ensure!(content == "oldnew", "{content}");
        Ok(())
    });
}
