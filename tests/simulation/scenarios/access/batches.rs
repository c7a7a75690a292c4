//! An entry of a batch has the effect and the result of its single request.

use super::{ADMIN_TOKEN, ALL, ENTRY, OWNER};
use crate::harness::{BINARY, Cluster, NODES, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::chaos::Random;
use headwater_harness::{Response, batches};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The streams below the first root get single requests, and those below the second get batches.
const ROOTS: [&str; 2] = ["/single/", "/batched/"];
const STREAMS: [(&str, &str); 5] = [
    ("own/json", "application/json"),
    ("own/text", "text/plain"),
    ("bytes", BINARY),
    ("full/text", "text/plain"),
    ("locked/text", "text/plain"),
];
const RULES: &str = r#"
[[route]]
prefix = "/single/locked/"
operations = ["append"]
action = "reject"

[[route]]
prefix = "/batched/locked/"
operations = ["append"]
action = "reject"
"#;
const SEEDS: u64 = 8;
const BATCHES: usize = 12;

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

#[derive(Debug)]
struct Operation {
    stream: String,
    suffix: &'static str,
    headers: Vec<(&'static str, String)>,
    /// The header that requires the tail which the stream had before the batch.
    condition: Option<&'static str>,
    body: &'static [u8],
}

impl Operation {
    fn draw(random: &mut Random, seed: u64) -> Operation {
        let (stream, content_type) = pick(random, &STREAMS);
        let stream = if random.below(20) == 0 { "own/missing" } else { stream };
        let content_type = if random.below(15) == 0 { "text/csv" } else { content_type };
        let mut operation = Operation {
            stream: format!("{stream}{seed}"),
            suffix: "",
            headers: vec![("content-type", content_type.to_owned())],
            condition: pick(random, &[None, None, None, Some("if-match"), Some("stream-expected-offset")]),
            body: pick::<&[u8]>(random, &[b"1.0", b"[{\"a\": 1},\n null]", "\"ü\"".as_bytes(), b"\xff", b""]),
        };
        match random.below(20) {
            0 => operation.headers.extend([
                ("stream-closed", "true".to_owned()),
                ("headwater-close-reason", pick(random, &["stopped", "failed", "abandoned"]).to_owned()),
            ]),
            1..=2 => (operation.suffix, operation.body) = ("/__ds/renew", b""),
            3..=6 => operation.headers.push(("stream-seq", random.below(3).to_string())),
            7..=15 => operation.headers.extend([
                ("producer-id", "p".to_owned()),
                ("producer-epoch", random.below(2).to_string()),
                ("producer-seq", pick(random, &["0", "0", "1", "2"]).to_owned()),
            ]),
            _ => {}
        }
        operation
    }
}

/// The streams below one root.
struct Side {
    root: &'static str,
    /// The latest offset of each stream.
    tails: BTreeMap<String, String>,
    /// Offsets differ between streams, so they are compared by the order in which they first appear.
    offsets: BTreeMap<String, usize>,
}

impl Side {
    /// The path and the headers of an operation.
    fn request(&self, operation: &Operation) -> (String, Vec<(String, String)>) {
        let mut headers = operation.headers.clone();
        if let Some((name, tail)) = operation.condition.zip(self.tails.get(&operation.stream)) {
            headers.push((name, if name == "if-match" { format!("\"{tail}\"") } else { tail.clone() }));
        }
        let path = format!("{}{}{}", self.root, operation.stream, operation.suffix);
        (path, headers.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    /// Records the offset of a response, and returns all that must be equal on both sides.
    fn summarize(&mut self, stream: &str, response: &Response) -> Value {
        if let Some(tail) = response.next_offset() {
            self.tails.insert(stream.to_owned(), tail.to_owned());
        }
        let mut summary =
            json!({ "status": response.status.as_u16(), "body": response.text().replace(self.root, "/") });
        for name in response.headers.keys().map(http::HeaderName::as_str) {
            let value = response.header(name).unwrap_or_default();
            let transport = ["access-control-", "content-", "cross-origin-", "x-", "date", "cache-control"];
            if matches!(name, "stream-next-offset" | "etag") {
                let next = self.offsets.len();
                summary[name] = json!(self.offsets.entry(value.trim_matches('"').to_owned()).or_insert(next));
            } else if !transport.iter().any(|prefix| name.starts_with(prefix)) {
                summary[name] = json!(value);
            }
        }
        summary
    }
}

impl Cluster {
    async fn send_batch(&self, node: u64, token: &str, entries: &[Value]) -> Result<Vec<Response>> {
        batches::results(self.call(node, token, "POST", "/__ds/appends", &batches::body(entries)).await?)
    }

    async fn change(&self, path: &str, request: Value) -> Result<()> {
        let response = self.call_admin(OWNER, ADMIN_TOKEN, "POST", path, &request.to_string()).await?;
        ensure!(response.status.is_success(), "{}", response.describe());
        Ok(())
    }

    /// The counters of appends, summed over all nodes.
    async fn append_counts(&self) -> Result<[f64; 3]> {
        let names = [
            "headwater_stream_appends_total",
            "headwater_http_uploaded_bytes_total",
            "headwater_http_refused_total",
        ];
        let mut sums = [0.0; 3];
        for node in NODES {
            let metrics = self.call_admin(node, ADMIN_TOKEN, "GET", "/metrics", "").await?.text();
            for (name, sum) in names.iter().zip(&mut sums) {
                let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
                *sum += value.context(*name)?.parse::<f64>()?;
            }
        }
        Ok(sums)
    }

    /// Sends the same random operations to both sides. Returns the problems' codes and the other statuses.
    async fn compare_routes(&self, seed: u64, tokens: &[&str]) -> Result<BTreeSet<String>> {
        let mut random = Random::new(seed);
        let [mut single, mut batched] =
            ROOTS.map(|root| Side { root, tails: BTreeMap::new(), offsets: BTreeMap::new() });
        let mut outcomes = BTreeSet::new();
        for number in 0..BATCHES {
            let node = pick(&mut random, &[OWNER, ENTRY]);
            let token = pick(&mut random, tokens);
            let operations =
                Vec::from_iter((0..=random.below(12)).map(|_| Operation::draw(&mut random, seed)));
            let counts = async || if number == 0 { self.append_counts().await } else { Ok([0.0; 3]) };
            let before = counts().await?;
            let client = self.client().with_token(token)?;
            let mut expected = Vec::new();
            let mut entries = Vec::new();
            for operation in &operations {
                let (path, headers) = single.request(operation);
                let mut request = client.post(url(node, &path)).body(operation.body);
                for (name, value) in &headers {
                    request = request.header(name, value);
                }
                expected.push(request.send().await?);
                let (path, headers) = batched.request(operation);
                entries.push(batches::entry(&path, &headers, operation.body));
            }
            let between = counts().await?;
            let results = self.send_batch(node, token, &entries).await?;
            let after = counts().await?;
            ensure!(
                (0..3).all(|at| between[at] - before[at] == after[at] - between[at]),
                "the metrics differ"
            );
            for (index, operation) in operations.iter().enumerate() {
                let result = &results[index];
                let wanted = single.summarize(&operation.stream, &expected[index]);
                let found = batched.summarize(&operation.stream, result);
                ensure!(wanted == found, "{operation:?} on node {node}: {wanted} became {found}");
                let problem = result.json().unwrap_or_default();
                outcomes.insert(problem["code"].as_str().unwrap_or(result.status.as_str()).to_owned());
            }
        }
        Ok(outcomes)
    }
}

#[test]
fn random_operations_have_the_same_results_and_bytes_on_both_routes() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let all = cluster.token("/", &ALL).await?.text;
        let own = json!({ "prefixes": ROOTS.map(|root| format!("{root}own/")), "allow": ["append"] });
        let own = cluster.create_token(OWNER, own).await?.text;
        let reader = cluster.token("/", &["read"]).await?.text;
        let client = cluster.client().with_token(&all)?;
        for root in ROOTS {
            for seed in 0..SEEDS {
                for (stream, content_type) in STREAMS {
                    let stream = url(OWNER, &format!("{root}{stream}{seed}"));
                    client.put(&stream).content_type(content_type).create().await?;
                    client.post(stream).content_type(content_type).body("0").send().await?.expect(204)?;
                }
            }
            cluster.change("/admin/quotas", json!({ "prefix": format!("{root}full/"), "bytes": 1 })).await?;
        }
        cluster.change("/admin/shipped-policies/rules", json!({})).await?;
        cluster
            .change("/admin/policies/activate", json!({ "digest": "rules", "config": RULES, "check": false }))
            .await?;
        // The usage in an error is equal once every stream has reported it.
        sleep_ms(15_000).await;

        let mut outcomes = BTreeSet::new();
        for seed in 0..SEEDS {
            let tokens = [&*all, &all, &all, &all, &own, &own, &reader];
            outcomes.extend(cluster.compare_routes(seed, &tokens).await.context(format!("seed {seed}"))?);
            for (stream, _) in STREAMS {
                let [single, batched] = ROOTS.map(|root| url(OWNER, &format!("{root}{stream}{seed}")));
                ensure!(client.read_all(&single).await? == client.read_all(&batched).await?, "{batched}");
            }
        }
        let expected = "200 204 closed content-type-mismatch forbidden invalid-body not-expected not-found \
                        policy-rejected producer-fenced producer-gap quota-exceeded seq-conflict";
        ensure!(expected.split(' ').all(|outcome| outcomes.contains(outcome)), "too few cases: {outcomes:?}");
        Ok(())
    });
}

#[test]
fn each_entry_counts_against_the_rates_of_its_token() {
    scenario(async |cluster| {
        cluster.start_secured(&[]).await?;
        let streams = ["/1", "/2", "/3"];
        cluster.open_secured(&streams).await?;
        let entries = streams.map(|stream| batches::entry(stream, &[], &[b'x'; 7_000]));
        for (rate, limit) in [("request_rate", 2), ("byte_rate", 10_000)] {
            let token = json!({ "prefixes": ["/"], "allow": ALL, rate: limit });
            let token = cluster.create_token(OWNER, token).await?.text;
            cluster.assert_converged().await;
            for node in [ENTRY, OWNER] {
                let results = cluster.send_batch(node, &token, &entries).await?;
                let statuses = Vec::from_iter(results.iter().map(|result| result.status.as_u16()));
                ensure!(statuses == [204, 204, 429], "{rate} on node {node}: {statuses:?}");
                ensure!(results[2].header("retry-after") == Some("1"));
                cluster.call(node, &token, "POST", "/__ds/appends", "malformed").await?.expect(429)?;
            }
        }
        Ok(())
    });
}
