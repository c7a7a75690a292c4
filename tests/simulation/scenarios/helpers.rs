//! Client and operator actions that the scenarios share.

use crate::harness::{CLIENT_PORT, Cluster, Writer, admin_url, client_url, machine, until};
use anyhow::{Context, Result, ensure};
use headwater_env::Connection;
use headwater_harness::http::Request;
use headwater_harness::load::{Load, Shape};
use headwater_harness::raw::Raw;
use headwater_harness::sse::Events;
use headwater_harness::{Admin, Response, eventually};
use headwater_metadata::Session;
use headwater_node::config::ServeConfig;
use serde_json::Value;
use std::time::Duration;

pub const NODES: [u64; 3] = [1, 2, 3];
pub const BINARY: &str = "application/octet-stream";

/// A connection on the simulated network.
pub type Socket = Raw<Box<dyn Connection>>;

pub fn url(node: u64, path: &str) -> String {
    format!("{}{path}", client_url(node))
}

/// The node after this one in a cluster of three.
pub fn next(node: u64) -> u64 {
    1 + node % 3
}

pub async fn sleep_ms(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

/// Sends a request until it gets a response other than 503, as a client does during a failover.
pub async fn retry(request: Request<'_>) -> Result<Response> {
    eventually("a response other than 503", || async {
        let response = request.clone().follow().await.and_then(|response| {
            ensure!(response.status != 503, "{}", response.describe());
            Ok(response)
        });
        if response.is_err() {
            sleep_ms(100).await;
        }
        response
    })
    .await
}

/// Whether the response is a 503 with `Retry-After`.
pub fn is_retryable(response: &Response) -> bool {
    response.status == 503 && response.header("retry-after").is_some()
}

impl Cluster {
    /// Starts three nodes that are evicted after this many seconds at the latest.
    pub(super) async fn start_three(&mut self, evict_after: u64) -> Result<()> {
        self.start_three_with(evict_after, |_| {}).await
    }

    /// Like [`Cluster::start_three`], with further changes to the configuration.
    pub(super) async fn start_three_with(
        &mut self,
        evict_after: u64,
        change: fn(&mut ServeConfig),
    ) -> Result<()> {
        self.configure(move |config| {
            config.evict_after = Duration::from_secs(evict_after);
            // Redirects then use the same URLs as direct requests.
            config.advertise = Some(client_url(config.node.0));
            change(config);
        });
        self.bootstrap(3).await;
        for node in NODES {
            self.wait_ready(node).await?;
        }
        self.assert_converged().await;
        Ok(())
    }

    /// Starts a stopped node and waits until streams can be placed on it.
    pub(super) async fn restart(&mut self, node: u64) -> Result<()> {
        self.start(node).await;
        self.wait_ready(node).await
    }

    /// Waits until a node serves and has sent the load report that placement requires.
    pub(super) async fn wait_ready(&self, node: u64) -> Result<()> {
        self.wait_until_serving(node).await;
        eventually(&format!("node {node} to be ready"), || async {
            self.api(node).ready().await?;
            let info = self.api(node).node(node).await?;
            ensure!(!info["load"].is_null(), "no load report: {info}");
            Ok(())
        })
        .await
    }

    /// Delays all traffic between nodes, so that a Raft round trip overlaps with client requests.
    pub(super) fn set_peer_latency(&self, millis: u64) {
        for from in NODES {
            for to in [next(from), next(next(from))] {
                self.world.delay(&machine(from), &machine(to), Duration::from_millis(millis));
            }
        }
    }

    pub(super) fn api(&self, node: u64) -> Admin {
        Admin::new(self.client(), admin_url(node))
    }

    /// The codes of the problems that a node finds, and the whole diagnosis.
    pub(super) async fn diagnose(&self, node: u64) -> Result<(Vec<String>, String)> {
        let problems = self.api(node).get("/admin/problems").await?.expect(200)?.json()?;
        let codes = problems.as_array().context("no list")?.iter().filter_map(|it| it["code"].as_str());
        Ok((codes.map(str::to_owned).collect(), problems.to_string()))
    }

    pub(super) async fn wait_for_leader(&self) -> u64 {
        until(|| self.leader().is_some()).await;
        self.leader().unwrap()
    }

    /// The session epoch of `node` in the view of `seen_by`.
    pub(super) async fn session_epoch(&self, seen_by: u64, node: u64) -> Result<u64> {
        self.api(seen_by).node(node).await?["epoch"].as_u64().context("no epoch")
    }

    pub(super) async fn metric_sum(&self, nodes: &[u64], name: &str) -> Result<f64> {
        let mut sum = 0.0;
        for &node in nodes {
            sum += self.api(node).metric(name).await?;
        }
        Ok(sum)
    }

    /// Waits until a node's description of a stream satisfies the condition, and returns it.
    pub(super) async fn wait_for_stream(
        &self,
        node: u64,
        stream: &str,
        condition: impl Fn(&Value) -> bool,
    ) -> Result<Value> {
        eventually(&format!("the expected state of {stream} on node {node}"), || async {
            let info = self.api(node).stream(stream).await?;
            ensure!(condition(&info), "{info}");
            Ok(info)
        })
        .await
    }

    /// Waits until all running nodes report the same owner.
    pub(super) async fn agreed_owner(&self, stream: &str) -> Result<u64> {
        eventually(&format!("agreement on the owner of {stream}"), || async {
            let mut owners = Vec::new();
            for node in self.running() {
                owners.push(self.api(node).stream(stream).await?["owner"].as_u64());
            }
            ensure!(owners.iter().all(|owner| *owner == owners[0]), "owners: {owners:?}");
            owners[0].context("no owner")
        })
        .await
    }

    /// Creates a stream, opens it by appending `first,` and returns its owner.
    pub(super) async fn open_stream(&self, stream: &str) -> Result<u64> {
        self.client().create(url(1, stream)).await?;
        self.client().append(url(1, stream), "first,").await?;
        self.agreed_owner(stream).await
    }

    /// Like [`Cluster::open_stream`], on the given node.
    pub(super) async fn open_stream_on(&self, owner: u64, stream: &str) -> Result<()> {
        self.open_stream(stream).await?;
        self.move_stream(stream, owner).await
    }

    /// Transfers an open stream if necessary, and waits until all nodes see it open on the target.
    pub(super) async fn move_stream(&self, stream: &str, target: u64) -> Result<()> {
        if self.agreed_owner(stream).await? != target {
            self.api(target).transfer(stream, target).await?;
        }
        until(|| self.running().into_iter().all(|node| self.owner(node, stream) == Some(target))).await;
        Ok(())
    }

    /// Creates a stream that is open on `owner`, and returns its writer.
    pub(super) async fn writer_on(&self, owner: u64, stream: &str) -> Result<Writer> {
        let mut writer = Writer::new(self, stream).await;
        writer.append(self, owner).await;
        self.move_stream(stream, owner).await?;
        Ok(writer)
    }

    /// The sessions that take streams, in the view of `seen_by`.
    pub(super) fn candidates(&self, seen_by: u64) -> Vec<Session> {
        let view = self.parts(seen_by).metadata.view();
        view.nodes().filter(|node| node.takes_streams()).filter_map(|node| node.session()).collect()
    }

    pub(super) async fn move_to_next_node(&self, stream: &str) -> Result<()> {
        self.move_stream(stream, next(self.agreed_owner(stream).await?)).await
    }

    /// Transfers a stream and waits only until `via` sees the result, like `headwater transfer --wait`.
    pub(super) async fn transfer_via(&self, via: u64, stream: &str, target: u64) -> Result<()> {
        self.api(via).transfer(stream, target).await?;
        let info = self.wait_for_stream(via, stream, |info| info["transfer"].is_null()).await?;
        ensure!(info["owner"] == target, "the transfer did not end on node {target}: {info}");
        Ok(())
    }

    /// Appends to a stream from [`Cluster::open_stream`], retrying during a failover.
    pub(super) async fn append_with_retry(&self, node: u64, stream: &str, body: &'static str) -> Result<()> {
        retry(self.client().post(url(node, stream)).content_type(BINARY).body(body)).await?.expect(204)?;
        Ok(())
    }

    pub(super) async fn read_text(&self, node: u64, stream: &str) -> Result<String> {
        Ok(String::from_utf8(self.client().read_all(&url(node, stream)).await?.into())?)
    }

    /// Checks the content of a stream through every running node.
    pub(super) async fn expect_content(&self, stream: &str, expected: &str) -> Result<()> {
        for node in self.running() {
            let content = self.read_text(node, stream).await?;
            ensure!(content == expected, "{stream} through node {node}: {content:?}, expected {expected:?}");
        }
        Ok(())
    }

    pub(super) async fn start_load(&self, shape: Shape) -> Result<Load> {
        Load::start_at(&self.client(), NODES.map(client_url).into(), shape).await
    }

    /// Stops the load, checks its history and compares the nodes' metadata.
    pub(super) async fn verify_load(&self, load: Load) -> Result<()> {
        load.verify_at(&self.client(), NODES.map(|node| (node, client_url(node))).into()).await?;
        self.assert_converged().await;
        Ok(())
    }

    pub(super) async fn socket(&self, node: u64, port: u16) -> Result<Socket> {
        Ok(Raw::over(self.world.env("client").net.connect(&format!("n{node}:{port}")).await?))
    }

    /// Starts an SSE read and consumes the events up to the tail.
    pub(super) async fn tail_events(&self, node: u64, path: &str) -> Result<Events<Box<dyn Connection>>> {
        let mut events = Events::over(self.socket(node, CLIENT_PORT).await?, path).await?;
        events.up_to_date().await?;
        Ok(events)
    }
}
