//! The states that a destination keeps, their expiry, and restores of earlier ones.

use super::*;
use headwater_harness::chaos::{self, Random};
use headwater_node_env::sim::Offsets;
use headwater_node_store::layout;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;

/// The contents of each stream.
type Streams = BTreeMap<String, String>;

fn streams(contents: &[(&str, &str)]) -> Streams {
    contents.iter().map(|(path, text)| (path.to_string(), text.to_string())).collect()
}

/// Verifies a destination, and returns the times of its states.
async fn states(destination: &Cluster) -> Vec<u64> {
    let report = check(destination).await.unwrap();
    assert!(report.is_intact(), "{report:?}");
    report.states.iter().map(|state| state.time_ms).collect()
}

async fn restore_at(destination: &mut Cluster, at_ms: u64) -> Result<()> {
    let plan = destination.plan_restore_at("n1", 1, Some(at_ms)).await?;
    destination.run_restore(plan).await
}

/// Starts a restored backup, and checks that it has exactly these streams, and no object that it does not know.
async fn assert_restored(restored: &mut Cluster, expected: &Streams) {
    let objects = restored.stored("data/").await;
    assert_eq!(restored.stored("backup/states/").await.len(), 1);
    assert!(restored.stored("backup/obsolete/").await.is_empty());
    restored.start(1).await;

    let view = restored.parts(1).metadata.view();
    for key in objects.into_keys() {
        assert!(view.accounts_for(layout::parse_data(&Path::from(&*key)).unwrap()), "{key} has leaked");
    }
    assert_eq!(view.totals().total(), expected.len() as u64);
    for (path, text) in expected {
        assert_eq!(&restored.read(1, path).await, text, "{path}");
    }
}

/// Restores a state from a copy of the destination.
async fn assert_state(destination: &Cluster, at_ms: u64, expected: &Streams) {
    let mut copy = Cluster::new(at_ms);
    copy.objects = Arc::new(destination.objects.fork());
    // Its clock starts anew, and must pass the epoch of the source's node.
    sleep(2).await;
    restore_at(&mut copy, at_ms).await.unwrap();
    assert_restored(&mut copy, expected).await;
    copy.kill(1);
}

/// Runs a backup with the default `--keep`, while the clocks of the cluster and the command are this far ahead.
async fn back_up_at(cluster_ms: i64, command_ms: i64, source: &Cluster, destination: &Cluster) -> u64 {
    for (machine, wall_ms) in [("clock", cluster_ms), ("operator", command_ms)] {
        source.world.set_offsets(machine, Offsets { wall_ms, ..Offsets::default() });
    }
    back_up(source, destination).await.unwrap().state_ms
}

#[test]
fn a_state_is_kept_for_seven_days_after_the_next_one() {
    on_wal(Wal::Objects, async |source, copy| {
        let run_at = async |ms| back_up_at(ms, ms, &source, &copy).await;
        let kept = create_with(&source, "/kept", "kept").await;
        let deleted = create_with(&source, "/deleted", "precious").await;
        let first = run_at(0).await;
        delete(&source, "/deleted").await;

        // The age of a state does not count, so a rare schedule is safe.
        let second = run_at(30 * DAY).await;
        let third = run_at(37 * DAY - HOUR).await;
        assert_eq!(states(&copy).await, [first, second, third]);
        assert_eq!(Vec::from_iter(copy.stored("data/").await.into_keys()), [&*kept, &*deleted]);
        assert_state(&copy, second - 1, &streams(&[("/kept", "kept"), ("/deleted", "precious")])).await;
        assert_state(&copy, second, &streams(&[("/kept", "kept")])).await;

        let fourth = run_at(37 * DAY + HOUR).await;
        assert_eq!(states(&copy).await, [second, third, fourth]);
        assert_eq!(Vec::from_iter(copy.stored("data/").await.into_keys()), [&*kept]);
        assert_eq!(copy.stored("backup/states/").await.len(), 3);
    });
}

#[test]
fn an_omitted_keep_never_shortens_the_history() {
    on_wal(Wal::Objects, async |source, copy| {
        let first = back_up_keeping(30 * 86_400, &source, &copy).await.state_ms;
        for day in [1, 10, 20] {
            back_up_at(day * DAY, day * DAY, &source, &copy).await;
        }
        assert_eq!(states(&copy).await[0], first);

        let only = back_up_keeping(0, &source, &copy).await.state_ms;
        let next = back_up_at(21 * DAY, 21 * DAY, &source, &copy).await;
        assert_eq!(states(&copy).await, [only, next]);
    });
}

