//! Every request gets a correct response within its deadline, even while it waits for a quorum, another node
//! or the store, or while a node starts or stops.

use crate::harness::{Cluster, Response, run, sleep_ms, until};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use headwater_node_server::config::Routing;
use headwater_node_store::testing::{Fault, Gate, Op};
use http::{Method, Request, StatusCode};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::Instant;

/// The documented request deadline plus a margin.
const DEADLINE: Duration = Duration::from_secs(11);
/// A forwarded request may time out on the other node after its own deadline.
const FORWARDED_DEADLINE: Duration = Duration::from_secs(20);

fn cut_all(cluster: &Cluster) {
    for (one, other) in [(1, 2), (2, 3), (3, 1)] {
        cluster.world.cut(&format!("n{one}"), &format!("n{other}"));
    }
}

fn hang_the_store(cluster: &Cluster) {
    for op in [Op::Put, Op::Get, Op::List, Op::Delete] {
        cluster.faults.one_in(1, op, "", Fault::Hang);
    }
}

/// Sends every kind of request to every node concurrently, and checks their deadlines.
async fn assert_all_respond(cluster: &Cluster, outage: &str) {
    let (new, text) = (format!("/new {outage}").replace(' ', "-"), "text");
    let mut requests = Vec::new();
    for node in 1..=3 {
        for path in ["/open", "/closed", "/unplaced", "/absent"] {
            for (method, body) in [
                (Method::POST, text),
                (Method::PUT, ""),
                (Method::GET, ""),
                (Method::HEAD, ""),
                (Method::DELETE, ""),
            ] {
                requests.push((node, method, path.to_owned(), body, DEADLINE));
            }
        }
        requests.push((node, Method::PUT, format!("{new}-{node}"), text, DEADLINE));
        // Other nodes forward this to the owner, because a client could drop the body on a redirect.
        requests.push((node, Method::PUT, "/open".to_owned(), text, FORWARDED_DEADLINE));
    }
    let responses = requests.into_iter().map(|(node, method, path, body, limit)| async move {
        let started_at = Instant::now();
        let response = cluster.request(node, method.clone(), &path, body).await;
        let took = started_at.elapsed();
        let late = took > limit;
        late.then(|| format!("{method} {path} at node {node}: {} after {took:?}", response.status))
    });
    let late: Vec<_> = join_all(responses).await.into_iter().flatten().collect();
    assert!(late.is_empty(), "{outage}: {late:#?}");
}

/// Cases: HTP-17.
#[test]
fn requests_meet_their_deadline_during_outages() {
    run(async {
        for (seed, outage, quorum, store) in
            [(71, "no quorum", false, true), (72, "no store", true, false), (73, "neither", false, false)]
        {
            let cluster = Cluster::three(seed).await;
            for path in ["/open", "/closed", "/unplaced"] {
                cluster.create(1, path).await;
            }
            for path in ["/open", "/closed"] {
                cluster.append(1, path, "x").await;
            }
            let owner = cluster.owner(1, "/closed").expect("no owner");
            let streams = cluster.parts(owner).streams.load_full().expect("no session");
            let closed =
                cluster.parts(owner).metadata.view().stream_by_name("/closed").expect("no stream").id;
            streams.release(closed).await.expect("release failed");
            if !quorum {
                cut_all(&cluster);
            }
            if !store {
                hang_the_store(&cluster);
            }
            assert_all_respond(&cluster, outage).await;
            // Without a quorum each step has its own timeout and error.
            let late = |node| cluster.parts(node).frontend.counters().late;
            assert!(
                !quorum || (1..=3).map(late).sum::<u64>() > 0,
                "{outage}: no request reached the deadline"
            );
        }
    });
}

async fn connect(cluster: &Cluster, node: u64) -> impl AsyncRead + AsyncWrite + Unpin + use<> {
    cluster.world.env("client").net.connect(&format!("n{node}:4437")).await.expect("connect failed")
}

/// Sends the rest of a request and reads until the connection closes.
async fn finish_request(mut connection: impl AsyncRead + AsyncWrite + Unpin, rest: &str) -> String {
    connection.write_all(rest.as_bytes()).await.expect("write failed");
    let mut response = String::new();
    connection.read_to_string(&mut response).await.expect("read failed");
    response
}

