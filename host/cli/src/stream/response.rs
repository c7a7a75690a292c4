//! A response from the stream API, with a streaming body.

use crate::transport::ErrorBody;
use anyhow::{Context, bail};
use bytes::Bytes;
use headwater_node_protocol::headers::names;
use http::{HeaderMap, HeaderName, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;

pub struct Response {
    pub status: StatusCode,
    /// The final URL, after redirects.
    pub url: String,
    headers: HeaderMap,
    body: Incoming,
}

impl Response {
    pub fn new(url: String, response: http::Response<Incoming>) -> Response {
        let (head, body) = response.into_parts();
        Response { status: head.status, url, headers: head.headers, body }
    }

    /// A header as text.
    pub fn header(&self, name: &HeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Describes the loss of quorum that the node reported, if any.
    pub fn no_quorum(&self) -> Option<String> {
        let nodes = self.header(&names::NO_QUORUM)?.replace(", ", ", node ");
        Some(format!("no quorum (unreachable: node {nodes}); start those nodes or check the network"))
    }

    /// Reads the next chunk of the body.
    pub async fn chunk(&mut self) -> anyhow::Result<Option<Bytes>> {
        while let Some(frame) = self.body.frame().await {
            let context = || format!("cannot read the response body from {}", self.url);
            if let Ok(data) = frame.with_context(context)?.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Reads the rest of the body.
    pub async fn bytes(&mut self) -> anyhow::Result<Vec<u8>> {
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }

    /// Converts a non-2xx response into an error that carries the server's message.
    pub async fn error_for_status(mut self) -> anyhow::Result<Response> {
        if self.status.is_success() {
            return Ok(self);
        }
        let body = self.bytes().await.unwrap_or_default();
        let problem: ErrorBody = serde_json::from_slice(&body).unwrap_or_default();
        let earliest = self.header(&names::EARLIEST).filter(|_| self.status == StatusCode::GONE);
        match problem.detail.or_else(|| self.no_quorum()) {
            Some(detail) if let Some(offset) = earliest => bail!("{detail}: resume with --offset {offset}"),
            Some(detail) => bail!("{detail} ({}, {})", self.status.as_u16(), self.url),
            None => bail!("{} returned {}", self.url, self.status),
        }
    }
}
