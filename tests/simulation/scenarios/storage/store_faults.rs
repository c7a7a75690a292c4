//! Store faults: outages, stale listings, denied writes and lost objects. Afterwards the store matches the
//! metadata.

use crate::harness::{CLIENT_PORT, Cluster, Writer, run, seconds, sleep_ms, until};
use futures_util::StreamExt;
use headwater_node_admin_api::Phase;
use headwater_node_metadata::{
    Answer, Command, CreateStream, Expiry, NodeId, ObjectKey, Outcome, Position, Run, Session, SessionState,
    StreamEpoch,
};
use headwater_node_store::layout;
use headwater_node_store::testing::{Fault, Faults, Gate, Op};
use http::{Method, StatusCode};
use object_store::{ObjectStore, ObjectStoreExt};
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const AUDIT_INTERVAL: Duration = Duration::from_secs(180);

/// The stream epochs, which change when a stream moves.
fn epochs(cluster: &Cluster, paths: &[String]) -> Vec<StreamEpoch> {
    let view = cluster.parts(1).metadata.view();
    paths.iter().map(|path| view.stream_by_name(path).unwrap().epoch).collect()
}

fn evictions(cluster: &Cluster) -> u64 {
    let proposed = |node| cluster.parts(node).metadata.status().counters.evictions_proposed;
    cluster.running().into_iter().map(proposed).sum()
}

/// Starts three nodes with six streams, and a writer for each.
async fn start_with_writers() -> (Cluster, Vec<String>, Vec<Writer>) {
    let cluster = Cluster::three(31).await;
    let paths: Vec<String> = (0..6).map(|i| format!("/s{i}")).collect();
    let mut writers = Vec::new();
    for path in &paths {
        writers.push(Writer::new(&cluster, path).await);
    }
    (cluster, paths, writers)
}

/// Each writer appends for `time`, switching nodes after a failure. Returns the number of failed appends,
/// each of which must be retryable or have an unknown outcome.
async fn write(cluster: &Cluster, writers: &mut [Writer], time: Duration) -> usize {
    let end = tokio::time::Instant::now() + time;
    let writing = writers.iter_mut().enumerate().map(|(at, writer)| async move {
        let mut refused = 0;
        while tokio::time::Instant::now() < end {
            let response = writer.append(cluster, 1 + (at as u64 + refused) % 3).await;
            if response.status != StatusCode::NO_CONTENT {
                assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE, "{response:?}");
                // A 503 without `Retry-After` must report an unknown outcome.
                let unknown = response.json()["code"] == "outcome-unknown";
                assert!(unknown || response.headers.contains_key("retry-after"), "{response:?}");
                refused += 1;
            }
            sleep_ms(100).await;
        }
        refused as usize
    });
    futures_util::future::join_all(writing).await.into_iter().sum()
}

/// Returns the result of `work` and the peak store requests per second. Skips seconds with a compaction, which
/// reads all runs of a stream whether or not the store has failed. For the same reason, it leaves out up to `audits` reads
/// of the whole archive.
async fn peak<T>(cluster: &Cluster, mut audits: u64, work: impl Future<Output = T>) -> (T, u64) {
    // Counted at the nodes, because each fault layer splits a bulk delete into single ones.
    let requests = || cluster.node_faults.values().map(Faults::requests).sum::<u64>();
    let compactions =
        || [1, 2, 3].map(|n| cluster.parts(n).streams.load_full().unwrap().counters().compactions);
    let (mut work, mut most) = (pin!(work), 0);
    loop {
        let (before, compacted) = (requests(), compactions());
        let reads_before = cluster.faults.asked(Op::Get);
        let done = tokio::time::timeout(Duration::from_secs(1), work.as_mut()).await;
        if compactions() == compacted {
            let mut count = requests() - before;
            let reads = cluster.faults.asked(Op::Get) - reads_before;
            let archived = cluster.objects.list(Some(&"meta".into())).count().await as u64;
            if audits > 0 && reads >= archived {
                count -= archived;
                audits -= 1;
            }
            most = most.max(count);
        }
        if let Ok(done) = done {
            return (done, most);
        }
    }
}

