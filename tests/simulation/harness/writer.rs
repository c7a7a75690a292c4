//! A sequential writer that verifies its own stream.

use super::{Cluster, Response, sleep_ms};
use http::{Method, StatusCode};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A client that appends consecutive numbers to a stream and records which were acknowledged.
pub struct Writer {
    path: String,
    next: u64,
    acked: Vec<u64>,
}

impl Writer {
    /// Creates the stream.
    pub async fn new(cluster: &Cluster, path: &str) -> Writer {
        cluster.create(1, path).await;
        Writer { path: path.to_owned(), next: 0, acked: Vec::new() }
    }

    /// Appends the next number through a node, once.
    pub async fn append(&mut self, cluster: &Cluster, node: u64) -> Response {
        let number = self.next;
        self.next += 1;
        let response = cluster.follow(node, Method::POST, &self.path, &format!("<{number}>")).await;
        if response.status == StatusCode::NO_CONTENT {
            self.acked.push(number);
        }
        response
    }

    /// Appends every 100 ms for `time`, and gives up on a request after 500 ms. Returns the longest time without an
    /// acknowledgement.
    pub async fn run(&mut self, cluster: &Cluster, node: u64, time: Duration) -> Duration {
        let (start, mut last, mut longest) = (Instant::now(), Instant::now(), Duration::ZERO);
        while start.elapsed() < time {
            let response = timeout(Duration::from_millis(500), self.append(cluster, node)).await;
            longest = longest.max(last.elapsed());
            if response.is_ok_and(|response| response.status == StatusCode::NO_CONTENT) {
                last = Instant::now();
            }
            sleep_ms(100).await;
        }
        longest
    }

    /// The number of acknowledged appends.
    pub fn acked(&self) -> usize {
        self.acked.len()
    }

    /// Checks that acknowledged appends appear exactly once and in order, that others appear at most once,
    /// and that the nodes agree on the metadata.
    pub async fn verify(&self, cluster: &Cluster, node: u64) {
        let text = cluster.read(node, &self.path).await;
        let found: Vec<u64> =
            text.split_terminator('>').map(|it| it.strip_prefix('<').unwrap().parse().unwrap()).collect();
        assert!(
            found.windows(2).all(|pair| pair[0] < pair[1]),
            "{}: duplicated or out of order: {text}",
            self.path
        );
        let lost: Vec<&u64> = self.acked.iter().filter(|number| !found.contains(number)).collect();
        assert!(lost.is_empty(), "{}: {lost:?} are lost: {text}", self.path);
        cluster.assert_converged().await;
    }
}