/// The response to a browser's live read. An `EventSource` reconnects only after a 200.
async fn live(connection: impl AsyncRead + AsyncWrite + Unpin, kind: &str) -> String {
    let headers = "host: n1\r\naccept: text/event-stream\r\nconnection: close";
    let request = format!("GET /a?offset=now&live={kind} HTTP/1.1\r\n{headers}\r\n\r\n");
    finish_request(connection, &request).await
}

/// Cases: HTP-17.
#[test]
fn starting_node_asks_clients_to_retry() {
    run(async {
        let cluster = Cluster::new(74);
        let env = cluster.world.env("n1");
        let store = cluster.store(&env);
        hang_the_store(&cluster);
        let starting = tokio::spawn(headwater_node_server::start(cluster.config(1), env, Some(store.into())));
        let started_at = Instant::now();
        let response: Response = loop {
            // The listener is not bound at first.
            let response = cluster.request(1, Method::POST, "/a", "x").await;
            if response.headers.contains_key("retry-after") {
                break response;
            }
            assert!(started_at.elapsed() < DEADLINE, "{response:?}");
            sleep_ms(10).await;
        };
        assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(String::from_utf8_lossy(&response.body).contains("starting"), "{response:?}");
        let events = live(connect(&cluster, 1).await, "sse").await;
        assert!(events.starts_with("HTTP/1.1 200") && events.contains("retry:"), "SSE response: {events}");
        assert!(!starting.is_finished());
        cluster.faults.clear();
        assert!(starting.await.expect("no panic").is_ok(), "the node must start once the store responds");
    });
}

/// An expected offset from another stream is an ordinary mismatch, checked in the usual order.
#[test]
fn foreign_expected_offset_returns_the_tail() {
    run(async {
        let mut cluster = Cluster::new(25);
        cluster.start(1).await;
        for path in ["/a", "/b"] {
            cluster.create(1, path).await;
            cluster.append(1, path, "text").await;
        }
        let tail = async |path| {
            cluster.follow_retrying(1, Method::HEAD, path, "").await.headers["stream-next-offset"].clone()
        };
        let (foreign, own) = (tail("/b").await, tail("/a").await);
        let expecting = ("stream-expected-offset", foreign.to_str().unwrap());
        let refused = cluster.follow_with(1, Method::POST, "/a", &[expecting], "more").await;
        assert_eq!(refused.status, StatusCode::CONFLICT, "{refused:?}");
        assert_eq!(refused.headers["stream-next-offset"], own);
        let closed = cluster.follow_with(1, Method::POST, "/a", &[("stream-closed", "true")], "").await;
        assert_eq!(closed.status, StatusCode::NO_CONTENT, "{closed:?}");
        let refused = cluster.follow_with(1, Method::POST, "/a", &[expecting], "more").await;
        assert_eq!(
            (refused.status, &refused.headers["stream-closed"]),
            (StatusCode::CONFLICT, &"true".parse().unwrap())
        );
    });
}

/// The reader reaches the tail while the owner has no lease, and no append follows.
#[test]
fn sse_reports_up_to_date_once_the_lease_returns() {
    run(async {
        let cluster = Cluster::three(79).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "text").await;
        let owner = cluster.owner(1, "/a").unwrap();
        let session = cluster.parts(owner).streams.load_full().unwrap().session();
        let gate = Gate::default();
        cut_all(&cluster);
        cluster.faults_of(owner).one_in(1, Op::Put, "wal/", Fault::Late(gate.clone()));
        until(|| !cluster.parts(owner).metadata.lease().holds(session)).await;
        let mut connection = connect(&cluster, owner).await;
        let request = b"GET /a?offset=-1&live=sse HTTP/1.1\r\nhost: n1\r\n\r\n";
        connection.write_all(request).await.expect("write failed");
        let mut lines = BufReader::new(connection).lines();
        let mut control = async || loop {
            let line = lines.next_line().await.expect("read failed").expect("the response ended");
            if line.contains("streamNextOffset") {
                return line;
            }
        };
        let first = control().await;
        assert!(!first.contains("upToDate"), "up to date without a lease: {first}");
        for (one, other) in [(1, 2), (2, 3), (3, 1)] {
            cluster.world.heal(&format!("n{one}"), &format!("n{other}"));
        }
        gate.open();
        let second = control().await;
        assert!(second.contains("upToDate"), "{second}");
    });
}

