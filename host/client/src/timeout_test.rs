//! Frozen nodes and slow links, on simulated time.

use crate::mock::{HANG, Network, STORED, stream};
use crate::{Client, ErrorKind, Result, START};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const DATA: &str = "200 OK\r\nstream-next-offset: 1\r\n\r\nx";

/// The seconds that a request takes, and the kind of its error.
async fn time<T>(network: &Network, request: impl Future<Output = Result<T>>) -> (u64, Option<ErrorKind>) {
    let clock = network.env().clock;
    let start = clock.monotonic();
    let error = request.await.err();
    ((clock.monotonic() - start).as_secs(), error.map(|error| error.kind()))
}

#[tokio::test(start_paused = true)]
async fn a_request_to_a_frozen_node_fails_after_the_retry_timeout() {
    let network = Network::new();
    let _frozen = network.listen("a").await;
    for seconds in [30, 60] {
        let builder = || network.client().retry_timeout(Duration::from_secs(seconds));
        let expected = (seconds, Some(ErrorKind::Interrupted));
        assert_eq!(time(&network, stream(builder()).head()).await, expected);

        let stream = stream(builder());
        assert_eq!(time(&network, stream.read(START).next()).await, expected);
        assert_eq!(time(&network, stream.create("text/plain")).await, expected);
        assert_eq!(time(&network, stream.append("x")).await, expected);
        assert_eq!(time(&network, stream.append(vec![b'x'; 1 << 20])).await, expected);
        assert_eq!(time(&network, stream.close_with(None)).await, expected);
        assert_eq!(time(&network, stream.delete()).await, expected);
        assert_eq!(time(&network, builder().build().unwrap().list("/", None)).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_handshake_with_a_frozen_node_has_sent_nothing() {
    let network = Network::new();
    let _frozen = network.listen("a").await;
    let stream = stream(Client::builder("https://a:80").env(network.env()).retry_timeout(SECOND));
    assert_eq!(time(&network, stream.append("x")).await, (30, Some(ErrorKind::Unreachable)));
}

#[tokio::test(start_paused = true)]
async fn frozen_nodes_leave_time_for_the_next() {
    let network = Network::new();
    let _frozen = (network.listen("a").await, network.listen("b").await);
    network.serve("c", &[DATA, DATA]).await;

    let third = stream(network.client().node("b").node("c"));
    assert_eq!(time(&network, third.read(START).next()).await, (30, None));
    let impatient = stream(network.client().node("c").retry_timeout(SECOND));
    assert_eq!(time(&network, impatient.read(START).next()).await, (15, None));
}

#[tokio::test(start_paused = true)]
async fn a_failover_after_a_hang_has_the_whole_retry_timeout() {
    let network = Network::new();
    let busy = "503 X\r\nretry-after: 14";
    network.serve("a", &[HANG, busy, busy, DATA]).await;
    assert_eq!(time(&network, stream(network.client()).read(START).next()).await, (43, None));
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_finishes() {
    // The first body is written at once, and the second for minutes.
    for (size, seconds_per_64_kib, min_seconds) in [(100 << 10, 20, 60), (1 << 20, 10, 160)] {
        let network = Network::new();
        network.serve("a", &[STORED]).await;
        network.throttle("a", seconds_per_64_kib * SECOND);
        let (seconds, error) = time(&network, stream(network.client()).append(vec![b'x'; size])).await;
        assert!(error.is_none() && seconds >= min_seconds, "{error:?} after {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_may_pause_for_longer_on_a_slow_link() {
    for (seconds_per_64_kib, expected) in [(2, Some(ErrorKind::Interrupted)), (10, None)] {
        let network = Network::new();
        network.serve("a", &[STORED]).await;
        let usual = seconds_per_64_kib * SECOND;
        network.throttle("a", usual);
        let clock = network.env().clock;
        let pause = async {
            clock.sleep(25 * SECOND).await;
            network.throttle("a", 40 * SECOND);
            clock.sleep(20 * SECOND).await;
            network.throttle("a", usual);
        };

        let stream = stream(network.client());
        let (result, ()) = tokio::join!(stream.append(vec![b'x'; 2 << 20]), pause);
        assert_eq!(result.err().map(|error| error.kind()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_download_finishes() {
    let network = Network::new();
    network.serve("a", &[&format!("{DATA}{}", "x".repeat(1 << 20))]).await;
    network.delay("a", 10 * SECOND);
    let (seconds, error) = time(&network, stream(network.client()).read(START).next()).await;
    assert!(error.is_none() && seconds >= 160, "{error:?} after {seconds} s");
}

#[tokio::test(start_paused = true)]
async fn a_tail_leaves_a_frozen_node_within_20_seconds() {
    let network = Network::new();
    let _frozen = network.listen("a").await;
    network.serve("b", &[DATA]).await;
    let mut tail = stream(network.client().node("b")).tail(START).await.unwrap();
    assert_eq!(time(&network, tail.next()).await, (18, None));
}

#[tokio::test(start_paused = true)]
async fn an_idle_tail_stays_with_its_node() {
    let network = Network::new();
    let idle = "200 OK\r\nstream-next-offset: 0\r\nstream-up-to-date: true";
    network.serve("a", &[HANG, idle, HANG, DATA]).await;
    let _frozen = network.listen("b").await;
    let mut tail = stream(network.client().node("b")).tail(START).await.unwrap();
    assert_eq!(time(&network, tail.next()).await, (28, None));
}
