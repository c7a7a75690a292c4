//! Erasure leaves no deleted byte on any store or disk, and changes no live one.

use crate::harness::{BINARY, Cluster, NODES, Wal, machine, next, retry, sleep_ms, until, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, bail, ensure};
use futures_util::TryStreamExt;
use headwater_harness::chaos::{self, Random};
use headwater_harness::load::Shape;
use headwater_harness::{Admin, is_long, scale};
use headwater_node_env::sim::Offsets;
use headwater_node_store::testing::{Fault, Gate, Op};
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Starts every record and producer id, and is followed by six digits.
const MARK: &str = "secret-";

/// The marks that a stream must keep.
#[derive(Default)]
struct Expected {
    /// Each retained record and the offset after it.
    records: Vec<(String, String)>,
    producer: String,
    seq: u64,
}

/// Acts as the clients, and tracks what they have not deleted.
#[derive(Default)]
struct Model {
    streams: BTreeMap<String, Expected>,
    marks: u64,
    wal_store: Option<Arc<InMemory>>,
}

impl Model {
    fn mark(&mut self) -> String {
        self.marks += 1;
        format!("{MARK}{:06}", self.marks)
    }

    async fn create(&mut self, cluster: &Cluster, name: &str) -> Result<()> {
        let (record, producer) = (self.mark(), self.mark());
        let created =
            cluster.client().put(url(1, name)).content_type(BINARY).body(record.clone()).create().await?;
        let records = vec![(record, created.next_offset().context("no offset")?.to_owned())];
        self.streams.insert(name.to_owned(), Expected { records, producer, seq: 0 });
        Ok(())
    }

    async fn append(&mut self, cluster: &Cluster, name: &str) -> Result<()> {
        let (record, client) = (self.mark(), cluster.client());
        let stream = self.streams.get_mut(name).context("no such stream")?;
        let request = client.post(url(1, name)).content_type(BINARY).body(record.clone());
        let request = request.header("producer-id", &stream.producer).header("producer-epoch", "0");
        // A lost checkpoint would make this a gap in the sequence.
        let response = retry(request.header("producer-seq", &stream.seq.to_string())).await?;
        ensure!(response.status.is_success(), "{}", response.describe());
        stream.records.push((record, response.next_offset().context("no offset")?.to_owned()));
        stream.seq += 1;
        Ok(())
    }

    /// Forks after the first `count` retained records.
    async fn fork(&mut self, cluster: &Cluster, source: &str, name: &str, count: usize) -> Result<()> {
        let (records, client) = (self.streams[source].records[..count].to_vec(), cluster.client());
        let request = client.put(url(1, name)).header("stream-forked-from", source);
        request.header("stream-fork-offset", &records[count - 1].1).create().await?;
        let producer = self.mark();
        self.streams.insert(name.to_owned(), Expected { records, producer, seq: 0 });
        Ok(())
    }

    async fn trim(&mut self, cluster: &Cluster, name: &str, count: usize) -> Result<()> {
        let records = &mut self.streams.get_mut(name).context("no such stream")?.records;
        let path = format!("{name}/__ds/trim?before={}", records[count - 1].1);
        retry(cluster.client().post(url(1, &path))).await?.expect(204)?;
        records.drain(..count);
        Ok(())
    }

    async fn delete(&mut self, cluster: &Cluster, name: &str) -> Result<()> {
        retry(cluster.client().delete(url(1, name))).await?.expect(204)?;
        self.streams.remove(name);
        Ok(())
    }

    /// The deleted marks that are still stored, each with a place.
    async fn remains(&self, cluster: &Cluster) -> Result<BTreeMap<String, String>> {
        let mut files = cluster.stored("").await;
        for node in NODES {
            let image = cluster.world.disk(&machine(node)).image().into_iter();
            files.extend(image.map(|(path, bytes)| (format!("n{node}:{}", path.display()), bytes.into())));
        }
        if let Some(store) = &self.wal_store {
            for object in store.list(None).try_collect::<Vec<_>>().await? {
                let Ok(found) = store.get(&object.location).await else { continue };
                files.insert(format!("WAL store:{}", object.location), found.bytes().await?);
            }
        }
        let mut found = BTreeMap::new();
        for (place, bytes) in files {
            found.extend(marks_in(&bytes).into_iter().map(|mark| (mark, place.clone())));
        }
        for stream in self.streams.values() {
            found.remove(&stream.producer);
            for (record, _) in &stream.records {
                ensure!(found.contains_key(record), "the search misses the live record {record}");
            }
        }
        let live: BTreeSet<_> = self.streams.values().flat_map(|it| &it.records).map(|it| &it.0).collect();
        found.retain(|mark, _| !live.contains(mark));
        Ok(found)
    }

