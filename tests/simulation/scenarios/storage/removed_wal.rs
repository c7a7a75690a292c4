//! Something else removes or changes the file WAL of a running node.

use crate::harness::{BINARY, Cluster, NODES, Wal, sleep_ms, until, url};
use crate::scenarios::scenario_on;
use anyhow::ensure;
use headwater_harness::load::Shape;
use headwater_node_metadata::{NodeId, Session};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
enum Cleaner {
    Segments,
    Truncation,
    /// Puts a copy in the place of each segment.
    Replacement,
    Directories,
}

const CLEANERS: [Cleaner; 4] =
    [Cleaner::Segments, Cleaner::Truncation, Cleaner::Replacement, Cleaner::Directories];

impl Cleaner {
    fn run(self, cluster: &Cluster) {
        let disk = cluster.world.shared_disk();
        for path in disk.files() {
            let is_segment = path.extension().is_some_and(|extension| extension == "log");
            match self {
                Cleaner::Segments if is_segment => disk.delete(&path),
                Cleaner::Truncation if is_segment => disk.damage(&path, Vec::clear),
                Cleaner::Replacement if is_segment => {
                    let operator = cluster.world.env("operator").disk;
                    let contents = operator.read(&path).unwrap();
                    disk.delete(&path);
                    operator.write_atomic(&path, &contents).unwrap();
                }
                Cleaner::Directories => {
                    disk.delete(&path);
                    path.ancestors().skip(1).take(2).for_each(|directory| disk.remove_dir(directory));
                }
                _ => {}
            }
        }
    }
}

fn session(cluster: &Cluster, node: u64) -> Option<Session> {
    cluster.parts(node).metadata.view().session_of(NodeId(node))
}

#[test]
fn nothing_is_acknowledged_into_it_and_nothing_is_lost() {
    for cleaner in CLEANERS {
        for has_wal_store in [false, true] {
            scenario_on(Wal::Files, async |cluster| {
                if has_wal_store {
                    cluster.add_wal_store("s3://wal", Wal::Files);
                    cluster.wal_store = Some("s3://wal");
                }
                cluster.start(1).await;
                cluster.open_stream("/s").await?;

                cleaner.run(cluster);
                let refused =
                    cluster.client().post(url(1, "/s")).content_type(BINARY).body("refused,").send().await?;
                ensure!(refused.status == 503, "{cleaner:?}: {}", refused.describe());

                cluster.append_with_retry(1, "/s", "second").await?;
                cluster.kill(1);
                cluster.start(1).await;
                ensure!(cluster.read(1, "/s").await == "first,second", "{cleaner:?}");
                Ok(())
            });
        }
    }
}

#[test]
fn an_idle_node_commits_from_memory_within_a_second() {
    for cleaner in CLEANERS {
        scenario_on(Wal::Files, async |cluster| {
            cluster.start(1).await;
            cluster.open_stream("/s").await?;
            cleaner.run(cluster);
            sleep_ms(1_000).await;

            cluster.kill(1);
            cluster.start(1).await;
            cluster.append_with_retry(1, "/s", "second").await?;
            ensure!(cluster.read(1, "/s").await == "first,second", "{cleaner:?}");
            Ok(())
        });
    }
}

#[test]
fn a_node_without_a_quorum_keeps_its_appends_until_it_can_commit() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start_three(60).await?;
        cluster.open_stream_on(1, "/s").await?;
        cluster.append_with_retry(1, "/s", "second,").await?;
        [2, 3].into_iter().for_each(|node| cluster.kill(node));

        Cleaner::Segments.run(cluster);
        sleep_ms(30_000).await;
        ensure!(cluster.api(1).get("/ready").await?.status == 503);

        cluster.start(2).await;
        cluster.append_with_retry(1, "/s", "third").await?;
        ensure!(cluster.read(1, "/s").await == "first,second,third");
        Ok(())
    });
}

#[test]
fn a_busy_cluster_loses_nothing() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start_three(2).await?;
        let load = cluster.start_load(Shape { pause: Duration::from_millis(50), ..Shape::default() }).await?;
        load.progress(30).await?;
        let before = NODES.map(|node| session(cluster, node));

        Cleaner::Directories.run(cluster);
        until(|| NODES.into_iter().all(|node| !before.contains(&session(cluster, node)))).await;
        load.progress(30).await?;
        cluster.verify_load(load).await
    });
}