#[test]
fn a_wrong_clock_neither_expires_states_nor_keeps_them_for_good() {
    const YEAR: i64 = 365 * DAY;
    for (cluster_ms, command_ms) in [(0, YEAR), (0, -YEAR), (YEAR, 0), (-YEAR, 0), (-YEAR, -YEAR)] {
        on_wal(Wal::Objects, async |source, copy| {
            let run_at = async |ms| back_up_at(ms, ms, &source, &copy).await;
            let mut all = vec![run_at(0).await, run_at(DAY).await];
            all.push(back_up_at(2 * DAY + cluster_ms, 2 * DAY + command_ms, &source, &copy).await);
            all.push(run_at(3 * DAY).await);
            assert_eq!(states(&copy).await, all, "{cluster_ms}, {command_ms}");

            all.push(run_at(8 * DAY + HOUR).await);
            assert_eq!(states(&copy).await, all[1..], "{cluster_ms}, {command_ms}");
            all.push(run_at(10 * DAY + HOUR).await);
            assert_eq!(states(&copy).await, all[3..], "{cluster_ms}, {command_ms}");
        });
    }
}

#[test]
fn a_destination_with_a_single_state_gains_a_history_that_older_builds_refuse() {
    on_wal(Wal::Objects, async |source, copy| {
        create_with(&source, "/a", "old").await;
        back_up(&source, &copy).await.unwrap();
        for (key, bytes) in copy.stored("backup/journal/").await {
            let mut entry: Value = serde_json::from_slice(&bytes).unwrap();
            entry["version"] = 1.into();
            entry.as_object_mut().unwrap().retain(|name, _| !["oldest", "keep_ms"].contains(&name.as_str()));
            if let Some(manifest) = entry["manifest"].as_object_mut() {
                manifest.retain(|name, _| ["run", "index", "started_ms"].contains(&name.as_str()));
            }
            copy.objects.put(&key.into(), entry.to_string().into()).await.unwrap();
        }

        delete(&source, "/a").await;
        sleep(1).await;
        back_up(&source, &copy).await.unwrap();
        assert_state(&copy, states(&copy).await[0], &streams(&[("/a", "old")])).await;

        let journal = copy.stored("backup/journal/").await;
        let version = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap()["version"].clone();
        assert_eq!(Vec::from_iter(journal.values().map(|bytes| version(bytes))), [1, 1, 2, 2]);
    });
}

#[test]
fn damaged_bookkeeping_loses_no_state() {
    on_wal(Wal::Objects, async |source, copy| {
        let deleted = create_with(&source, "/a", "old").await;
        let mut all = vec![back_up_at(0, 0, &source, &copy).await];
        delete(&source, "/a").await;
        all.push(back_up_at(DAY, DAY, &source, &copy).await);

        for key in [layout::backup_entry(1), layout::backup_obsolete(2)] {
            assert_eq!(copy.stored(key.as_ref()).await.len(), 1);
            copy.objects.put(&key, "x".repeat(100).into()).await.unwrap();
        }
        all.push(back_up_at(2 * DAY, 2 * DAY, &source, &copy).await);
        assert_eq!(states(&copy).await, all);

        back_up_at(10 * DAY, 10 * DAY, &source, &copy).await;
        assert!(copy.stored(&deleted).await.is_empty());
    });
}

#[test]
fn an_interrupted_restore_of_an_earlier_state_resumes_and_leaks_nothing() {
    on_wal(Wal::Objects, async |source, mut copy| {
        let mut times = Vec::new();
        for text in ["first", "second", "third"] {
            create_with(&source, "/a", text).await;
            source.append(1, "/a", ", with a tail").await;
            times.push(back_up(&source, &copy).await.unwrap().state_ms);
            delete(&source, "/a").await;
            sleep(1).await;
        }
        let before = copy.stored("").await;
        assert_fails(restore_at(&mut copy, times[0] - 1).await, "no state from before");
        assert_eq!(copy.stored("").await, before);

        let of_latest = copy.plan_restore("other", 2).await.unwrap();
        let late = copy.plan_restore_at("late", 3, Some(times[1])).await.unwrap();
        copy.faults.add(Op::Delete, "data", Fault::Denied, u64::MAX);
        assert_fails(restore_at(&mut copy, times[1]).await, "cannot delete the backup's other states");
        copy.faults.clear();
        assert_fails(copy.run_restore(of_latest).await, "changed during the restore");

        restore_at(&mut copy, times[1]).await.unwrap();
        assert_restored(&mut copy, &streams(&[("/a", "second, with a tail")])).await;

        // A restore that was planned long ago must not take the new cluster's objects for garbage.
        let new = create_with(&copy, "/new", "x").await;
        assert_fails(copy.run_restore(late).await, "another restore finished first");
        assert_eq!(copy.stored(&new).await.len(), 1);
    });
}

