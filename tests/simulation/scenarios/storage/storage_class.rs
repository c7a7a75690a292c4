//! Objects that a lifecycle rule has moved to an archive class are named as such, and never taken for lost.

use crate::harness::{Cluster, Wal, retry, sleep_ms, url};
use crate::scenarios::scenario_on;
use anyhow::{Result, bail, ensure};

const CLASS: &str = "storage class GLACIER";

/// Leaves a committed record of `/a` in a data object, and a later one only in the WAL.
async fn write_and_crash(cluster: &mut Cluster) -> Result<()> {
    let container = cluster.deploy(1).await?;
    cluster.create(1, "/a").await;
    cluster.append(1, "/a", "1").await;
    sleep_ms(11_000).await;
    cluster.append(1, "/a", "2").await;
    container.kill(cluster);
    Ok(())
}

async fn expect_whole(cluster: &Cluster) -> Result<()> {
    let contents = retry(cluster.client().get(url(1, "/a"))).await?.expect(200)?.text();
    ensure!(contents == "12", "{contents}");
    // A diagnosis reuses its tests of the store for a moment.
    sleep_ms(3_000).await;
    let (codes, problems) = cluster.diagnose(1).await?;
    ensure!(codes.is_empty(), "{problems}");
    Ok(())
}

#[test]
fn archived_data_is_reported_until_it_is_moved_back() {
    scenario_on(Wal::Objects, async |cluster| {
        write_and_crash(cluster).await?;
        cluster.deploy(1).await?.stop().await?;
        let _container = cluster.deploy(1).await?;
        cluster.faults_of(1).archive("data/");
        cluster.client().get(url(1, "/a")).send().await?.expect(503)?;

        // Other streams work, and their requests do not clear the finding.
        cluster.create(1, "/b").await;
        cluster.append(1, "/b", "1").await;
        sleep_ms(60_000).await;
        let (codes, problems) = cluster.diagnose(1).await?;
        ensure!(codes == ["store_archived"] && problems.contains(CLASS), "{problems}");

        cluster.faults_of(1).clear();
        sleep_ms(3_000).await;
        ensure!(cluster.diagnose(1).await?.0.is_empty(), "it takes a client's read to clear the finding");
        expect_whole(cluster).await
    });
}

#[test]
fn a_start_names_the_class_of_an_archived_object_and_loses_nothing() {
    for prefix in ["cluster", "meta/", "wal/", "data/"] {
        for keeps_disk in [false, true] {
            println!("{prefix} is archived; the disk is kept: {keeps_disk}");
            scenario_on(Wal::Objects, async |cluster| {
                write_and_crash(cluster).await?;
                cluster.faults_of(1).archive(prefix);
                let mut container =
                    if keeps_disk { cluster.restart_container(1) } else { cluster.new_container(1) };
                sleep_ms(60_000).await;
                let report = if container.has_exited() {
                    let Err(error) = container.wait().await else { bail!("it exited without an error") };
                    error.to_string()
                } else {
                    cluster.client().get(url(1, "/a")).send().await?;
                    cluster.diagnose(1).await?.1
                };
                ensure!(report.contains(CLASS), "{report}");
                container.kill(cluster);

                cluster.faults_of(1).clear();
                let mut container = cluster.restart_container(1);
                container.ready(cluster).await?;
                expect_whole(cluster).await
            });
        }
    }
}
