//! Redirects, retries, tails and producers against scripted servers, on simulated time.

use crate::mock::{BREAK, HANG, Network, STORED, stream};
use crate::{Client, CreateOptions, ErrorKind, Expiry, NOW, START};
use std::time::Duration;

const TO_B: &str = "307 Moved\r\nlocation: http://b/s\r\nheadwater-owner: 2";

fn body(request: &str) -> &str {
    request.split_once("\r\n\r\n").unwrap().1
}

#[tokio::test(start_paused = true)]
async fn append_is_retried_only_if_it_had_no_effect() {
    let problem = "content-type: application/problem+json";
    for (first, expected) in [
        ("307 Moved\r\nlocation: http://a:1/s", None),
        ("429 Slow\r\nretry-after: 1", None),
        (format!("503 Unavailable\r\nretry-after: 1\r\n{problem}").as_str(), None),
        (format!("503 Unavailable\r\n{problem}").as_str(), Some(ErrorKind::Unavailable)),
        ("503 Unavailable\r\nretry-after: 1\r\ncontent-type: text/html", Some(ErrorKind::Unavailable)),
        ("502 Bad Gateway", Some(ErrorKind::Unavailable)),
        ("429 Full", Some(ErrorKind::TooManyRequests)),
        ("429 Slow\r\nretry-after: 18446744073709551615", Some(ErrorKind::TooManyRequests)),
        (BREAK, Some(ErrorKind::Interrupted)),
    ] {
        let network = Network::new();
        network.serve("a", &[first, STORED]).await;
        let result = stream(network.client()).append("x").await;
        assert_eq!(result.err().map(|error| error.kind()), expected, "{first}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_proxys_404_is_an_outage_once_the_address_is_known() {
    let node =
        format!("{STORED}\r\ncontent-type: text/plain\r\naccess-control-expose-headers: a, headwater-owner");
    let proxy = "404 Not Found";
    let data = format!("{STORED}\r\n\r\nx");
    let missing = "404 Not Found\r\nx-request-id: 1\r\ncross-origin-resource-policy: cross-origin";
    let network = Network::new();
    network.serve("a", &[proxy, &node, proxy, &node, proxy, &data, proxy, proxy, missing]).await;
    let stream = stream(network.client());

    assert_eq!(stream.head().await.unwrap_err().kind(), ErrorKind::NotFound);
    stream.head().await.unwrap();
    stream.head().await.unwrap();
    assert_eq!(stream.tail(START).await.unwrap().next().await.unwrap().unwrap().data, "x");
    assert_eq!(stream.append("x").await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(stream.delete().await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(stream.head().await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test(start_paused = true)]
async fn read_is_retried_when_a_node_hangs() {
    let network = Network::new();
    network.serve("a", &[HANG, "200 OK\r\nstream-next-offset: 1\r\n\r\nx"]).await;
    assert_eq!(stream(network.client()).read(START).next().await.unwrap().unwrap().data, "x");
}

#[tokio::test(start_paused = true)]
async fn quorum_loss_is_reported_within_ten_seconds() {
    // The second target refuses the connection, and the third hangs.
    for head in ["503 X", "307 X\r\nlocation: http://a:1/s", "307 X\r\nlocation: http://a/s"] {
        let network = Network::new();
        network.serve("a", &[&format!("{head}\r\nheadwater-no-quorum: 2, 3"), HANG]).await;
        let stream = stream(network.client());
        let error = network.env().timeout(Duration::from_secs(10), stream.head()).await.unwrap().unwrap_err();
        assert!(error.to_string().contains("no quorum (unreachable: node 2, node 3)"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn names_and_request_id_survive_redirects_unchanged() {
    for name in ["/a/../b", "/a/./b", "/a/%2e%2E/b", "/a\\b", "//a", "/a%2fb", "/{a}|^"] {
        let network = Network::new();
        let requests = network.serve("a", &[&format!("307 X\r\nlocation: http://a{name}"), "204 X"]).await;
        network.client().request_id(7).build().unwrap().stream(name).delete().await.unwrap();
        assert_eq!(requests.all().len(), 2);
        for request in requests.all() {
            assert!(request.starts_with(&format!("DELETE {name} HTTP/1.1\r\n")), "{request}");
            assert!(request.contains("x-request-id: 0000000000000007\r\n"), "{request}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_owner_is_remembered_until_it_fails_and_gets_the_token() {
    let network = Network::new();
    let a = network.serve("a", &[TO_B, STORED]).await;
    let b = network.serve("b", &[STORED, STORED]).await;
    let stream = stream(network.client().token("secret"));
    for record in ["1", "2", "3"] {
        stream.append(record).await.unwrap();
    }
    assert_eq!(a.all().iter().map(|it| body(it)).collect::<String>(), "13");
    assert_eq!(b.all().iter().map(|it| body(it)).collect::<String>(), "12");
    for request in [a.all(), b.all()].concat() {
        assert!(request.contains("authorization: Bearer secret\r\n"), "{request}");
        assert!(request.contains("headwater-follow-redirects: 1\r\n"), "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_token_does_not_follow_a_foreign_redirect() {
    let network = Network::new();
    let foreign = "307 Moved\r\nlocation: http://b/login";
    let a = network.serve("a", &[foreign, STORED, foreign, foreign]).await;
    let b = network.serve("b", &[STORED]).await;
    let stream = stream(network.client().token("secret"));
    stream.append("forwarded").await.unwrap();
    assert!(a.all()[1].contains("headwater-follow-redirects: 0"));
    let error = stream.append("refused").await.unwrap_err().to_string();
    assert!(error.contains("refusing to send the token") && !error.contains("secret"), "{error}");
    assert!(b.all().is_empty());
}

#[tokio::test(start_paused = true)]
async fn each_configured_node_is_tried_before_giving_up() {
    let network = Network::new();
    network.serve("b", &[STORED]).await;
    let refused = || Client::builder("b:81").env(network.env());
    let env = network.env();
    let alone = stream(refused());
    let error = env.timeout(Duration::from_secs(1), alone.append("x")).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable);
    stream(refused().node("b")).append("x").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn statuses_have_kinds() {
    for (head, kind) in [
        ("401 X", ErrorKind::Unauthorized),
        ("403 X", ErrorKind::Forbidden),
        ("403 X\r\nproducer-epoch: 2", ErrorKind::Fenced),
        ("403 X\r\n\r\n{\"code\":\"policy-rejected\"}", ErrorKind::Rejected),
        ("403 X\r\n\r\n{\"code\":\"quota-exceeded\"}", ErrorKind::QuotaExceeded),
        ("409 X\r\nstream-closed: true", ErrorKind::Closed),
        ("410 X\r\nheadwater-earliest-offset: 5", ErrorKind::Gone),
    ] {
        let network = Network::new();
        network.serve("a", &[head]).await;
        let error = stream(network.client().token("t")).append("x").await.unwrap_err();
        assert_eq!((error.kind(), error.earliest_offset()), (kind, (kind == ErrorKind::Gone).then_some("5")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_tail_discards_a_broken_response_and_resumes_at_its_offset() {
    let network = Network::new();
    let script = [
        "200 OK\r\nstream-next-offset: 0",
        "503 X\r\nheadwater-no-quorum: 2, 3",
        "200 OK\r\nstream-next-offset: 4\r\ncontent-length: 4\r\n\r\nab",
        "200 OK\r\nstream-next-offset: 4\r\n\r\nabcd",
        "204 X\r\nstream-next-offset: 4\r\nstream-up-to-date: true\r\nstream-cursor: 9",
        HANG,
        "200 OK\r\nstream-next-offset: 5\r\nstream-closed: true\r\n\r\ne",
    ];
    let requests = network.serve("a", &script).await;
    let mut tail = stream(network.client()).tail(NOW).await.unwrap();
    let mut data = Vec::new();
    while let Some(chunk) = tail.next().await.unwrap() {
        data.extend_from_slice(&chunk.data);
    }
    assert!(data == b"abcde" && tail.is_closed() && tail.offset() == "5");
    let requests = requests.all();
    let offsets = requests.iter().map(|it| it.split_once("offset=").unwrap().1.split(' ').next().unwrap());
    assert_eq!(offsets.collect::<Vec<_>>(), ["now", "0", "0", "0", "4", "4", "4"]);
    assert!(requests[5].contains("cursor=9&"));
}

#[tokio::test(start_paused = true)]
async fn a_producer_repeats_a_batch_unchanged_and_respects_retry_after() {
    let network = Network::new();
    let duplicate = "204 X\r\nstream-next-offset: 1\r\nproducer-seq: 0";
    let script = [BREAK, "429 X\r\nretry-after: 70", "503 X\r\nretry-after: 50", "502 X", duplicate, STORED];
    let requests = network.serve("a", &script).await;
    let clock = network.env().clock;
    let producer = stream(network.client()).named_producer("p", 3).await.unwrap();
    let start = clock.monotonic();
    for record in ["a", "b", "c", "d"] {
        producer.send(record).await.unwrap();
        if record > "a" {
            clock.sleep(Duration::from_secs(1)).await;
        }
    }
    assert_eq!(producer.flush().await.unwrap().as_deref(), Some("1"));
    assert!((120..125).contains(&(clock.monotonic() - start).as_secs()) && producer.stored() == 4);
    let requests = requests.all();
    assert!(requests[..5].iter().all(|it| *it == requests[0]), "{requests:?}");
    assert!(body(&requests[0]) == "ab" && requests[0].contains("producer-seq: 0\r\n"));
    assert!(body(&requests[5]) == "cd" && requests[5].contains("producer-seq: 1\r\n"));
}

#[tokio::test(start_paused = true)]
async fn stalled_producer_blocks_callers_and_then_fails() {
    let network = Network::new();
    network.serve("a", &[STORED]).await;
    let client = network.client().reconnect_timeout(Duration::from_secs(5));
    let producer = stream(client).producer().await.unwrap();
    let record = vec![b'x'; 300 << 10];
    let mut accepted = 0;
    while producer.send(&record).await.is_ok() {
        accepted += 1;
    }
    assert_eq!((accepted, producer.stored()), (6, 1));
    assert_eq!(producer.flush().await.unwrap_err().kind(), ErrorKind::Unreachable);
    assert_eq!(producer.failed().await.kind(), ErrorKind::Unreachable);
}

#[tokio::test(start_paused = true)]
async fn a_producer_stops_if_a_copy_of_its_process_is_ahead() {
    let network = Network::new();
    let duplicate = |seq: u64| format!("204 No Content\r\nstream-next-offset: 1\r\nproducer-seq: {seq}");
    network.serve("a", &[&duplicate(0), &duplicate(2)]).await;
    let producer = stream(network.client()).producer().await.unwrap();

    producer.send("repeated by a proxy").await.unwrap();
    producer.flush().await.unwrap();
    producer.send("dropped by the server").await.unwrap();
    assert_eq!(producer.flush().await.unwrap_err().kind(), ErrorKind::Fenced);
    assert_eq!(producer.stored(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_a_copy_may_have_a_ttl_of_zero() {
    let network = Network::new();
    let source = format!("{STORED}\r\ncontent-type: text/plain\r\nstream-ttl: 0");
    let requests = network.serve("a", &[&source, STORED]).await;
    let stream = stream(network.client());

    let error = stream.create_with("text/plain", Expiry::Ttl(0)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
    assert!(requests.all().is_empty());

    let options = CreateOptions::copy_of(&stream.head().await.unwrap());
    stream.create_with_options("text/plain", options).await.unwrap();
    assert!(requests.all()[1].contains("stream-ttl: 0\r\n"));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_producer_sends_its_queue() {
    let network = Network::new();
    let requests = network.serve("a", &[STORED]).await;
    stream(network.client()).producer().await.unwrap().send("last").await.unwrap();
    network.env().clock.sleep(Duration::from_secs(5)).await;
    assert_eq!(body(&requests.all()[0]), "last");
}