    async fn verify(&self, cluster: &Cluster) -> Result<()> {
        let remains = self.remains(cluster).await?;
        ensure!(remains.is_empty(), "deleted data remains: {remains:?}");
        for (name, stream) in &self.streams {
            let content: String = stream.records.iter().map(|it| &*it.0).collect();
            cluster.expect_content(name, &content).await?;
        }
        Ok(())
    }

    async fn random_step(&mut self, cluster: &Cluster, random: &mut Random) -> Result<()> {
        let new = format!("/s{}", self.marks);
        if self.streams.len() < 4 {
            return self.create(cluster, &new).await;
        }
        let chosen = self.streams.iter().nth(random.below(self.streams.len() as u64) as usize);
        let (name, records) =
            chosen.map(|(name, it)| (name.clone(), it.records.len() as u64)).context("none")?;
        let count = 1 + random.below(records.max(1)) as usize;
        match random.below(16) {
            0 => self.delete(cluster, &name).await,
            1 if records > 0 => self.trim(cluster, &name, count).await,
            2 if records > 0 => self.fork(cluster, &name, &new, count).await,
            3 => {
                self.append(cluster, &name).await?;
                cluster.move_stream(&name, NODES[random.below(3) as usize]).await
            }
            _ => self.append(cluster, &name).await,
        }
    }
}

fn marks_in(bytes: &[u8]) -> Vec<String> {
    // Most of a WAL segment is zeros.
    let used = bytes.chunks(4096).rposition(|block| *block != [0; 4096]).map_or(0, |last| (last + 1) * 4096);
    let text = String::from_utf8_lossy(&bytes[..used.min(bytes.len())]);
    text.match_indices(MARK)
        .filter_map(|(at, _)| text.get(at..at + MARK.len() + 6))
        .map(str::to_owned)
        .collect()
}

/// Polls like `headwater purge --wait`, until the purge is done or the condition holds.
async fn purge_until(admin: Admin, condition: impl Fn(&Value) -> bool) -> Result<Value> {
    let (mut request, mut last) = (json!({}), Value::Null);
    for _ in 0..1_200 {
        if let Ok(response) = admin.post("/admin/purge", &request).await.and_then(|it| it.expect(200)) {
            last = response.json()?;
            if last["step"] == "done" || condition(&last) {
                return Ok(last);
            }
            request = json!({ "index": last["index"] });
        }
        sleep_ms(100).await;
    }
    bail!("the purge did not finish: {last}")
}

pub async fn purge(cluster: &Cluster, node: u64) -> Result<Value> {
    purge_until(cluster.api(node), |_| false).await
}

async fn expect_blocker(cluster: &Cluster, node: u64, words: &str) -> Result<()> {
    let status = purge_until(cluster.api(node), |it| it["blockers"].to_string().contains(words)).await?;
    ensure!(status["step"] != "done", "expected the blocker `{words}`: {status}");
    Ok(())
}

async fn random_history(cluster: &mut Cluster, mut model: Model, seed: u64) -> Result<()> {
    cluster.max_store_latency_ms = 20;
    cluster.start_three(3).await?;
    let mut random = Random::new(seed);
    for round in 0..scale("HEADWATER_ROUNDS", 4, 16) {
        for _ in 0..40 {
            model.random_step(cluster, &mut random).await?;
        }
        let (node, victim) = (1 + random.below(3), 1 + random.below(3));
        let purging = tokio::spawn(purge_until(cluster.api(node), |_| false));
        sleep_ms(random.below(1_500)).await;
        match round % 4 {
            0 => {}
            1 => {
                cluster.power_cut(victim);
                sleep_ms(random.below(6_000)).await;
                cluster.restart(victim).await?;
            }
            2 => {
                purging.abort();
                cluster.rebuild().await?;
                cluster.restart(2).await?;
                cluster.restart(3).await?;
                until(|| cluster.parts(1).metadata.status().voters.len() == 3).await;
                purge(cluster, node).await?;
            }
            _ => {
                cluster.isolate(victim);
                sleep_ms(random.below(6_000)).await;
                cluster.rejoin(victim);
                for node in NODES {
                    cluster.wait_until_placeable(node).await?;
                }
            }
        }
        if let Ok(result) = purging.await {
            result?;
        }
        model.verify(cluster).await.with_context(|| format!("round {round}"))?;
    }
    cluster.assert_converged().await;
    Ok(())
}