#[test]
fn a_run_costs_about_the_same_with_a_hundred_states() {
    on_wal(Wal::Objects, async |source, copy| {
        for number in 0..50 {
            create_with(&source, &format!("/idle/{number}"), "x").await;
        }
        create_with(&source, "/replaced", "x").await;
        source.create(1, "/log").await;

        let mut costs = Vec::new();
        for _ in 0..=100 {
            delete(&source, "/replaced").await;
            create_with(&source, "/replaced", "x").await;
            source.append(1, "/log", "x").await;
            let backup = Backup::new(&source, &copy).await;
            backup.run().await.unwrap();
            let counters = backup.destination.counters().snapshot();
            costs.push((backup.destination_faults.requests(), counters.get_bytes + counters.put_bytes));
        }
        assert_eq!(states(&copy).await.len(), 101);

        let (requests_with_one, bytes_with_one) = costs[1];
        let (requests, bytes) = costs[100];
        println!("requests and bytes with one state: {:?}, with 100: {:?}", costs[1], costs[100]);
        assert!(requests * 2 <= requests_with_one * 3, "{costs:?}");
        // Of an earlier state, a run transfers only the keys of its obsolete objects.
        assert!(bytes <= bytes_with_one + 100 * 200, "{costs:?}");
    });
}

#[test]
fn every_state_is_exact_after_runs_were_killed() {
    for seed in (chaos::seed()..).take(3) {
        run(Box::pin(kill_runs(seed)));
    }
}

#[test]
#[ignore = "long"]
fn every_state_is_exact_after_runs_were_killed_with_many_seeds() {
    for seed in (chaos::seed()..).take(100) {
        run(Box::pin(kill_runs(seed)));
    }
}

/// Creates, deletes and appends to a few streams.
async fn change(source: &Cluster, streams: &mut Streams, random: &mut Random) {
    for _ in 0..=random.below(4) {
        let path = format!("/{}", random.below(5));
        let text = format!("{},", random.below(1_000));
        match streams.get_mut(&path) {
            Some(_) if random.below(3) == 0 => {
                delete(source, &path).await;
                streams.remove(&path);
            }
            Some(contents) => {
                source.append(1, &path, &text).await;
                contents.push_str(&text);
            }
            None => {
                create_with(source, &path, &text).await;
                streams.insert(path, text);
            }
        }
    }
}

/// Runs a backup, and kills it at a random request to the destination unless it finishes first.
async fn run_or_kill(backup: &Backup, random: &mut Random) {
    let kinds = [
        (Op::Get, "", 12),
        (Op::Put, "data", 4),
        (Op::Put, "backup/journal", 3),
        (Op::Put, "backup/states", 2),
        (Op::Put, "backup/obsolete", 2),
        (Op::Delete, "data", 3),
        (Op::Delete, "backup", 3),
    ];
    let (op, prefix, requests) = kinds[random.below(kinds.len() as u64) as usize];
    let fault = if random.below(2) == 0 { Fault::Hang } else { Fault::DoneThenHang };
    backup.destination_faults.one_in(1 + random.below(requests), op, prefix, fault);

    tokio::select! {
        biased;
        () = until(|| backup.destination_faults.failed() > 0) => {}
        result = backup.run() => drop(result.unwrap()),
    }
    // Otherwise the next run would have to wait for the pin.
    backup.call("DELETE", "").await.unwrap();
}

async fn kill_runs(seed: u64) {
    const KEEP_SECONDS: u64 = 90;

    println!("seed {seed}");
    let mut random = Random::new(seed);
    let mut source = Cluster::new(seed);
    source.start(1).await;
    let copy = Cluster::new(!seed);
    let clock = source.world.env("clock");

    let mut current = Streams::new();
    let first = back_up_keeping(KEEP_SECONDS, &source, &copy).await.state_ms;
    let mut committed = BTreeMap::from([(first, current.clone())]);
    for _ in 0..30 {
        change(&source, &mut current, &mut random).await;
        sleep(1 + random.below(15)).await;
        run_or_kill(&Backup::new(&source, &copy).await.keeping(KEEP_SECONDS), &mut random).await;

        let kept = states(&copy).await;
        committed.entry(*kept.last().unwrap()).or_insert_with(|| current.clone());
        assert!(Vec::from_iter(committed.keys().copied()).ends_with(&kept), "{kept:?}");
        assert!(kept[0] == first || kept[0] + KEEP_SECONDS * 1_000 <= clock.now_ms(), "expired early");
    }

    let kept = states(&copy).await;
    println!("{} of 31 runs committed, {} states are kept", committed.len(), kept.len());
    assert!(kept.len() < committed.len(), "no state has expired");
    for time_ms in kept {
        assert_state(&copy, time_ms, &committed[&time_ms]).await;
    }

    // What the killed runs left expires too.
    back_up_keeping(KEEP_SECONDS, &source, &copy).await;
    sleep(KEEP_SECONDS + 1).await;
    back_up_keeping(KEEP_SECONDS, &source, &copy).await;
    let report = check(&copy).await.unwrap();
    assert_eq!(copy.stored("data/").await.len() as u64, report.objects);
    assert_eq!((copy.stored("backup/states/").await.len(), report.states.len()), (2, 2));
}
