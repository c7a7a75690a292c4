//! The appends of `headwater bench --batch`.

use super::client::Connection;
use super::driver::Operation;
use anyhow::{Context, ensure};
use http::{Method, Uri};
use serde::Deserialize;
use std::sync::Arc;

/// The most bytes that an entry has beside its record.
pub(crate) const ENTRY_OVERHEAD: usize = 128;

/// Appends a record to each of the next streams in round-robin order, with one request.
#[derive(Clone)]
pub(crate) struct AppendBatch {
    url: Arc<str>,
    /// The start of the entry of each stream, up to its record.
    heads: Arc<[String]>,
    record: Arc<str>,
    entries: usize,
}

#[derive(Deserialize)]
struct EntryResult {
    status: u16,
    #[serde(default)]
    problem: serde_json::Value,
}

impl AppendBatch {
    /// The `streams` are URLs whose last segment is directly below `root`.
    pub(crate) fn new(root: &str, streams: &[String], size: usize, entries: usize) -> AppendBatch {
        let head = |url: &String| {
            let name = url.rsplit('/').next().unwrap_or_default();
            format!(r#"{{"stream":"{name}","headers":{{"content-type":"application/octet-stream"}},"text":""#)
        };
        AppendBatch {
            url: format!("{root}/__ds/appends").into(),
            heads: streams.iter().map(head).collect(),
            record: "x".repeat(size).into(),
            entries,
        }
    }
}

impl Operation for AppendBatch {
    async fn run(&mut self, connection: &mut Connection, number: usize) -> anyhow::Result<usize> {
        let mut body = String::with_capacity(self.entries * (self.record.len() + ENTRY_OVERHEAD));
        for entry in number * self.entries..(number + 1) * self.entries {
            body.extend([&*self.heads[entry % self.heads.len()], &self.record, "\"}\n"]);
        }
        let response = connection.call(Method::POST, &self.url, body.into()).await?;
        ensure!(response.status != 404, "{} does not exist; omit --batch", self.url);
        let mut stored = 0;
        for result in serde_json::Deserializer::from_slice(&response.expect(&[200])?.body).into_iter() {
            let EntryResult { status, problem } = result.context("invalid result of a batch")?;
            ensure!(matches!(status, 200 | 204), "an entry of {} returned {status}: {problem}", self.url);
            stored += 1;
        }
        ensure!(stored == self.entries, "{} returned {stored} of {} results", self.url, self.entries);
        Ok(self.record.len())
    }

    fn repetitions(&self) -> usize {
        self.entries
    }

    fn servers(&self) -> Vec<Uri> {
        self.url.parse().into_iter().collect()
    }
}