/// Cases: OBJ-01.
#[test]
fn store_outage_moves_no_stream() {
    run(async {
        let (cluster, paths, mut writers) = start_with_writers().await;
        let (refused, usual) = peak(&cluster, 0, write(&cluster, &mut writers, Duration::from_secs(5))).await;
        assert_eq!(refused, 0);
        let before = epochs(&cluster, &paths);
        // Fail a third of all requests, then all requests of each kind in turn.
        for op in [Op::Get, Op::List, Op::Delete] {
            cluster.faults.one_in(3, op, "", Fault::Unavailable);
        }
        // With one count for all puts, every retry of an object can be a third one, until its appends time out.
        let nodes = [1, 2, 3].map(|node| cluster.faults_of(node));
        for prefix in ["wal/", "data/", "meta/", "probe/"] {
            nodes.iter().for_each(|node| node.one_in(3, Op::Put, prefix, Fault::Unavailable));
        }
        assert_eq!(write(&cluster, &mut writers, seconds(15)).await, 0, "appends must succeed after retries");
        nodes.iter().for_each(|node| node.clear());
        for op in [Op::Get, Op::List, Op::Delete] {
            cluster.faults.clear();
            cluster.faults.one_in(1, op, "", Fault::Unavailable);
            assert_eq!(
                write(&cluster, &mut writers, seconds(6)).await,
                0,
                "appends must not depend on {op:?}"
            );
        }
        cluster.faults.clear();
        cluster.faults.one_in(1, Op::Put, "", Fault::Unavailable);
        // Nodes delete their own test writes. An open gate only counts those requests.
        let gate = Gate::default();
        gate.open();
        nodes.iter().for_each(|node| node.one_in(1, Op::Delete, "probe/", Fault::Late(gate.clone())));
        let collected = || nodes.iter().map(|node| node.asked(Op::Delete) - node.failed()).sum::<u64>();
        let deletes = collected();
        let outage = seconds(20);
        let audits = outage.as_secs() / AUDIT_INTERVAL.as_secs();
        let (refused, failing) = peak(&cluster, audits, write(&cluster, &mut writers, outage)).await;
        assert!(refused > 0, "appends must fail while puts do");
        assert!(collected() - deletes < 10, "garbage collection ran during the outage");
        cluster.faults.clear();
        let started_at = tokio::time::Instant::now();
        // Concurrently, like clients that waited for the same store.
        let healing = writers.iter_mut().enumerate().map(|(at, writer)| {
            let cluster = &cluster;
            async move {
                while writer.append(cluster, 1 + at as u64 % 3).await.status != StatusCode::NO_CONTENT {
                    sleep_ms(10).await;
                }
            }
        });
        let (_, healing) = peak(&cluster, 0, futures_util::future::join_all(healing)).await;
        assert!(started_at.elapsed() < Duration::from_secs(10), "{:?}", started_at.elapsed());
        let (_, after) = peak(&cluster, 0, write(&cluster, &mut writers, Duration::from_secs(5))).await;
        let peaks = [failing, healing, after];
        println!("requests/s: {usual}; during, at the end of and after the outage: {peaks:?}");
        assert!(peaks.iter().all(|peak| *peak <= 2 * usual), "{usual} requests in a second became {peaks:?}");
        assert_eq!(epochs(&cluster, &paths), before, "a stream has moved");
        assert_eq!(evictions(&cluster), 0);
        for (at, writer) in writers.iter().enumerate() {
            assert!(writer.acked() > 100, "{}", writer.acked());
            writer.verify(&cluster, 1 + at as u64 % 3).await;
        }
    });
}