/// Only the serving node knows the offset of `now`. The reader needs it to miss nothing.
#[test]
fn interrupted_long_poll_from_now_returns_its_offset() {
    run(async {
        let cluster = Cluster::three(26).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "before").await;
        let first = cluster.owner(1, "/a").unwrap();
        let second = 1 + first % 3;
        for (owner, end) in [(first, "the stream moves"), (second, "the node stops")] {
            until(|| cluster.owner(owner, "/a") == Some(owner)).await;
            let tail =
                cluster.follow_retrying(owner, Method::HEAD, "/a", "").await.headers["stream-next-offset"]
                    .clone();
            let frontend = &cluster.parts(owner).frontend;
            let ends = async {
                until(|| frontend.counters().live_readers == 1).await;
                if end == "the node stops" {
                    return frontend.stop();
                }
                cluster.transfer("/a", second).await;
            };
            let waiting = cluster.request(owner, Method::GET, "/a?offset=now&live=long-poll", "");
            let (response, ()) = tokio::join!(waiting, ends);
            let offset = response.headers.get("stream-next-offset");
            assert_eq!(
                (response.status, offset),
                (StatusCode::NO_CONTENT, Some(&tail)),
                "{end}: {response:?}"
            );
            assert!(response.headers.contains_key("stream-up-to-date"), "{end}: {response:?}");
        }
    });
}

/// Time spent waiting for data does not count towards the request deadline.
#[test]
fn old_long_poll_is_redirected_after_a_transfer() {
    run(async {
        let cluster = Cluster::three(28).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "before").await;
        let owner = cluster.owner(1, "/a").unwrap();
        until(|| cluster.owner(owner, "/a") == Some(owner)).await;
        let tail = cluster.follow_retrying(owner, Method::HEAD, "/a", "").await.headers["stream-next-offset"]
            .clone();
        let moves = async {
            until(|| cluster.parts(owner).frontend.counters().live_readers == 1).await;
            tokio::time::sleep(DEADLINE).await;
            cluster.transfer("/a", 1 + owner % 3).await;
        };
        let path = format!("/a?offset={}&live=long-poll", tail.to_str().unwrap());
        let (response, ()) = tokio::join!(cluster.request(owner, Method::GET, &path, ""), moves);
        assert_eq!(response.status, StatusCode::TEMPORARY_REDIRECT, "{response:?}");
    });
}

/// The source is recreated with another content type before the body arrives, which changes how the body is
/// stored.
#[test]
fn fork_resolves_its_source_after_the_body() {
    run(async {
        let mut cluster = Cluster::new(27);
        cluster.start(1).await;
        cluster.create(1, "/a").await;
        let served = || cluster.parts(1).frontend.counters().served;
        let before = served();
        let put = |path: &str, header: &str, length: usize| {
            format!(
                "PUT {path} HTTP/1.1\r\nhost: n1\r\nconnection: close\r\n{header}\r\ncontent-length: {length}\r\n\r\n"
            )
        };
        let mut fork = connect(&cluster, 1).await;
        fork.write_all(put("/f", "stream-forked-from: /a", 1).as_bytes()).await.expect("write failed");
        until(|| served() > before).await;
        assert_eq!(cluster.request(1, Method::DELETE, "/a", "").await.status, StatusCode::NO_CONTENT);
        let recreated = put("/a", "content-type: application/json", 3) + "[1]";
        let recreated = finish_request(connect(&cluster, 1).await, &recreated).await;
        assert!(recreated.starts_with("HTTP/1.1 201"), "{recreated}");
        let forked = finish_request(fork, "2").await;
        assert!(forked.starts_with("HTTP/1.1 201"), "{forked}");
        assert_eq!(cluster.read(1, "/f").await, "[1,2]");
    });
}

