//! Crashes a process between any two requests and checks that nothing acknowledged is lost or duplicated.

use super::super::*;
use super::fake::*;
use headwater_node_metadata::*;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// A client's record of the appends that it sent to a stream, in order, and their acknowledged positions.
#[derive(Default)]
struct Client {
    sent: Vec<(&'static str, String)>,
    acknowledged: BTreeMap<String, Position>,
    ids: BTreeMap<&'static str, StreamId>,
}

fn id_of(cluster: &Cluster, name: &str) -> Option<StreamId> {
    cluster.view().stream_by_name(name).map(|stream| stream.id)
}

/// Runs a mixed workload until it finishes or the process crashes.
async fn work(p: &Process, client: &Mutex<Client>) {
    for (name, body) in [("/a", ""), ("/b", "<b-body>")] {
        if let Ok(Created::New(info)) = p.streams.create(create(name, body)).await {
            let mut client = client.lock();
            client.ids.insert(name, info.id);
            if !body.is_empty() {
                client.acknowledged.insert(body.into(), Position(body.len() as u64));
            }
        }
    }
    let closer = async {
        let a = client.lock().ids.get("/a").copied();
        for pause in [15, 40] {
            super::pause(Duration::from_millis(pause)).await;
            if let Some(a) = a {
                let _ = p.streams.release(a).await;
            }
        }
    };
    tokio::join!(write(p, client, 0, "/a"), write(p, client, 1, "/b"), write(p, client, 2, "/a"), closer);
    let _ = p.streams.shutdown(Duration::from_secs(5)).await;
}

const ROUNDS: u64 = 8;

/// One writer that appends sequentially. Writer 2 is an idempotent producer.
async fn write(p: &Process, client: &Mutex<Client>, writer: u64, name: &'static str) {
    for round in 0..ROUNDS {
        let Some(id) = client.lock().ids.get(name).copied() else { return };
        let word = format!("<{name}-{writer}-{round}>");
        client.lock().sent.push((name, word.clone()));
        let producer = (writer == 2).then(|| Producer { id: "p".into(), epoch: 0, seq: round });
        if let Ok(appended) = p.streams.append(id, Append { producer, ..text(&word) }, &|| {}).await {
            client.lock().acknowledged.insert(word, appended.tail);
        }
        super::pause(Duration::from_millis(1 + (round + writer) % 4)).await;
    }
}

/// Checks that every acknowledged append is at its reported position and that nothing is duplicated.
async fn check(p: &Process, cluster: &Cluster, client: &Client, when: &str) {
    for name in ["/a", "/b"] {
        let Some(id) = id_of(cluster, name) else {
            assert!(!client.ids.contains_key(name), "{when}: {name} is lost");
            continue;
        };
        let all = p.all(id).await;
        for (word, end) in client.acknowledged.iter().filter(|(word, _)| word.contains(&name[1..])) {
            let found: Vec<_> = all.match_indices(word.as_str()).map(|(at, _)| at).collect();
            let at = end.0 as usize - word.len();
            assert_eq!(found, [at], "{when}: {word} in {all}");
        }
        for (_, word) in client.sent.iter().filter(|(to, _)| *to == name) {
            assert!(all.matches(word.as_str()).count() <= 1, "{when}: {word} twice in {all}");
        }
        let words: usize = all.matches('<').count();
        assert!(all.is_empty() || words == all.matches('>').count(), "{when}: torn: {all}");
    }
}

/// The number of requests that the workload makes without faults.
async fn requests(settings: &Settings) -> i64 {
    let cluster = Cluster::new();
    let crash = Crash::at(1_000_000, false);
    let p = cluster.start(1, 100, settings.clone(), crash.clone());
    let client = Mutex::new(Client::default());
    work(&p, &client).await;
    let client = client.into_inner();
    assert_eq!(client.acknowledged.len(), client.sent.len() + 1, "all are accepted without faults");
    1_000_000 - crash.requests_left()
}

async fn die_at(request: i64, done: bool, settings: &Settings) -> (Arc<Cluster>, Process, Client) {
    let cluster = Cluster::new();
    let p = cluster.start(1, 100, settings.clone(), Crash::at(request, done));
    let client = Mutex::new(Client::default());
    tokio::select! {
        () = work(&p, &client) => {}
        () = p.crash.died() => {}
    }
    p.crash.now();
    (cluster, p, client.into_inner())
}

fn often() -> Settings {
    Settings { commit_age: Duration::from_millis(4), ..settings() }
}

#[tokio::test(start_paused = true)]
async fn a_crash_between_any_two_requests_loses_nothing() {
    for settings in [settings(), often()] {
        let total = requests(&settings).await;
        assert!(total > 20, "{total}");
        for request in (0..=total).step_by(if super::is_long() { 1 } else { 5 }) {
            for done in [false, true] {
                let when = format!("request {request}, done {done}");
                let (cluster, first, mut client) = die_at(request, done, &settings).await;
                let second = cluster.start(1, 200, settings.clone(), Crash::never());
                second.streams.recover(first.session).await.expect("recovers");
                check(&second, &cluster, &client, &when).await;
                retry_last(&second, &cluster, &mut client).await;
                check(&second, &cluster, &client, &when).await;
            }
        }
    }
}

/// A producer retries unacknowledged appends, and each is stored once.
async fn retry_last(p: &Process, cluster: &Cluster, client: &mut Client) {
    let Some(a) = id_of(cluster, "/a") else { return };
    for round in 0..ROUNDS {
        let word = format!("</a-2-{round}>");
        if !client.sent.iter().any(|(_, sent)| *sent == word) {
            return;
        }
        let producer = Some(Producer { id: "p".into(), epoch: 0, seq: round });
        let appended =
            p.streams.append(a, Append { producer, ..text(&word) }, &|| {}).await.expect("a repeat");
        if !client.acknowledged.contains_key(&word) && !appended.duplicate {
            client.acknowledged.insert(word, appended.tail);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn interrupted_recovery_is_resumed() {
    let settings = settings();
    let total = requests(&settings).await;
    let at = total / 2;
    for request in 0..40 {
        for done in [false, true] {
            let when = format!("request {request} of the recovery, done {done}");
            let (cluster, first, client) = die_at(at, false, &settings).await;
            let second = cluster.start(1, 200, settings.clone(), Crash::at(request, done));
            tokio::select! {
                result = second.streams.recover(first.session) => drop(result.expect("recovers")),
                () = second.crash.died() => {}
            }
            second.crash.now();
            let third = cluster.start(2, 300, settings.clone(), Crash::never());
            third.streams.recover(first.session).await.expect("recovers");
            let gone = Session { node: NodeId(1), epoch: Epoch(200) };
            cluster.evict(&third, gone);
            third.streams.recover(gone).await.expect("recovers");
            check(&third, &cluster, &client, &when).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_recoveries_are_safe() {
    let (cluster, first, client) = die_at(40, false, &settings()).await;
    let second = cluster.start(1, 200, settings(), Crash::never());
    let third = cluster.start(2, 200, settings(), Crash::never());
    let (a, b) = tokio::join!(second.streams.recover(first.session), third.streams.recover(first.session));
    a.expect("recovers");
    b.expect("recovers");
    check(&second, &cluster, &client, "two recoveries").await;
}