#[test]
fn errors_that_reach_the_nodes_in_turn_move_no_stream() {
    run(async {
        let (cluster, paths, mut writers) = start_with_writers().await;
        assert_eq!(write(&cluster, &mut writers, Duration::from_secs(1)).await, 0);
        let before = epochs(&cluster, &paths);
        for node in 1..=3 {
            let faults = cluster.faults_of(node);
            faults.one_in(3, Op::Put, "wal/", Fault::Unavailable);
            // Three of four test writes fail, at a different time on each node.
            faults.add(Op::Put, "probe/", Fault::Unavailable, node - 1);
            faults.one_in(2, Op::Put, "probe/", Fault::Unavailable);
            faults.one_in(2, Op::Put, "probe/", Fault::Unavailable);
        }
        assert_eq!(write(&cluster, &mut writers, seconds(40)).await, 0);
        assert_eq!(epochs(&cluster, &paths), before, "a stream has moved");
    });
}

/// Returns the orphaned objects and the missing ones.
async fn differences(cluster: &Cluster) -> (Vec<String>, Vec<ObjectKey>) {
    let view = cluster.parts(1).metadata.view();
    let listed: Vec<_> = cluster.objects.list(None).map(|it| it.unwrap().location).collect().await;
    let mut seals = BTreeSet::new();
    let mut orphans = Vec::new();
    for path in &listed {
        let known = match (layout::parse_data(path), layout::parse_wal(path)) {
            (Some(key), _) => view.refers_to(key),
            (_, Some((session, seq))) => match view.session_state(session) {
                SessionState::Registered => view.progress(session).is_some_and(|it| seq >= it.trim),
                // The seal of an ended WAL is kept.
                _ => seals.insert(session),
            },
            // `the_archive_is_pruned` bounds its size.
            _ if path.prefix_matches(&layout::archive(cluster.parts(1).metadata.status().cluster.0)) => true,
            _ if layout::parse_reached(path).is_some() => true,
            _ => *path == layout::cluster() || layout::parse_peer(path).is_some(),
        };
        if !known {
            orphans.push(path.to_string());
        }
    }
    let objects = view.streams_by_name(None, "").flat_map(|stream| {
        let runs = stream.runs.iter().map(|run| run.object);
        runs.chain(stream.checkpoint.as_ref().map(|it| it.object)).collect::<Vec<_>>()
    });
    let exists = |key: &ObjectKey| listed.contains(&layout::data(*key));
    (orphans, objects.filter(|key| !exists(key)).collect())
}

/// The keys of the objects that contain `needle`.
async fn objects_with(cluster: &Cluster, needle: &str) -> Vec<String> {
    let listed: Vec<_> = cluster.objects.list(None).map(|it| it.unwrap().location).collect().await;
    let mut found = Vec::new();
    for path in listed {
        // Skip an object that was deleted meanwhile.
        let Ok(object) = cluster.objects.get(&path).await else { continue };
        let bytes = object.bytes().await.unwrap();
        if bytes.windows(needle.len()).any(|part| part == needle.as_bytes()) {
            found.push(path.to_string());
        }
    }
    found
}

/// Source and fork are on different nodes, and no other activity triggers a cleanup.
///
/// Cases: HTP-14.
#[test]
fn deleted_source_and_fork_leave_no_data() {
    run(async {
        let cluster = Cluster::three(36).await;
        for (turn, order) in [["/source", "/fork"], ["/fork", "/source"]].iter().enumerate() {
            let name = |path: &str| format!("{path}/{turn}");
            let (source, fork) = (name("/source"), name("/fork"));
            cluster.create(1, &source).await;
            cluster.append(1, &source, "words of the source").await;
            let from = [("stream-forked-from", source.as_str())];
            let forked = cluster.follow_with(2, Method::PUT, &fork, &from, "words that it begins with").await;
            assert_eq!(forked.status, StatusCode::CREATED, "{forked:?}");
            cluster.append(3, &fork, "words of the fork").await;
            let other = 1 + cluster.owner(1, &source).unwrap() % 3;
            let transfer = format!("{{\"stream\": \"{fork}\", \"to\": {other}}}");
            cluster.admin(1, Method::POST, "/admin/transfer", &transfer).await;
            until(|| cluster.owner(1, &fork) == Some(other)).await;
            // Both have uncommitted data in the WAL.
            cluster.append(2, &source, "last words of the source").await;
            cluster.append(2, &fork, "last words of the fork").await;
            assert!(!objects_with(&cluster, "words").await.is_empty());
            for path in order {
                let deleted = cluster.follow_retrying(1, Method::DELETE, &name(path), "").await;
                assert_eq!(deleted.status, StatusCode::NO_CONTENT, "{deleted:?}");
            }
            let mut left = Vec::new();
            for _ in 0..12 {
                tokio::time::sleep(Duration::from_secs(10)).await;
                left = objects_with(&cluster, "words").await;
                if left.is_empty() {
                    break;
                }
            }
            assert!(left.is_empty(), "objects left after deleting {order:?}: {left:?}");
        }
    });
}

