//! The admin API of one node. Uses JSON values, so that the harness shares no types with the product.

use crate::http::{Client, Request, Response};
use anyhow::{Context, Result};
use bytes::Bytes;
use serde_json::{Value, json};

/// The admin listener of one node.
#[derive(Clone)]
pub struct Admin {
    client: Client,
    base: String,
}

impl Admin {
    /// Creates a client for the admin listener at `base`.
    pub fn new(client: Client, base: String) -> Admin {
        Admin { client, base }
    }

    /// Sends a request, after `change` has customized it.
    pub async fn request(
        &self,
        method: &str,
        path: &str,
        change: impl FnOnce(Request<'_>) -> Request<'_>,
    ) -> Result<Response> {
        let request = change(self.client.request(method, format!("{}{path}", self.base)));
        request.send().await
    }

    /// The base URL.
    pub fn base(&self) -> &str {
        &self.base
    }

    /// Sends a GET.
    pub async fn get(&self, path: &str) -> Result<Response> {
        self.request("GET", path, |request| request).await
    }

    /// Sends a POST with a JSON body.
    pub async fn post(&self, path: &str, body: &Value) -> Result<Response> {
        self.request("POST", path, |request| request.content_type("application/json").body(body.to_string()))
            .await
    }

    /// Succeeds if the node reports that it is ready.
    pub async fn ready(&self) -> Result<()> {
        self.get("/ready").await?.expect(200).map(|_| ())
    }

    /// `GET /admin/cluster`.
    pub async fn cluster(&self) -> Result<Value> {
        self.get("/admin/cluster").await?.expect(200)?.json()
    }

    /// `GET /admin/nodes`.
    pub async fn nodes(&self) -> Result<Vec<Value>> {
        let list = self.get("/admin/nodes").await?.expect(200)?.json()?;
        list.as_array().cloned().context("the nodes are not a list")
    }

    /// One node from `GET /admin/nodes`.
    pub async fn node(&self, id: u64) -> Result<Value> {
        let nodes = self.nodes().await?;
        nodes.into_iter().find(|n| n["id"] == id).with_context(|| format!("node {id} is not listed"))
    }

    /// `GET /admin/streams/{name}`. The name is the URL path, with its leading slash.
    pub async fn stream(&self, name: &str) -> Result<Value> {
        self.get(&format!("/admin/streams{name}")).await?.expect(200)?.json()
    }

    /// All streams whose name starts with `prefix`, from all pages.
    pub async fn streams(&self, prefix: &str) -> Result<Vec<Value>> {
        let mut all: Vec<Value> = Vec::new();
        loop {
            let after = all.last().and_then(|s| s["name"].as_str()).unwrap_or("").to_owned();
            let (prefix, after) = (encoded(prefix), encoded(&after));
            let path = format!("/admin/streams?prefix={prefix}&after={after}&limit=500");
            let page = self.get(&path).await?.expect(200)?.json()?;
            let list =
                page.as_array().or_else(|| page["streams"].as_array()).context("no list of streams")?;
            if list.is_empty() {
                return Ok(all);
            }
            all.extend(list.iter().cloned());
        }
    }

    /// Changes a node's slots, labels or draining flag.
    pub async fn set_node(&self, id: u64, change: &Value) -> Result<Value> {
        self.post(&format!("/admin/nodes/{id}"), change).await?.expect(200)?.json()
    }

    /// Starts a transfer with `POST /admin/transfer`. Does not wait for it to finish.
    pub async fn transfer(&self, stream: &str, to: u64) -> Result<()> {
        let order = json!({ "stream": stream, "to": to });
        self.post("/admin/transfer", &order).await?.expect(202).map(|_| ())
    }

    /// Evicts a node, as `DELETE /admin/nodes/{id}`.
    pub async fn evict(&self, id: u64) -> Result<()> {
        let url = format!("{}/admin/nodes/{id}", self.base);
        self.client.delete(url).send().await?.expect(200).map(|_| ())
    }

    /// `PUT /admin/policies/{name}`.
    pub async fn put_policy(&self, name: &str, component: Bytes) -> Result<Response> {
        let path = format!("/admin/policies/{name}");
        self.request("PUT", &path, |request| request.content_type("application/wasm").body(component)).await
    }

    /// `GET /admin/policies`.
    pub async fn policies(&self) -> Result<Value> {
        self.get("/admin/policies").await?.expect(200)?.json()
    }

    /// Activates a policy without a rehearsal, because many tests need a faulty one.
    pub async fn activate(&self, digest: &str) -> Result<Value> {
        self.activate_with(json!({ "digest": digest })).await
    }

    /// Like [`Self::activate`], for a request with settings.
    pub async fn activate_with(&self, mut body: Value) -> Result<Value> {
        body["check"] = false.into();
        self.post("/admin/policies/activate", &body).await?.expect(200)?.json()
    }

    /// Rolls back to the previous policy.
    pub async fn rollback(&self) -> Result<Value> {
        self.post("/admin/policies/rollback", &json!({})).await?.expect(200)?.json()
    }

    /// The metrics in Prometheus text format.
    pub async fn metrics(&self) -> Result<String> {
        Ok(self.get("/metrics").await?.expect(200)?.text())
    }

    /// The sum of a metric over all its labels, or 0 if it is absent.
    pub async fn metric(&self, name: &str) -> Result<f64> {
        let text = self.metrics().await?;
        let values = text.lines().filter_map(|line| {
            let rest = line.strip_prefix(name)?;
            rest.starts_with([' ', '{']).then(|| rest.rsplit(' ').next())?.and_then(|v| v.parse::<f64>().ok())
        });
        Ok(values.sum())
    }

    /// Sets a fail point's action: `pause`, `exit`, `error` or `sleep:MS`, each with an optional `*N`, or `off`.
    pub async fn arm(&self, point: &str, action: &str) -> Result<()> {
        let body = json!({ "name": point, "action": action });
        let response = self.post("/admin/faults", &body).await?;
        anyhow::ensure!(response.status.is_success(), "arming {point}: {}", response.describe());
        Ok(())
    }

    /// How often a fail point was reached.
    pub async fn hits(&self, point: &str) -> Result<u64> {
        let points = self.get("/admin/faults").await?.expect(200)?.json()?;
        Ok(points[point].as_u64().or_else(|| points["hits"][point].as_u64()).unwrap_or(0))
    }
}

/// Percent-encodes a query value, so that the escapes in a name survive decoding.
fn encoded(value: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte);
    value.bytes().map(|b| if plain(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
}
