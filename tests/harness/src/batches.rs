//! Sends requests as entries of `POST /__ds/appends`, so that a workload uses that route without knowing it.

use crate::http::{Client, Response};
use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use http::{HeaderMap, HeaderName, StatusCode};
use http_body_util::BodyExt;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;

const GATHER: Duration = Duration::from_millis(30);

/// The entry that stands for a `POST` to a stream or to its `/__ds/renew`.
pub fn entry(path: &str, headers: &[(String, String)], body: &[u8]) -> Value {
    let headers: Map<_, _> = headers.iter().map(|(name, value)| (name.clone(), json!(value))).collect();
    let renewed = path.strip_suffix("/__ds/renew");
    json!({
        "stream": renewed.unwrap_or(path),
        "renew": renewed.is_some(),
        "headers": headers,
        "base64": BASE64_STANDARD.encode(body),
    })
}

/// The body of a batch.
pub fn body(entries: &[Value]) -> String {
    entries.iter().map(Value::to_string).collect::<Vec<_>>().join("\n")
}

/// The results in the response to a batch, in the order of their entries.
pub fn results(response: Response) -> Result<Vec<Response>> {
    let mut all = response.expect(200)?.text().lines().map(parse_result).collect::<Result<Vec<_>>>()?;
    all.sort_by_key(|(index, _)| *index);
    ensure!(all.iter().map(|(index, _)| *index).eq(0..all.len()), "a result is missing or repeated");
    Ok(all.into_iter().map(|(_, response)| response).collect())
}

/// The index and the response in a line of results.
pub fn parse_result(line: &str) -> Result<(usize, Response)> {
    let result: Value = serde_json::from_str(line)?;
    let mut headers = HeaderMap::new();
    for (name, value) in result["headers"].as_object().context("no headers")? {
        headers
            .insert(HeaderName::try_from(name)?, value.as_str().context("a header is no string")?.parse()?);
    }
    let response = Response {
        status: result["status"].to_string().parse::<StatusCode>()?,
        headers,
        body: result.get("problem").map(Value::to_string).unwrap_or_default().into(),
        url: String::new(),
        hops: Vec::new(),
    };
    Ok((result["index"].to_string().parse()?, response))
}

type Queue = Vec<(Value, oneshot::Sender<Response>)>;

/// Gathers the entries for each node.
#[derive(Default)]
pub(crate) struct Batcher {
    has_turn: AtomicBool,
    queues: Mutex<BTreeMap<String, Queue>>,
}

impl Batcher {
    /// True for every second call.
    pub fn takes_turn(&self) -> bool {
        self.has_turn.fetch_not(Relaxed)
    }

    pub async fn send(self: &Arc<Self>, client: &Client, authority: &str, entry: Value) -> Result<Response> {
        let (sender, result) = oneshot::channel();
        let url = format!("http://{authority}/__ds/appends");
        self.queues.lock().expect("not poisoned").entry(url.clone()).or_default().push((entry, sender));
        tokio::spawn(self.clone().flush(client.clone(), url));
        result.await.context("the batch ended without this entry's result")
    }

    async fn flush(self: Arc<Self>, client: Client, url: String) -> Result<()> {
        tokio::time::sleep(GATHER).await;
        let Some(queue) = self.queues.lock().expect("not poisoned").remove(&url) else { return Ok(()) };
        let (entries, senders): (Vec<_>, Vec<_>) = queue.into_iter().unzip();
        let mut senders: BTreeMap<_, _> = senders.into_iter().enumerate().collect();
        let mut response =
            while_awaited(&mut senders, client.post(url).body(body(&entries)).open()).await??;
        assert!(!response.status().is_client_error(), "a batch was refused: {response:?}");
        let mut unread = Vec::new();
        while let Some(frame) = while_awaited(&mut senders, response.frame()).await? {
            unread.extend(frame?.into_data().unwrap_or_default());
            while let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
                let (index, result) = parse_result(&String::from_utf8(unread.drain(..=end).collect())?)?;
                // Its writer may have given up.
                let _ = senders.remove(&index).expect("an entry has one result").send(result);
            }
        }
        Ok(())
    }
}

/// Cancels `step` once no writer waits for a result.
async fn while_awaited<T>(
    senders: &mut BTreeMap<usize, oneshot::Sender<Response>>,
    step: impl Future<Output = T>,
) -> Result<T> {
    let abandoned = futures_util::future::join_all(senders.values_mut().map(oneshot::Sender::closed));
    tokio::select! {
        biased;
        output = step => Ok(output),
        _ = abandoned => anyhow::bail!("nobody waits for the batch"),
    }
}