#[test]
fn purges_are_exact_under_crashes_transfers_forks_trims_and_restores() {
    scenario(async |cluster| random_history(cluster, Model::default(), chaos::seed()).await);
}

#[test]
fn purges_are_exact_with_a_wal_store() {
    scenario_on(Wal::Objects, async |cluster| {
        let wal_store = Some(cluster.add_wal_store("s3://wal", Wal::Objects).objects);
        cluster.wal_store = Some("s3://wal");
        random_history(cluster, Model { wal_store, ..Model::default() }, !chaos::seed()).await
    });
}

#[test]
fn appends_during_purges_survive_a_power_cut() {
    scenario(async |cluster| {
        cluster.start_three(3).await?;
        let load =
            cluster.start_load(Shape { pause: Duration::from_millis(200), ..Shape::default() }).await?;
        let mut model = Model::default();
        for node in NODES {
            let name = format!("/deleted{node}");
            model.create(cluster, &name).await?;
            model.append(cluster, &name).await?;
            model.delete(cluster, &name).await?;
            purge(cluster, node).await?;
            model.verify(cluster).await?;
            cluster.power_cut(node);
            cluster.restart(node).await?;
        }
        cluster.verify_load(load).await
    });
}

/// Opens `/live` and `/deleted` on node 1, and commits records of both to one object.
async fn share_an_object(cluster: &mut Cluster) -> Result<Model> {
    cluster.start_three(3).await?;
    let mut model = Model::default();
    for name in ["/live", "/deleted"] {
        model.create(cluster, name).await?;
        model.append(cluster, name).await?;
        cluster.move_stream(name, 1).await?;
    }
    model.append(cluster, "/live").await?;
    model.append(cluster, "/deleted").await?;
    sleep_ms(11_000).await;
    Ok(model)
}

#[test]
fn an_idle_cluster_erases_without_a_request_across_a_change_of_leader() {
    scenario(async |cluster| {
        let mut model = share_an_object(cluster).await?;
        model.delete(cluster, "/deleted").await?;
        sleep_ms(200_000).await;
        ensure!(!model.remains(cluster).await?.is_empty(), "garbage collection alone erased the data");
        let leader = cluster.wait_for_leader().await;
        cluster.kill(leader);
        sleep_ms(520_000).await;
        model.verify(cluster).await?;
        if is_long() {
            cluster.restart(leader).await?;
            model.trim(cluster, "/live", 2).await?;
            // The next erasure is due after 12 hours on the wall clock. Skip all but the last ten minutes,
            // because simulating that many heartbeats takes minutes.
            let wall_ms = 12 * 3_600_000 - 600_000;
            for node in NODES {
                cluster.world.set_offsets(&machine(node), Offsets { wall_ms, ..Offsets::default() });
            }
            sleep_ms(200_000).await;
            ensure!(!model.remains(cluster).await?.is_empty(), "the data was erased before that was due");
            sleep_ms(520_000).await;
            model.verify(cluster).await?;
        }
        Ok(())
    });
}