fn rounds() -> u64 {
    headwater_harness::scale("HEADWATER_ROUNDS", 4, 12)
}

/// Creates, appends and deletes under store faults, and kills a node midway.
async fn round(cluster: &mut Cluster, round: u64) {
    let victim = 1 + round % 3;
    for (every, op, fault) in [
        (5, Op::Put, Fault::AnswerLost),
        (7, Op::Put, Fault::Unavailable),
        (4, Op::Delete, Fault::Unavailable),
        (3, Op::List, Fault::Unavailable),
    ] {
        cluster.faults.one_in(every, op, "", fault);
    }
    let body = "x".repeat(20_000);
    let shared = &*cluster;
    let working = (0..6).map(|i| {
        let (body, path) = (&body, format!("/{round}/{i}"));
        async move {
            // Two concurrent creates, of which one loses.
            let create = || shared.follow(1 + i % 3, Method::PUT, &path, body);
            let (one, two) = tokio::join!(create(), create());
            for _ in 0..8 {
                shared.follow(1 + (i + round) % 3, Method::POST, &path, body).await;
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
            if i % 2 == 0 {
                shared.follow(1 + i % 3, Method::DELETE, &path, "").await;
            }
            (one.status, two.status)
        }
    });
    let dying = tokio::time::sleep(Duration::from_millis(700 * (round + 1)));
    let all = futures_util::future::join_all(working);
    tokio::select! {
        _ = all => {}
        () = dying => {}
    }
    cluster.kill(victim);
    cluster.faults.clear();
    cluster.start(victim).await;
}

/// Cases: OBJ-05.
#[test]
fn store_converges_to_the_metadata() {
    run(async {
        let mut cluster = Cluster::three(32).await;
        for number in 0..rounds() {
            round(&mut cluster, number).await;
        }
        let mut seen = (Vec::new(), Vec::new());
        for _ in 0..60 {
            tokio::time::sleep(Duration::from_secs(10)).await;
            seen = differences(&cluster).await;
            assert!(seen.1.is_empty(), "referenced objects are missing: {seen:?}");
            if seen.0.is_empty() {
                break;
            }
        }
        assert!(seen.0.is_empty(), "left in the store: {:?}", seen.0);
        assert!(cluster.faults.failed() > 0);
        let deleted =
            (1..=3).map(|n| cluster.parts(n).streams.load_full().unwrap().counters().leftovers_deleted);
        assert!(deleted.sum::<u64>() > 0, "no live session deleted an orphan");
        cluster.assert_converged().await;
    });
}

/// Streams share objects. A few live bytes must not retain a whole object.
///
/// Cases: OBJ-05.
#[test]
fn deleted_data_in_shared_objects_is_freed() {
    run(async {
        let mut cluster = Cluster::three(37).await;
        let bulk = "x".repeat(600_000);
        let mut kept = Vec::new();
        for number in 0..6 {
            kept.push(Writer::new(&cluster, &format!("/kept/{number}")).await);
            cluster.create(1, &format!("/bulk/{number}")).await;
        }
        for (number, writer) in kept.iter_mut().enumerate() {
            cluster.append(1, &format!("/bulk/{number}"), &bulk).await;
            assert_eq!(writer.append(&cluster, 1).await.status, StatusCode::NO_CONTENT);
        }
        let stored = || async {
            let data = cluster.objects.list(Some(&"data".into())).map(|it| it.unwrap().size);
            data.collect::<Vec<_>>().await.iter().sum::<u64>()
        };
        let all_committed = || {
            let view = cluster.parts(1).metadata.view();
            view.streams_by_name(None, "").all(|stream| !stream.runs.is_empty())
        };
        until(all_committed).await;
        assert!(stored().await > 6 * 600_000);
        for number in 0..6 {
            cluster.follow_retrying(1, Method::DELETE, &format!("/bulk/{number}"), "").await;
        }
        let mut left = 0;
        for _ in 0..30 {
            tokio::time::sleep(Duration::from_secs(10)).await;
            left = stored().await;
            if left < 100_000 {
                break;
            }
        }
        assert!(left < 100_000, "{left} bytes remain after the deletes");
        let relocated = (1..=3).map(|n| cluster.parts(n).streams.load_full().unwrap().counters().relocated);
        assert!(relocated.sum::<u64>() >= 6);
        // The relocated streams survive a failover.
        cluster.kill(2);
        for writer in &mut kept {
            let mut response = writer.append(&cluster, 1).await;
            while response.status == StatusCode::SERVICE_UNAVAILABLE {
                sleep_ms(100).await;
                response = writer.append(&cluster, 1).await;
            }
            assert_eq!(response.status, StatusCode::NO_CONTENT, "{response:?}");
            writer.verify(&cluster, 3).await;
        }
    });
}

/// The stream `/a` after its owner died and an object in that WAL was corrupted.
struct DamagedWal {
    owner: u64,
    other: u64,
    /// The stream's original content.
    text: String,
    /// Its original end offset.
    end: String,
    /// The WAL objects that hold part of it.
    held: Vec<String>,
}

impl DamagedWal {
    async fn new(cluster: &Cluster) -> DamagedWal {
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "before ").await;
        DamagedWal::of_open_stream(cluster).await
    }

    async fn of_open_stream(cluster: &Cluster) -> DamagedWal {
        let owner = cluster.owner(1, "/a").unwrap();
        let other = 1 + owner % 3;
        for _ in 0..3 {
            cluster.append(other, "/a", "a rare word").await;
        }
        let read = cluster.follow_retrying(other, Method::GET, "/a?offset=-1", "").await;
        let end = read.headers["stream-next-offset"].to_str().unwrap().to_owned();
        let text = String::from_utf8(read.body.to_vec()).unwrap();
        cluster.world.kill(&format!("n{owner}"));
        let held = objects_with(cluster, "a rare word").await;
        assert!(held.iter().all(|key| key.starts_with("wal/")), "already committed: {held:?}");
        cluster.objects.put(&held[1].as_str().into(), "spoiled".into()).await.unwrap();
        DamagedWal { owner, other, text, end, held }
    }

    /// Waits until the stream is marked as damaged, and returns its new end.
    async fn wait_for_damage(&self, cluster: &Cluster) -> Position {
        let found = || {
            let view = cluster.parts(self.other).metadata.view();
            view.stream_by_name("/a").filter(|stream| stream.damaged).map(|stream| stream.end)
        };
        until(|| found().is_some()).await;
        found().unwrap()
    }

    async fn accept(&self, cluster: &Cluster) {
        let accepted = cluster.admin(self.other, Method::POST, "/admin/streams/a/accept-loss", "{}").await;
        assert_eq!(accepted.status, StatusCode::OK, "{accepted:?}");
    }
}

