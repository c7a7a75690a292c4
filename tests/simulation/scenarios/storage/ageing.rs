//! Background work costs what has changed, not what is stored, and operators learn when it stalls.

use crate::harness::{BINARY, Cluster, Wal, machine, retry, sleep_ms, until, url};
use crate::scenarios::scenario_on;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::chaos::Random;
use headwater_node_env::sim::Offsets;
use headwater_node_metadata::{ObjectKey, Session};
use headwater_node_store::layout;
use headwater_node_store::testing::{Fault, Gate, Op};
use object_store::ObjectStoreExt;
use serde_json::{Value, json};
use std::time::Duration;

const CHATS_PER_OBJECT: u64 = 10;

/// Commits `objects` data objects, each with the only run of some chats.
async fn write_chats(cluster: &Cluster, prefix: &str, objects: u64) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for object in 0..objects {
        let new = Vec::from_iter((0..CHATS_PER_OBJECT).map(|chat| format!("/{prefix}/{object}-{chat}")));
        let write = async |name: &String| {
            cluster.client().put(url(1, name)).content_type(BINARY).create().await?;
            retry(cluster.client().post(url(1, name)).content_type(BINARY).body(vec![7; 100]))
                .await?
                .expect(204)
        };
        try_join_all(new.iter().map(write)).await?;
        let runs = cluster.parts(1).metadata.view().run_count() + CHATS_PER_OBJECT;
        until(|| cluster.parts(1).metadata.view().run_count() >= runs).await;
        names.extend(new);
    }
    Ok(names)
}

async fn delete(cluster: &Cluster, name: &str) -> Result<()> {
    retry(cluster.client().delete(url(1, name))).await?.expect(204).map(drop)
}

async fn purge(cluster: &Cluster) -> Result<Value> {
    let mut request = json!({});
    for _ in 0..1_000 {
        let status = cluster.api(1).post("/admin/purge", &request).await?.expect(200)?.json()?;
        if status["step"] == "done" {
            return Ok(status);
        }
        request = json!({ "index": status["index"] });
        sleep_ms(500).await;
    }
    anyhow::bail!("the purge did not finish")
}

async fn problems(cluster: &Cluster) -> Result<String> {
    // A diagnosis is reused for a second.
    sleep_ms(1_100).await;
    Ok(cluster.api(1).get("/admin/problems").await?.expect(200)?.json()?.to_string())
}

#[test]
fn repeated_erasures_cost_the_same() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        let (mut names, mut random) = (write_chats(cluster, "chats", 12).await?, Random::new(1));
        for _ in 0..6 {
            for _ in 0..3 {
                delete(cluster, &names.swap_remove(random.below(names.len() as u64) as usize)).await?;
            }
            let status = purge(cluster).await?;
            let copied = status["copied_bytes"].as_u64().context("no size")?;
            ensure!((1..3 * CHATS_PER_OBJECT * 100).contains(&copied), "{status}");
            ensure!(cluster.parts(1).metadata.view().object_count() == 12, "objects were packed together");
        }
        Ok(())
    });
}

#[test]
fn an_erasure_reads_only_the_objects_that_have_changed_even_after_a_restart() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        let names = write_chats(cluster, "old", 8).await?;
        purge(cluster).await?;
        cluster.stop(1).await;
        cluster.start(1).await;
        write_chats(cluster, "new", 1).await?;
        delete(cluster, &names[0]).await?;
        // An open gate only counts the requests.
        let gate = Gate::default();
        gate.open();
        cluster.faults_of(1).add(Op::Get, "data/", Fault::Late(gate), u64::MAX);
        let status = purge(cluster).await?;
        ensure!(status["rewritten_objects"] == 1, "{status}");
        // The indexes of the new, the affected and the rewritten object, and the live data.
        ensure!(cluster.faults_of(1).failed() == 4, "{} reads", cluster.faults_of(1).failed());
        purge(cluster).await?;
        ensure!(cluster.faults_of(1).failed() == 4, "an erasure without changes read an object");
        Ok(())
    });
}