#[test]
fn only_objects_with_deleted_data_are_rewritten() {
    scenario(async |cluster| {
        let mut model = share_an_object(cluster).await?;
        // This replaces both checkpoints, whose old copies are dead but not deleted.
        model.append(cluster, "/live").await?;
        model.append(cluster, "/deleted").await?;
        sleep_ms(11_000).await;
        model.append(cluster, "/live").await?;
        let status = purge(cluster, 2).await?;
        ensure!(status["rewritten_objects"] == 0, "{status}");

        model.delete(cluster, "/deleted").await?;
        let before = cluster.stored("data/").await;
        let status = purge(cluster, 2).await?;
        ensure!(status["rewritten_objects"] == 2, "{status}");
        let after = cluster.stored("data/").await;
        let live = &model.streams["/live"];
        let is_live = |mark: &String| *mark == live.producer || live.records.iter().any(|it| it.0 == *mark);
        for (key, bytes) in &before {
            ensure!(after.contains_key(key) == marks_in(bytes).iter().all(is_live), "{key}");
        }
        model.verify(cluster).await?;

        let wal = cluster.stored("files/").await;
        let status = purge(cluster, 3).await?;
        ensure!(status["rewritten_objects"] == 0 && cluster.stored("files/").await == wal, "{status}");
        Ok(())
    });
}

/// The object with the old run stays for another stream, and no command refers to that run any more.
#[test]
fn a_compacted_run_is_erased_although_its_object_was_checked_before() {
    scenario(async |cluster| {
        let mut model = share_an_object(cluster).await?;
        let runs = |cluster: &Cluster| {
            cluster.parts(1).metadata.view().stream_by_name("/deleted").map_or(0, |it| it.runs.len())
        };
        for _ in 0..16 {
            model.append(cluster, "/deleted").await?;
            sleep_ms(11_000).await;
        }
        until(|| runs(cluster) < 8).await;
        purge(cluster, 2).await?;
        model.trim(cluster, "/deleted", 3).await?;
        purge(cluster, 3).await?;
        model.verify(cluster).await?;
        model.delete(cluster, "/deleted").await?;
        purge(cluster, 1).await?;
        model.verify(cluster).await
    });
}

/// The metadata never learns that the object holds the rejected run.
#[test]
fn a_commit_that_lands_during_the_purge_is_erased() {
    scenario(async |cluster| {
        let mut model = share_an_object(cluster).await?;
        let gate = Gate::default();
        cluster.faults_of(1).add(Op::Put, "data/", Fault::Late(gate.clone()), u64::MAX);
        model.append(cluster, "/live").await?;
        model.append(cluster, "/deleted").await?;
        sleep_ms(11_000).await;
        model.delete(cluster, "/deleted").await?;
        purge_until(cluster.api(2), |status| status["step"] == "wals").await?;
        sleep_ms(1_000).await;
        gate.open();
        purge(cluster, 2).await?;
        model.verify(cluster).await
    });
}

#[test]
fn a_purge_names_what_holds_it_up_and_ends_afterwards() {
    scenario_on(Wal::Objects, async |cluster| {
        let mut model = share_an_object(cluster).await?;
        model.delete(cluster, "/deleted").await?;
        let pin = cluster.api(2).post("/admin/pins", &json!({})).await?.expect(200)?.json()?;
        expect_blocker(cluster, 2, "a backup has suspended deletion").await?;
        ensure!(!model.remains(cluster).await?.is_empty(), "the backup's data was deleted");

        cluster.faults_of(1).add(Op::Delete, "wal/", Fault::Denied, u64::MAX);
        let path = format!("/admin/pins/{}", pin["id"].as_str().context("no id")?);
        cluster.api(2).request("DELETE", &path, |request| request).await?.expect(200)?;
        model.append(cluster, "/live").await?;
        expect_blocker(cluster, 2, "node 1 cannot delete its old WAL").await?;
        cluster.faults_of(1).clear();
        purge(cluster, 2).await?;
        model.verify(cluster).await?;

        // The stream is damaged if a group in the middle of the WAL is.
        for _ in 0..3 {
            model.append(cluster, "/live").await?;
        }
        cluster.kill(1);
        let record = &model.streams["/live"].records.iter().nth_back(1).context("no record")?.0;
        let mut groups = cluster.stored("wal/").await.into_iter();
        let (key, _) = groups.find(|(_, bytes)| marks_in(bytes).contains(record)).context("no group")?;
        cluster.objects.put(&key.into(), "spoiled".into()).await?;
        expect_blocker(cluster, next(1), "kept for the damaged stream /live").await?;
        retry(cluster.client().delete(url(2, "/live"))).await?.expect(204)?;
        model.streams.clear();
        purge(cluster, 2).await?;
        model.verify(cluster).await
    });
}
