//! Creating, writing and reading streams, singly or as a load.

use super::{CLIENT_PORT, Cluster, NODES, Writer, client_url, retry, url};
use anyhow::{Result, ensure};
use headwater_harness::load::{Load, Shape};
use headwater_harness::sse::Events;
use headwater_node_env::Connection;
use http::{Method, StatusCode};

pub const BINARY: &str = "application/octet-stream";

impl Cluster {
    /// Creates a stream.
    pub async fn create(&self, node: u64, path: &str) {
        let (response, retried) = self.send_with_retries(node, Method::PUT, path, "").await;
        // An attempt that returned 503 may have created it.
        let created =
            response.status == StatusCode::CREATED || (retried && response.status == StatusCode::OK);
        assert!(created, "{response:?}");
    }

    /// Creates a stream, opens it by appending `first,` and returns its owner.
    pub async fn open_stream(&self, stream: &str) -> Result<u64> {
        self.client().create(url(1, stream)).await?;
        self.client().append(url(1, stream), "first,").await?;
        self.agreed_owner(stream).await
    }

    /// Like [`Cluster::open_stream`], on the given node.
    pub async fn open_stream_on(&self, owner: u64, stream: &str) -> Result<()> {
        self.open_stream(stream).await?;
        self.move_stream(stream, owner).await
    }

    /// Creates a stream that is open on `owner`, and returns its writer.
    pub async fn writer_on(&self, owner: u64, stream: &str) -> Result<Writer> {
        let mut writer = Writer::new(self, stream).await;
        writer.append(self, owner).await;
        self.move_stream(stream, owner).await?;
        Ok(writer)
    }

    /// Appends and asserts success.
    pub async fn append(&self, node: u64, path: &str, body: &str) {
        let response = self.follow_retrying(node, Method::POST, path, body).await;
        assert_eq!(response.status, StatusCode::NO_CONTENT, "{response:?}");
    }

    /// Appends to a stream from [`Cluster::open_stream`], retrying during a failover.
    pub async fn append_with_retry(&self, node: u64, stream: &str, body: &'static str) -> Result<()> {
        retry(self.client().post(url(node, stream)).content_type(BINARY).body(body)).await?.expect(204)?;
        Ok(())
    }

    /// Reads a stream through a node until it is up to date. Retries every 503 and failed connection.
    pub async fn read(&self, node: u64, path: &str) -> String {
        let (mut text, mut from) = (String::new(), "-1".to_owned());
        loop {
            let response =
                self.follow_retrying(node, Method::GET, &format!("{path}?offset={from}"), "").await;
            assert_eq!(response.status, StatusCode::OK, "{response:?}");
            text.push_str(std::str::from_utf8(&response.body).unwrap());
            if response.headers.contains_key("stream-up-to-date") {
                return text;
            }
            from = response.headers["stream-next-offset"].to_str().unwrap().to_owned();
        }
    }

    /// Like [`Cluster::read`], but retries only on `Retry-After`, and returns any other failure.
    pub async fn try_read(&self, node: u64, stream: &str) -> Result<String> {
        Ok(String::from_utf8(self.client().read_all(&url(node, stream)).await?.into())?)
    }

    /// Checks the content of a stream through every running node.
    pub async fn expect_content(&self, stream: &str, expected: &str) -> Result<()> {
        for node in self.running() {
            let content = self.try_read(node, stream).await?;
            ensure!(content == expected, "{stream} through node {node}: {content:?}, expected {expected:?}");
        }
        Ok(())
    }

    /// Starts an SSE read and consumes the events up to the tail.
    pub async fn tail_events(&self, node: u64, path: &str) -> Result<Events<Box<dyn Connection>>> {
        let mut events = Events::over(self.socket(node, CLIENT_PORT).await?, path).await?;
        events.up_to_date().await?;
        Ok(events)
    }

    pub async fn start_load(&self, shape: Shape) -> Result<Load> {
        Load::start_at(&self.client(), NODES.map(client_url).into(), shape).await
    }

    /// Stops the load, checks its history and compares the nodes' metadata.
    pub async fn verify_load(&self, load: Load) -> Result<()> {
        load.verify_at(&self.client(), NODES.map(|node| (node, client_url(node))).into()).await?;
        self.assert_converged().await;
        Ok(())
    }
}
