//! The operations that benchmarks run on existing streams.

use super::client::{Connection, Response, same_origin};
use super::driver::Operation;
use anyhow::ensure;
use bytes::Bytes;
use headwater_node_protocol::limits::READ;
use http::{Method, Uri};
use std::sync::Arc;
use url::form_urlencoded::byte_serialize;

/// Appends a record to the streams in round-robin order.
#[derive(Clone)]
pub(crate) struct Append {
    urls: Arc<[String]>,
    record: Bytes,
}

impl Append {
    pub(crate) fn new(urls: Arc<[String]>, size: usize) -> Append {
        Append { urls, record: vec![b'x'; size].into() }
    }
}

impl Operation for Append {
    async fn run(&mut self, connection: &mut Connection, number: usize) -> anyhow::Result<usize> {
        let url = &self.urls[number % self.urls.len()];
        connection.call(Method::POST, url, self.record.clone()).await?.expect(&[200, 204])?;
        Ok(self.record.len())
    }

    fn servers(&self) -> Vec<Uri> {
        let mut servers = Vec::new();
        for uri in self.urls.iter().filter_map(|url| url.parse::<Uri>().ok()) {
            if !servers.iter().any(|server| same_origin(server, &uri)) {
                servers.push(uri);
            }
        }
        servers
    }
}

/// Reads the next page of a stream. At its end, the worker starts on another stream.
#[derive(Clone)]
pub(crate) struct CatchUp {
    urls: Arc<[String]>,
    workers: usize,
    stream: Option<usize>,
    /// Percent-encoded.
    offset: Option<String>,
}

impl CatchUp {
    pub(crate) fn new(urls: Arc<[String]>, workers: usize) -> CatchUp {
        CatchUp { urls, workers, stream: None, offset: None }
    }
}

impl Operation for CatchUp {
    async fn run(&mut self, connection: &mut Connection, number: usize) -> anyhow::Result<usize> {
        let (stream, offset) = match (self.stream, self.offset.take()) {
            (Some(stream), Some(offset)) => (stream, offset),
            (previous, _) => (previous.map_or(number, |stream| stream + self.workers), "-1".to_owned()),
        };
        self.stream = Some(stream);
        let url = format!("{}?max-bytes={READ}&offset={offset}", self.urls[stream % self.urls.len()]);
        let response = connection.call(Method::GET, &url, Bytes::new()).await?.expect(&[200])?;
        ensure!(!response.next.is_empty(), "GET {} returned no Stream-Next-Offset", response.url);
        self.offset = (!response.up_to_date).then(|| byte_serialize(response.next.as_bytes()).collect());
        Ok(response.length)
    }
}

/// Sends one request to the stream whose URL is `prefix` followed by the operation's number.
#[derive(Clone)]
pub(crate) struct NumberedRequest {
    pub prefix: String,
    pub method: Method,
    pub body: &'static [u8],
    pub check: fn(Response) -> anyhow::Result<Response>,
}

impl Operation for NumberedRequest {
    async fn run(&mut self, connection: &mut Connection, number: usize) -> anyhow::Result<usize> {
        let url = format!("{}{number}", self.prefix);
        let response = connection.call(self.method.clone(), &url, self.body.into()).await?;
        (self.check)(response).map(|_| self.body.len())
    }
}
