//! A single node on a database whose primary falls silent at one statement, which is then retried on a promoted replica.

use crate::harness::{Cluster, Container, Database, Held, Wal, sleep_ms};
use crate::scenarios::scenario_on;
use anyhow::{Context, Result, ensure};
use http::Method;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(180);
/// A little more than the time after which a node commits an append.
const COMMIT_MS: u64 = 11_000;

/// Runs a scenario for each fate of the statements in flight, with a first container whose stream `/a` holds `0`.
fn with_database(test: impl AsyncFn(&mut Cluster, Failover) -> Result<()>) {
    for held in [Held::Reset, Held::Stuck, Held::Forwarded] {
        scenario_on(Wal::Objects, async |cluster| {
            let database = Database::new();
            cluster.database = Some(database.clone());
            cluster.is_single = true;

            let container = cluster.deploy(1).await?;
            cluster.create(1, "/a").await;
            cluster.append(1, "/a", "0").await;
            test(cluster, Failover { database, container, held }).await.with_context(|| format!("{held:?}"))
        });
    }
}

struct Failover {
    database: Database,
    container: Container,
    held: Held,
}

impl Failover {
    async fn fall_silent_at(&self, statement: &'static str) -> Result<()> {
        ensure!(self.database.fall_silent(statement, PATIENCE).await, "no {statement} has arrived");
        Ok(())
    }

    /// Promotes a replica that has the first `commits`. The node must exit, and its successor restore by itself.
    async fn promote(mut self, cluster: &mut Cluster, commits: usize) -> Result<Container> {
        sleep_ms(10_000).await;
        self.database.promote(commits, self.held);
        let error = self.container.wait().await.err().context("the node has exited cleanly")?;
        ensure!(error.to_string().contains("older copy"), "{error}");

        // So a kill at any moment would have left a complete archive, too.
        let inserted = self.database.inserted_after(commits);
        ensure!(
            !inserted.iter().any(|key| key.contains("/log/") || key.contains("reached/")),
            "{inserted:?}"
        );
        cluster.deploy(2).await
    }
}

#[test]
fn runs_are_not_deleted_on_a_replica_that_lacks_their_compaction() {
    with_database(async |cluster, failover| {
        // Fifteen runs are too few to be compacted.
        let mut replicated = 0;
        for run in 1..20 {
            sleep_ms(COMMIT_MS).await;
            if run == 15 {
                replicated = failover.database.position();
            }
            cluster.append(1, "/a", "x").await;
        }

        failover.fall_silent_at("delete data/").await?;
        let _successor = failover.promote(cluster, replicated).await?;
        ensure!(cluster.try_read(2, "/a").await? == format!("0{}", "x".repeat(14)));
        Ok(())
    });
}

#[test]
fn the_watermark_is_not_written_to_a_replica_that_lacks_a_create() {
    with_database(async |cluster, failover| {
        sleep_ms(2_000).await;
        let replicated = failover.database.position();
        cluster.create(1, "/lost").await;

        failover.fall_silent_at("reached/").await?;
        let _successor = failover.promote(cluster, replicated).await?;
        ensure!(cluster.try_read(2, "/a").await? == "0");
        ensure!(cluster.request(2, Method::HEAD, "/lost", "").await.status == 404);
        Ok(())
    });
}

#[test]
fn a_segment_is_not_written_to_a_replica_that_lacks_the_one_before() {
    with_database(async |cluster, failover| {
        sleep_ms(2_000).await;
        let replicated = failover.database.position();
        cluster.create(1, "/lost").await;

        failover.fall_silent_at("insert meta/").await?;
        let _successor = failover.promote(cluster, replicated).await?;
        ensure!(cluster.try_read(2, "/a").await? == "0");
        Ok(())
    });
}

#[test]
fn a_commit_is_not_archived_on_a_replica_that_lacks_its_object() {
    with_database(async |cluster, failover| {
        sleep_ms(2_000).await;
        let replicated = failover.database.position();

        failover.fall_silent_at("insert meta/").await?;
        let lost = failover.database.inserted_after(replicated);
        ensure!(lost.len() == 1 && lost[0].starts_with("data/"), "{lost:?}");
        let _successor = failover.promote(cluster, replicated).await?;
        ensure!(cluster.try_read(2, "/a").await? == "0");
        Ok(())
    });
}

#[test]
fn a_wal_group_after_a_gap_does_not_damage_the_groups_before_it() {
    with_database(async |cluster, failover| {
        sleep_ms(2_000).await;
        let replicated = failover.database.position();
        cluster.create(1, "/lost").await;
        for _ in 0..3 {
            cluster.append(1, "/a", "lost").await;
        }

        let (silence, _) = tokio::join!(
            biased;
            failover.fall_silent_at("insert wal/"),
            cluster.request(1, Method::POST, "/a", "doomed"),
        );
        silence?;
        let _successor = failover.promote(cluster, replicated).await?;
        ensure!(cluster.try_read(2, "/a").await? == "0");
        Ok(())
    });
}