#[test]
fn the_deadline_and_the_last_erasure_survive_a_restart() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        let set =
            async |deadline| cluster.api(1).post("/admin/erasure", &json!({ "deadline": deadline })).await;
        for invalid in ["23h", "366d", "soon", "30"] {
            set(invalid).await?.expect(400)?;
        }
        set("30d").await?.expect(200)?;
        let names = write_chats(cluster, "chats", 1).await?;
        purge(cluster).await?;
        delete(cluster, &names[0]).await?;
        let get = async |cluster: &Cluster| cluster.api(1).get("/admin/erasure").await?.expect(200)?.json();
        let before = get(cluster).await?;
        ensure!(before["deadline_seconds"] == 30 * 86_400 && before["erased_before_ms"].is_u64(), "{before}");

        // A default deadline would have passed.
        cluster.stop(1).await;
        cluster.world.set_offsets(&machine(1), Offsets { wall_ms: 2 * 86_400_000, ..Offsets::default() });
        cluster.start(1).await;
        sleep_ms(700_000).await;
        ensure!(get(cluster).await? == before, "the restart brought an erasure forward");
        ensure!(!problems(cluster).await?.contains("erasure_overdue"));

        cluster.faults_of(1).add(Op::Get, "data/", Fault::Denied, u64::MAX);
        cluster.api(1).post("/admin/erasure", &json!({ "deadline": "24h" })).await?.expect(200)?;
        ensure!(problems(cluster).await?.contains("erasure_overdue"));
        ensure!(cluster.api(1).metric("headwater_erasure_age_seconds").await? > 2.0 * 86_400.0);
        cluster.faults_of(1).clear();
        sleep_ms(200_000).await;
        ensure!(get(cluster).await?["erased_before_ms"] != before["erased_before_ms"], "no erasure was due");
        ensure!(!problems(cluster).await?.contains("erasure_overdue"));
        Ok(())
    });
}

/// Ends node 1's session, and leaves unreferenced objects in its name.
async fn restart_with_orphans(cluster: &mut Cluster, count: u64) -> Result<Session> {
    let session = cluster.parts(1).metadata.view().sessions().next().context("no session")?.session;
    cluster.stop(1).await;
    for number in 1_000..1_000 + count {
        cluster.objects.put(&layout::data(ObjectKey { session, number }), "orphan".into()).await?;
    }
    Ok(session)
}

#[test]
fn a_listing_of_450_slow_pages_finishes_and_does_not_delay_deletion() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        let names = write_chats(cluster, "chats", 1).await?;
        let session = restart_with_orphans(cluster, 450).await?;
        cluster.faults_of(1).paginate(1, Duration::from_millis(300));
        cluster.start(1).await;
        for name in &names {
            delete(cluster, name).await?;
        }
        let stored = async || cluster.stored(layout::data_of(session).as_ref()).await.len();
        sleep_ms(80_000).await;
        ensure!(stored().await == 450, "the unlinked object must go while the listing still runs");
        purge(cluster).await?;
        ensure!(stored().await == 0);
        Ok(())
    });
}

#[test]
fn stalled_garbage_collection_is_reported_until_it_resumes() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        let names = write_chats(cluster, "chats", 2).await?;
        let metric = async |name| cluster.api(1).metric(name).await;
        ensure!([metric("headwater_runs").await?, metric("headwater_data_objects").await?] == [20.0, 2.0]);
        cluster.faults_of(1).add(Op::Delete, "data/", Fault::Denied, u64::MAX);
        for name in &names[..CHATS_PER_OBJECT as usize] {
            delete(cluster, name).await?;
        }
        sleep_ms(1_050_000).await;
        ensure!(problems(cluster).await?.contains("gc_stalled"));
        ensure!(metric("headwater_gc_age_seconds").await? > 900.0);
        cluster.faults_of(1).clear();
        sleep_ms(90_000).await;
        ensure!(!problems(cluster).await?.contains("gc_stalled"));
        ensure!(metric("headwater_gc_age_seconds").await? == 0.0);
        Ok(())
    });
}