/// The same positions will hold other bytes, so the readers must not continue.
#[test]
fn relayed_readers_end_when_their_data_is_lost() {
    run(async {
        let cluster = Cluster::three(38).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "before ").await;
        let other = 1 + cluster.owner(1, "/a").unwrap() % 3;
        let mut readers = Vec::new();
        for _ in 0..3 {
            readers.push(cluster.tail_events(other, "/a?offset=now&live=sse").await.unwrap());
        }
        let damaged = DamagedWal::of_open_stream(&cluster).await;
        damaged.wait_for_damage(&cluster).await;
        damaged.accept(&cluster).await;
        cluster.append(other, "/a", &"other words ".repeat(10)).await;
        for mut reader in readers {
            reader.until(|control| control["streamNextOffset"] == damaged.end).await.unwrap();
            assert_eq!(reader.next().await.unwrap(), None);
        }
    });
}

/// The body arrives after the stream has lost its end and has grown to the same position again.
#[test]
fn expected_offset_from_before_a_loss_conflicts() {
    run(async {
        let cluster = Cluster::three(37).await;
        let damaged = DamagedWal::new(&cluster).await;
        let (other, end) = (damaged.other, &damaged.end);
        let gate = Gate::default();
        cluster.faults.one_in(1, Op::Get, "wal/", Fault::Late(gate.clone()));
        let evicted = || cluster.parts(other).metadata.view().session_of(NodeId(damaged.owner)).is_none();
        until(evicted).await;
        let client = cluster.world.env("client");
        let mut append = client.net.connect(&format!("n{other}:{CLIENT_PORT}")).await.unwrap();
        let headers = "host: n1\r\nconnection: close\r\ncontent-type: text/plain\r\ncontent-length: 1";
        let head = format!("POST /a HTTP/1.1\r\n{headers}\r\nstream-expected-offset: {end}\r\n\r\n");
        append.write_all(head.as_bytes()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        gate.open();
        let gap = damaged.wait_for_damage(&cluster).await;
        damaged.accept(&cluster).await;
        cluster.append(other, "/a", &damaged.text[usize::try_from(gap.0).unwrap()..]).await;
        append.write_all(b"x").await.unwrap();
        let mut response = String::new();
        append.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 409"), "{response}");
        assert_eq!(cluster.read(other, "/a").await, damaged.text);
    });
}

/// A dead node's WAL has a corrupt object. The later objects are kept until an operator accepts the loss.
#[test]
fn damaged_wal_is_kept_until_the_loss_is_accepted() {
    run(async {
        let cluster = Cluster::three(36).await;
        let damaged = DamagedWal::new(&cluster).await;
        let (other, end, held) = (damaged.other, &damaged.end, &damaged.held);
        damaged.wait_for_damage(&cluster).await;
        let logs = || async {
            let listed: Vec<_> =
                cluster.objects.list(None).map(|it| it.unwrap().location.to_string()).collect().await;
            listed.iter().filter(|key| held.contains(key)).count()
        };
        tokio::time::sleep(Duration::from_secs(120)).await;
        assert_eq!(logs().await, held.len(), "the only copy was deleted");
        let refused = cluster.follow(other, Method::POST, "/a", "more").await;
        assert_eq!(
            (refused.status, &refused.json()["code"]),
            (StatusCode::FAILED_DEPENDENCY, &"damaged".into())
        );
        assert!(!refused.headers.contains_key("retry-after"), "{refused:?}");
        damaged.accept(&cluster).await;

        // An offset in the lost range stays invalid, however much is appended afterwards.
        let new = "other words, and more of them than there were ".repeat(2);
        cluster.append(other, "/a", &new).await;
        let lost = cluster.follow_retrying(other, Method::GET, &format!("/a?offset={end}"), "").await;
        assert_eq!((lost.status, &lost.json()["code"]), (StatusCode::GONE, &"lost".into()), "{lost:?}");
        let gap = lost.headers["headwater-earliest-offset"].to_str().unwrap();
        let rest = cluster.follow_retrying(other, Method::GET, &format!("/a?offset={gap}"), "").await;
        assert_eq!(rest.body, new);
        tokio::time::sleep(Duration::from_secs(120)).await;
        assert_eq!(logs().await, 1, "an unreadable object may be a seal and must stay");
    });
}

/// Cases: OBJ-07.
#[test]
fn recovery_tolerates_stale_and_failing_listings() {
    run(async {
        let mut cluster = Cluster::three(33).await;
        let mut writer = Writer::new(&cluster, "/s").await;
        writer.append(&cluster, 1).await;
        let owner = cluster.owner(1, "/s").unwrap();
        let other = 1 + owner % 3;
        for _ in 0..300 {
            writer.append(&cluster, owner).await;
        }
        assert_eq!(writer.acked(), 301);
        cluster.faults.hide(|path| path.as_ref().starts_with("wal/") || path.as_ref().starts_with("data/"));
        cluster.faults.one_in(2, Op::List, "", Fault::Unavailable);
        let dead = cluster.parts(other).metadata.view().session_of(NodeId(owner)).unwrap();
        cluster.kill(owner);
        until(|| cluster.parts(other).metadata.view().retired(dead).is_some_and(|ended| ended.recovered))
            .await;
        while writer.append(&cluster, other).await.status != StatusCode::NO_CONTENT {
            sleep_ms(10).await;
        }
        writer.verify(&cluster, other).await;
    });
}

/// Cases: OBJ-09.
#[test]
fn denied_writes_are_retryable_and_recover() {
    run(async {
        let cluster = Cluster::three(34).await;
        let mut writers = vec![Writer::new(&cluster, "/s").await];
        assert_eq!(write(&cluster, &mut writers, Duration::from_secs(2)).await, 0);
        let before: Vec<Option<Session>> =
            (1..=3).map(|node| cluster.parts(1).metadata.view().session_of(NodeId(node))).collect();
        cluster.faults.one_in(1, Op::Put, "", Fault::Denied);
        assert!(write(&cluster, &mut writers, seconds(30)).await > 0);
        let denied =
            (1..=3).map(|node| cluster.parts(node).stores.main.counters().snapshot().denied).sum::<u64>();
        assert!(denied > 0, "no denial was counted");
        cluster.faults.clear();
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(write(&cluster, &mut writers, Duration::from_secs(5)).await, 0);
        let after: Vec<Option<Session>> =
            (1..=3).map(|node| cluster.parts(1).metadata.view().session_of(NodeId(node))).collect();
        assert_eq!(after, before, "a session ended");
        writers[0].verify(&cluster, 2).await;
    });
}

/// The other nodes are idle, so the leader asks them to probe the store.
///
/// Cases: ATT-14d.
#[test]
fn node_that_alone_cannot_write_loses_its_streams() {
    run(async {
        let cluster = Cluster::three(35).await;
        let mut writer = Writer::new(&cluster, "/s").await;
        writer.append(&cluster, 1).await;
        let owner = cluster.owner(1, "/s").unwrap();
        let other = 1 + owner % 3;
        cluster.faults_of(owner).one_in(1, Op::Put, "", Fault::Unavailable);
        let started_at = tokio::time::Instant::now();
        while writer.append(&cluster, other).await.status != StatusCode::NO_CONTENT {
            assert!(started_at.elapsed() < Duration::from_secs(60), "the stream did not fail over");
            sleep_ms(200).await;
        }
        assert_ne!(cluster.owner(other, "/s"), Some(owner));
        // While the fault lasts, the node has no session and reports why.
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(evictions(&cluster), 1);
        assert_eq!(cluster.parts(other).metadata.view().session_of(NodeId(owner)), None);
        let ready = cluster.admin(owner, Method::GET, "/ready", "").await;
        assert!(
            ready.status == 503 && ready.json()["detail"].to_string().contains("shared store"),
            "{ready:?}"
        );
        cluster.faults_of(owner).clear();
        cluster.wait_until_serving(owner).await;
        // Earlier store failures do not count against the new session.
        let (lease, phase) =
            (cluster.parts(owner).metadata.lease(), cluster.parts(owner).phase.borrow().clone());
        assert!(matches!(phase, Phase::Serving(session) if lease.holds(session)));
        writer.verify(&cluster, owner).await;
    });
}

/// Every way of judging a store: too few nodes to set one aside, that turned off, and a WAL that fails while test
/// writes succeed.
#[test]
fn a_node_that_alone_cannot_write_is_evicted_in_any_cluster() {
    for (nodes, flags, prefix) in [(2, vec![], ""), (3, vec!["--no-set-aside"], ""), (3, vec![], "wal/")] {
        run(async {
            let case = format!("{nodes} nodes, {flags:?}, {prefix:?}");
            let mut cluster = Cluster::new(35);
            cluster.flags = flags;
            for node in 1..=nodes {
                cluster.start(node).await;
            }
            let mut writer = Writer::new(&cluster, "/s").await;
            writer.append(&cluster, 1).await;
            let owner = cluster.owner(1, "/s").unwrap();
            let other = 1 + owner % nodes;

            cluster.faults.one_in(1, Op::Put, prefix, Fault::Unavailable);
            writer.run(&cluster, other, Duration::from_secs(40)).await;
            assert_eq!(evictions(&cluster), 0, "an outage for all: {case}");
            cluster.faults.clear();

            cluster.faults_of(owner).one_in(1, Op::Put, prefix, Fault::Unavailable);
            let started_at = tokio::time::Instant::now();
            while writer.append(&cluster, other).await.status != StatusCode::NO_CONTENT {
                assert!(started_at.elapsed() < Duration::from_secs(40), "no failover: {case}");
                sleep_ms(200).await;
            }
            writer.verify(&cluster, other).await;
        });
    }
}

/// The node retries reads and has nothing to write. Any write would succeed.
///
/// Cases: ATT-14d.
#[test]
fn unreadable_object_causes_no_eviction() {
    run(async {
        let cluster = Cluster::three(38).await;
        cluster.create(1, "/s").await;
        cluster.append(1, "/s", "x").await;
        let owner = 1 + cluster.owner(1, "/s").unwrap() % 3;
        cluster.transfer("/s", owner).await;
        until(|| cluster.owner(owner, "/s") == Some(owner)).await;
        cluster.append(owner, "/s", "y").await;
        cluster.faults_of(owner).one_in(1, Op::Get, "data/", Fault::Unavailable);
        let before = epochs(&cluster, &["/s".to_owned()]);
        for _ in 0..60 {
            let read = cluster.request(owner, Method::GET, "/s?offset=-1", "").await;
            assert_eq!(read.status, StatusCode::SERVICE_UNAVAILABLE, "{read:?}");
            sleep_ms(500).await;
        }
        assert_eq!((evictions(&cluster), epochs(&cluster, &["/s".to_owned()])), (0, before));
        cluster.faults_of(owner).clear();
        assert_eq!(cluster.read(owner, "/s").await, "xy");
    });
}

#[test]
fn objects_of_deleted_streams_are_collected_in_bulk() {
    run(async {
        let mut cluster = Cluster::new(37);
        cluster.start(1).await;
        let metadata = &cluster.parts(1).metadata;
        let session = metadata.view().node(NodeId(1)).and_then(|node| node.session()).unwrap();
        let body = |number: u64| Run {
            start: Position(0),
            end: Position(1),
            object: ObjectKey { session, number: 1_000_000 + number },
            offset: 0,
            crc: 0,
            written: 0,
        };
        let stream = |number: u64| async move {
            let create = CreateStream {
                name: format!("/{number}").into(),
                content_type: "text/plain".into(),
                expiry: Expiry::Never,
                now_ms: 0,
                eof: false,
                body: Some(body(number)),
                fork: None,
                retention: Default::default(),
            };
            let created = metadata.propose(Command::CreateStream(create)).await.unwrap();
            let Outcome::Applied(Answer::Stream(stream)) = created else { panic!("{created:?}") };
            let delete = Command::DeleteStream { stream, epoch: StreamEpoch(0) };
            assert!(matches!(metadata.propose(delete).await, Ok(Outcome::Applied(_))));
        };
        // More objects than fit into three commands.
        futures_util::future::join_all((0..1_600).map(stream)).await;
        let waiting = || metadata.view().unlinked().count();
        assert_eq!(waiting(), 1_600);
        // Deletion waits until reads in progress must have ended.
        tokio::time::sleep(Duration::from_secs(58)).await;
        assert_eq!(waiting(), 1_600);
        until(|| waiting() < 1_600).await;
        let started_at = tokio::time::Instant::now();
        until(|| waiting() == 0).await;
        assert!(started_at.elapsed() < Duration::from_secs(4), "{:?}", started_at.elapsed());
    });
}