/// The 408 must come before a proxy's typical timeout of one minute.
///
/// Cases: HTP-02.
#[test]
fn stalled_http2_body_gets_408() {
    run(async {
        let mut cluster = Cluster::new(75);
        cluster.start(1).await;
        cluster.create(1, "/a").await;
        let connection = cluster.world.env("client").net.connect("n1:4437").await.unwrap();
        let http2 = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(connection));
        let (mut client, driver) = http2.await.unwrap();
        tokio::spawn(driver);
        let first_chunk = futures_util::stream::iter([Ok::<_, Infallible>(Frame::data(Bytes::from("abc")))]);
        let body = StreamBody::new(first_chunk.chain(futures_util::stream::pending()));
        let request = Request::post("http://n1/a").header("content-type", "text/plain").body(body).unwrap();
        let started_at = Instant::now();
        let response = client.send_request(request).await.unwrap();
        assert_eq!(response.status(), StatusCode::REQUEST_TIMEOUT);
        assert!(started_at.elapsed() < Duration::from_secs(35), "after {:?}", started_at.elapsed());
    });
}

/// Cases: RTE-08.
#[test]
fn forwarded_live_reads_end_cleanly_on_shutdown() {
    run(async {
        let mut cluster = Cluster::new(76);
        cluster.start(1).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "text").await;
        let mut config = cluster.config(2);
        config.client.routing = Routing::Forward;
        cluster.try_start(config).await.unwrap();
        cluster.wait_until_serving(2).await;
        let events = tokio::spawn(live(connect(&cluster, 2).await, "sse"));
        let poll = tokio::spawn(live(connect(&cluster, 2).await, "long-poll"));
        until(|| cluster.parts(2).frontend.counters().live_readers == 2).await;
        until(|| cluster.parts(2).frontend.counters().sse_streams == 1).await;
        let started_at = Instant::now();
        cluster.stop(2).await;
        assert!(
            started_at.elapsed() < Duration::from_secs(4),
            "the shutdown waited for readers: {:?}",
            started_at.elapsed()
        );
        let (events, poll) = (events.await.unwrap(), poll.await.unwrap());
        assert!(events.contains("upToDate") && events.ends_with("\r\n0\r\n\r\n"), "{events}");
        assert!(poll.starts_with("HTTP/1.1 204") && poll.contains("stream-next-offset"), "{poll}");
    });
}

/// If the connection between the nodes broke instead, the client could not know the outcome.
#[test]
fn stopping_node_completes_forwarded_requests() {
    run(async {
        let mut cluster = Cluster::new(78);
        cluster.start(1).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        let mut config = cluster.config(2);
        config.client.routing = Routing::Forward;
        cluster.try_start(config).await.unwrap();
        cluster.wait_until_serving(2).await;
        let mut append = connect(&cluster, 2).await;
        // Without a length, the request reaches the owner before its body.
        let head = "POST /a HTTP/1.1\r\nhost: n2\r\ncontent-type: text/plain\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n";
        append.write_all(head.as_bytes()).await.expect("write failed");
        until(|| cluster.parts(1).frontend.counters().relayed_here == 1).await;
        let body = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            finish_request(append, "1\r\ny\r\n0\r\n\r\n").await
        };
        let (response, _) = tokio::join!(body, cluster.stop(1));
        // The stream has moved to the other node by then.
        assert!(response.starts_with("HTTP/1.1 503") && response.contains("retry-after"), "{response}");
        assert_eq!(cluster.read(2, "/a").await, "x");
    });
}

#[test]
fn responses_to_credentials_are_cached_privately() {
    run(async {
        let mut cluster = Cluster::new(77);
        cluster.start(1).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "text").await;
        for (header, scope) in [("x-any", "public"), ("authorization", "private"), ("cookie", "private")] {
            for live in ["", "&live=long-poll"] {
                let path = format!("/a?offset=-1{live}");
                let response = cluster.follow_with(1, Method::GET, &path, &[(header, "a=b")], "").await;
                let cache = response.headers["cache-control"].to_str().unwrap();
                assert!(cache.starts_with(scope), "{header}{live}: {cache}");
            }
        }
    });
}
