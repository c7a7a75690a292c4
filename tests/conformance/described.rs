//! Checks the OpenAPI documents against running nodes: every response is documented, and every documented path,
//! method, status and header occurs at least once.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use headwater_harness::openapi::{Description, Fact, Seen};
use headwater_harness::raw::{Head, Raw, exchange};
use headwater_harness::{Cluster, Node, Response, eventually, placed_stream, ports, prebuilt, run};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Headers that a web page can always read (Fetch, "CORS-safelisted response-header name").
const SAFELISTED: [&str; 3] = ["cache-control", "content-length", "content-type"];
/// Transport and browser security headers, which a page does not need.
const NOT_FOR_PAGES: [&str; 8] = [
    "allow",
    "connection",
    "content-security-policy",
    "cross-origin-resource-policy",
    "date",
    "transfer-encoding",
    "x-accel-buffering",
    "x-content-type-options",
];

/// Checks that a page of any origin can read the whole response.
fn check_cors(head: &Head) -> Result<()> {
    ensure!(head.header("access-control-allow-origin") == Some("*"), "no CORS header: {head:?}");
    // Browsers reject this header together with a wildcard origin.
    ensure!(head.header("access-control-allow-credentials").is_none(), "{head:?}");
    let exposed = head.header("access-control-expose-headers").context("nothing is exposed")?;
    let exposed: Vec<&str> = exposed.split(',').map(str::trim).collect();
    for (name, _) in &head.headers {
        let known = SAFELISTED.contains(&name.as_str()) || NOT_FOR_PAGES.contains(&name.as_str());
        let seen = known || name.starts_with("access-control-") || exposed.contains(&name.as_str());
        ensure!(seen, "a page cannot see `{name}`: {exposed:?}");
    }
    Ok(())
}

/// The facts that validated responses have covered.
#[derive(Default)]
struct Coverage(BTreeSet<Fact>);

/// Sends a request and validates the response. Returns its head and the facts that it covers.
async fn exchange_and_validate(
    node: &Node,
    expected: &[u16],
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<(Head, BTreeSet<Fact>)> {
    let headers = [headers, &[("origin", "null")]].concat();
    let (head, text) = exchange(&node.base(), method, target, &headers, body.as_bytes()).await?;
    let what = format!("{method} {target:.60} {headers:?}");
    let output_text = String::from_utf8_lossy(&text);
    ensure!(expected.contains(&head.status), "{what}: expected {expected:?}: {head:?} {output_text}");
    let facts = validate(method, target, &head, &text).context(what)?;
    Ok((head, facts))
}

/// Checks CORS and the document. Returns the facts that the response covers.
fn validate(method: &str, target: &str, head: &Head, text: &[u8]) -> Result<BTreeSet<Fact>> {
    check_cors(head)?;
    let json = head.header("content-type").is_some_and(|kind| kind.ends_with("json"));
    let seen = Seen {
        method,
        path: target.split('?').next().unwrap_or(target),
        status: head.status,
        headers: head.headers.iter().map(|(name, _)| name.clone()).collect(),
        json: if json && method != "HEAD" { Some(serde_json::from_slice(text)?) } else { None },
    };
    Description::clients().verify(&seen)
}

impl Coverage {
    /// Sends a request, validates the response and records its facts.
    async fn request(
        &mut self,
        node: &Node,
        status: u16,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<Head> {
        let (head, facts) = exchange_and_validate(node, &[status], method, target, headers, body).await?;
        self.0.extend(facts);
        Ok(head)
    }

    /// Documented facts that no response covered, except those that match `without`.
    fn missing(&self, description: &Description, without: &[&str]) -> Vec<Fact> {
        let all = description.facts();
        let expected = |fact: &&Fact| !without.iter().any(|one| fact.contains(one));
        all.difference(&self.0).filter(expected).cloned().collect()
    }
}

const BYTES: (&str, &str) = ("content-type", "application/octet-stream");
const ANY_TAG: (&str, &str) = ("if-match", "*");
const CLOSED: (&str, &str) = ("stream-closed", "true");

fn producer<'h>(epoch: &'h str, seq: &'h str) -> Vec<(&'h str, &'h str)> {
    vec![BYTES, ("producer-id", "p"), ("producer-epoch", epoch), ("producer-seq", seq)]
}

/// Responses of a stream's owner.
async fn cover_owner(coverage: &mut Coverage, node: &Node) -> Result<()> {
    for extra in
        [&[][..], &[("stream-ttl", "3600")], &[("stream-expires-at", "2999-01-01T00:00:00Z")], &[CLOSED]]
    {
        let name = format!("/described/{}", extra.first().map_or("plain", |(name, _)| name));
        let headers = [&[BYTES], extra].concat();
        coverage.request(node, 201, "PUT", &name, &headers, "").await?;
        coverage.request(node, 200, "PUT", &name, &headers, "").await?;
        coverage.request(node, 200, "HEAD", &name, &[], "").await?;
        coverage.request(node, 409, "PUT", &name, &[("content-type", "text/plain")], "").await?;
    }
    let text = "/described/text";
    coverage.request(node, 201, "PUT", text, &[("content-type", "text/plain")], &"a".repeat(2048)).await?;
    let gzip = ("accept-encoding", "gzip, identity;q=0");
    let head = coverage.request(node, 200, "GET", text, &[gzip], "").await?;
    let cached = [gzip, ("if-none-match", head.header("etag").context("no ETag")?)];
    coverage.request(node, 304, "GET", text, &cached, "").await?;

    let page = "/described/page";
    coverage.request(node, 201, "PUT", page, &[("content-type", "text/html")], "<p>").await?;
    for method in ["GET", "HEAD"] {
        coverage.request(node, 200, method, page, &[], "").await?;
    }

    let stream = "/described/plain";
    coverage.request(node, 204, "POST", stream, &[BYTES, ANY_TAG], "one").await?;
    coverage.request(node, 412, "POST", stream, &[BYTES, ("if-match", "\"other\"")], "one").await?;
    for epoch in ["0", "1"] {
        coverage.request(node, 200, "POST", stream, &producer(epoch, "0"), "two").await?;
        coverage.request(node, 204, "POST", stream, &producer(epoch, "0"), "two").await?;
    }
    coverage.request(node, 403, "POST", stream, &producer("0", "1"), "three").await?;
    coverage.request(node, 409, "POST", stream, &producer("1", "9"), "three").await?;
    coverage.request(node, 409, "POST", stream, &[("content-type", "text/plain")], "three").await?;

    let head = coverage.request(node, 200, "GET", stream, &[], "").await?;
    let etag = head.header("etag").context("no ETag")?.to_owned();
    coverage.request(node, 304, "GET", stream, &[("if-none-match", &etag)], "").await?;
    let poll = format!("{stream}?offset=-1&live=long-poll");
    coverage.request(node, 200, "GET", &poll, &[], "").await?;
    coverage.request(node, 304, "GET", &poll, &[("if-none-match", &etag)], "").await?;
    coverage.request(node, 204, "GET", &format!("{stream}?offset=now&live=long-poll"), &[], "").await?;
    coverage
        .request(node, 200, "POST", stream, &[&producer("1", "1")[..], &[CLOSED, ANY_TAG]].concat(), "last")
        .await?;
    coverage.request(node, 204, "POST", stream, &[CLOSED], "").await?;
    coverage.request(node, 409, "POST", stream, &[BYTES], "late").await?;
    let head = coverage.request(node, 200, "GET", stream, &[], "").await?;
    let etag = head.header("etag").context("no ETag")?.to_owned();
    coverage.request(node, 304, "GET", stream, &[("if-none-match", &etag)], "").await?;
    coverage.request(node, 204, "GET", &format!("{stream}?offset=now&live=long-poll"), &[], "").await?;
    coverage.request(node, 200, "GET", &format!("{stream}?offset=-1&live=sse"), &[], "").await?;

    // Trimmed data is gone.
    let trimmed = "/described/trimmed";
    let first = coverage.request(node, 201, "PUT", trimmed, &[BYTES], "old").await?;
    let first = first.header("stream-next-offset").context("no offset")?;
    let tail = coverage.request(node, 204, "POST", trimmed, &[BYTES], "older").await?;
    let trim = format!("/__ds/trim?before={}", tail.header("stream-next-offset").context("no offset")?);
    for (status, stream) in [(204, trimmed), (400, text)] {
        coverage.request(node, status, "POST", &format!("{stream}{trim}"), &[], "").await?;
    }
    coverage.request(node, 200, "PUT", trimmed, &[BYTES], "").await?;
    coverage.request(node, 200, "HEAD", trimmed, &[], "").await?;
    let history = format!("{trimmed}?offset=-1&since=2000-01-01T00:00:00Z");
    coverage.request(node, 200, "GET", &history, &[], "").await?;
    coverage.request(node, 304, "GET", &history, &[("if-none-match", "*")], "").await?;
    coverage.request(node, 204, "GET", &format!("{history}&live=long-poll"), &[], "").await?;
    coverage.request(node, 410, "GET", &format!("{trimmed}?offset={first}"), &[], "").await?;
    let fork = [("stream-forked-from", trimmed), ("stream-fork-offset", first)];
    coverage.request(node, 410, "PUT", "/described/late", &fork, "").await?;
    coverage.request(node, 201, "PUT", "/described/late", &fork[..1], "").await?;

    // A hold refuses both.
    let held = "/described/held";
    let created = coverage.request(node, 201, "PUT", held, &[BYTES], "kept").await?;
    let end = created.header("stream-next-offset").context("no offset")?;
    node.command(&["hold", held]).await?;
    coverage.request(node, 409, "POST", &format!("{held}/__ds/trim?before={end}"), &[], "").await?;
    coverage.request(node, 409, "DELETE", held, &[], "").await?;

    // A deleted stream that is retained for its fork.
    coverage.request(node, 201, "PUT", "/described/fork", &[("stream-forked-from", stream)], "").await?;
    coverage.request(node, 204, "DELETE", stream, &[], "").await?;
    let long = format!("/{}", "x".repeat(5_000));
    for (status, stream) in [(404, "/described/unknown"), (410, stream), (414, long.as_str())] {
        coverage.request(node, status, "POST", &format!("{stream}/__ds/renew"), &[], "").await?;
        coverage.request(node, status, "POST", &format!("{stream}{trim}"), &[], "").await?;
    }
    let expect = ("expect", "nonsense");
    for method in ["GET", "HEAD", "POST", "PUT", "DELETE"] {
        let body = if matches!(method, "POST" | "PUT") { "x" } else { "" };
        if method != "PUT" {
            coverage.request(node, 410, method, stream, &[BYTES], body).await?;
            coverage.request(node, 404, method, "/described/unknown", &[BYTES], body).await?;
        }
        coverage.request(node, 400, method, "/described/%zz", &[BYTES], body).await?;
        coverage.request(node, 414, method, &long, &[BYTES], body).await?;
        coverage.request(node, 417, method, stream, &[BYTES, expect], body).await?;
    }
    for method in ["POST", "PUT"] {
        coverage.request(node, 415, method, stream, &[BYTES, ("content-encoding", "gzip")], "x").await?;
    }
    let fork = [("stream-forked-from", "/described/unknown")];
    coverage.request(node, 404, "PUT", "/described/orphan", &fork, "").await?;
    coverage.request(node, 204, "OPTIONS", stream, &[], "").await?;
    Ok(())
}

/// Responses with a close timer or a close reason, and to an outdated `If-Match`.
async fn cover_close_reasons(coverage: &mut Coverage, node: &Node) -> Result<()> {
    let stream = "/described/reply";
    let renew = format!("{stream}/__ds/renew");
    let limited = [BYTES, ("headwater-close-after", "3600")];
    let outdated = [BYTES, ("if-match", "\"other\"")];
    let stopped = [BYTES, CLOSED, ("headwater-close-reason", "stopped")];
    for status in [201, 200] {
        coverage.request(node, status, "PUT", stream, &limited, "").await?;
        coverage.request(node, status, "PUT", "/described/stopped", &stopped, "").await?;
    }
    coverage.request(node, 204, "POST", &renew, &[], "").await?;
    coverage.request(node, 400, "POST", "/described/%zz/__ds/renew", &[], "").await?;
    let trim = format!("{stream}/__ds/trim?before=-1");
    for (method, target) in [("PUT", stream), ("DELETE", stream), ("POST", &renew), ("POST", &trim)] {
        coverage.request(node, 412, method, target, &outdated, "").await?;
    }

    let last = [&producer("0", "0")[..], &stopped[1..]].concat();
    for status in [200, 204] {
        coverage.request(node, status, "POST", stream, &last, "last").await?;
    }
    coverage.request(node, 409, "POST", stream, &[BYTES], "late").await?;
    coverage.request(node, 409, "POST", &renew, &[], "").await?;
    coverage.request(node, 200, "HEAD", stream, &[], "").await?;
    let head = coverage.request(node, 200, "GET", stream, &[], "").await?;
    let etag = head.header("etag").context("no ETag")?;
    coverage.request(node, 304, "GET", stream, &[("if-none-match", etag)], "").await?;
    coverage.request(node, 204, "GET", &format!("{stream}?offset=now&live=long-poll"), &[], "").await?;
    Ok(())
}

/// Forwarded responses, which name the node that served them.
async fn cover_forwarding(coverage: &mut Coverage, node: &Node) -> Result<()> {
    let (stream, fork) = ("/described/relayed", [BYTES, ("stream-forked-from", "/described/elsewhere")]);
    coverage.request(node, 201, "PUT", stream, &fork, "").await?;
    coverage.request(node, 204, "POST", stream, &[BYTES], "one").await?;
    coverage.request(node, 200, "PUT", stream, &fork, "").await?;
    coverage.request(node, 200, "POST", stream, &producer("0", "0"), "two").await?;
    coverage.request(node, 200, "HEAD", stream, &[], "").await?;
    let head = coverage.request(node, 200, "GET", stream, &[], "").await?;
    let etag = head.header("etag").context("no ETag")?.to_owned();
    coverage.request(node, 304, "GET", stream, &[("if-none-match", &etag)], "").await?;
    coverage.request(node, 204, "GET", &format!("{stream}?offset=now&live=long-poll"), &[], "").await?;
    coverage.request(node, 204, "DELETE", stream, &[], "").await?;
    Ok(())
}

const BATCH: &str = "/described/__ds/appends";

async fn cover_batches(coverage: &mut Coverage, node: &Node) -> Result<()> {
    for entry in [r#"{"stream":"text","text":"a"}"#, r#"{"stream":"unknown","renew":true}"#] {
        coverage.request(node, 200, "POST", BATCH, &[], entry).await?;
    }
    coverage.request(node, 400, "POST", BATCH, &[], "{}").await?;
    coverage.request(node, 415, "POST", BATCH, &[("content-encoding", "gzip")], "x").await?;
    coverage.request(node, 414, "POST", &format!("/{}{BATCH}", "x".repeat(5_000)), &[], "").await?;
    Ok(())
}

const RESERVED: &str = "/described/__ds/subscriptions";
const BEARER: (&str, &str) = ("authorization", "Bearer nonsense");

/// Responses on the reserved paths.
async fn cover_subscriptions(coverage: &mut Coverage, node: &Node) -> Result<()> {
    let (hook, pull) = (format!("{RESERVED}/hook"), format!("{RESERVED}/pull"));
    let unknown = format!("{RESERVED}/unknown");
    let spec = |path: &str| {
        let hook = json!({ "url": "http://127.0.0.1:9/" });
        json!({ "type": "webhook", "streams": [path], "webhook": hook }).to_string()
    };
    for (status, body) in [(201, spec("a")), (200, spec("a")), (409, spec("b")), (400, "{}".to_owned())] {
        coverage.request(node, status, "PUT", &hook, &[], &body).await?;
    }
    let change = json!({ "lease_ttl_ms": 5_000 }).to_string();
    for (status, target, body) in [(200, &hook, &*change), (400, &hook, "{"), (404, &unknown, &change)] {
        coverage.request(node, status, "PATCH", target, &[], body).await?;
    }
    coverage.request(node, 200, "GET", "/described/__ds/jwks.json", &[("cookie", "a=b")], "").await?;
    coverage.request(node, 200, "GET", &hook, &[], "").await?;
    coverage.request(node, 404, "GET", &unknown, &[], "").await?;
    let streams = json!({ "streams": ["b"] }).to_string();
    for (status, target, body) in [(204, &hook, &*streams), (400, &hook, "{}"), (404, &unknown, &streams)] {
        coverage.request(node, status, "POST", &format!("{target}/streams"), &[], body).await?;
    }
    coverage.request(node, 204, "DELETE", &format!("{hook}/streams/b"), &[], "").await?;
    coverage.request(node, 404, "DELETE", &format!("{unknown}/streams/b"), &[], "").await?;

    let spec = json!({ "type": "pull-wake", "streams": ["pulled"], "wake_stream": "wake" }).to_string();
    coverage.request(node, 201, "PUT", &pull, &[], &spec).await?;
    let (claim, worker) = (format!("{pull}/claim"), json!({ "worker": "w" }).to_string());
    coverage.request(node, 409, "POST", &claim, &[], &worker).await?;
    coverage.request(node, 400, "POST", &claim, &[], "{}").await?;
    coverage.request(node, 404, "POST", &format!("{unknown}/claim"), &[], &worker).await?;
    coverage.request(node, 201, "PUT", "/described/pulled", &[BYTES], "news").await?;
    let (head, claimed) = exchange(&node.base(), "POST", &claim, &[], worker.as_bytes()).await?;
    ensure!(head.status == 200, "{head:?}");
    let claimed: Value = serde_json::from_slice(&claimed)?;
    let token = format!("Bearer {}", claimed["token"].as_str().context("no token")?);
    let beat = |wake: &Value| json!({ "wake_id": wake, "generation": claimed["generation"] }).to_string();
    let (right, wrong) = (beat(&claimed["wake_id"]), beat(&json!("w_0")));
    let token = [("authorization", token.as_str())];
    for (action, status) in [("ack", 200), ("callback", 200), ("release", 204)] {
        let target = format!("{pull}/{action}");
        coverage.request(node, 400, "POST", &target, &token, "{}").await?;
        coverage.request(node, 401, "POST", &target, &[], &right).await?;
        coverage.request(node, 404, "POST", &format!("{unknown}/{action}"), &token, &right).await?;
        coverage.request(node, 409, "POST", &target, &token, &wrong).await?;
        coverage.request(node, status, "POST", &target, &token, &right).await?;
    }
    coverage.request(node, 200, "POST", &claim, &[], &worker).await?;
    coverage.request(node, 204, "DELETE", &hook, &[], "").await?;
    let root = format!("/{}", "x".repeat(5_000));
    for fact in Description::clients().facts() {
        let Some((call, "414")) = fact.rsplit_once(' ') else { continue };
        let (method, path) = call.split_once(' ').context("a method and a path")?;
        if path.starts_with("/{root}") {
            let path = path.replace("/{root}", &root).replace(['{', '}'], "");
            coverage.request(node, 414, method, &path, &[], "").await?;
        }
    }
    Ok(())
}

/// Responses to oversized and stalled bodies, and at the producer limit.
async fn cover_bodies(coverage: &mut Coverage, node: &Node, stream: &str) -> Result<()> {
    let on = |rest: &str| format!("{RESERVED}/pull{rest}");
    let reserved = [on("/streams"), on("/claim"), on("/ack"), on("/callback"), on("/release")];
    let reserved = reserved.into_iter().map(|target| ("POST", target));
    let reserved = reserved.chain([("PUT", on("")), ("PATCH", on("")), ("POST", BATCH.to_owned())]);
    let large = "x".repeat((1 << 20) + 1);
    let mut unfinished = Vec::new();
    for (method, target) in reserved {
        coverage.request(node, 413, method, &target, &[], &large).await?;
        unfinished.push((408, method, target, 1_000));
    }
    for method in ["POST", "PUT"] {
        unfinished.extend([
            (408, method, stream.to_owned(), 1_000),
            (413, method, stream.to_owned(), (32 << 20) + 1),
        ]);
    }
    let unfinished = unfinished.iter().map(|(status, method, target, length)| async move {
        let mut raw = Raw::connect(&node.base()).await?;
        let head = format!("{method} {target} HTTP/1.1\r\nhost: a\r\ncontent-type: {}\r\n", BYTES.1);
        raw.send(format!("{head}content-length: {length}\r\n\r\nabc")).await?;
        let head = raw.head().await?;
        ensure!(head.status == *status, "{method} {target}: {head:?}");
        let text = raw.body(&head).await?;
        validate(method, target, &head, &text)
    });
    for facts in try_join_all(unfinished).await? {
        coverage.0.extend(facts);
    }
    // With ids of 1 KiB, this many producers reach the stream's limit.
    let id = |number: usize| format!("{number:01024}");
    for first in (0..1024).step_by(64) {
        let appends = (first..first + 64).map(|number| async move {
            let id = id(number);
            let headers = [BYTES, ("producer-id", &*id), ("producer-epoch", "0"), ("producer-seq", "0")];
            exchange_and_validate(node, &[200], "POST", stream, &headers, "x").await
        });
        try_join_all(appends).await?;
    }
    let id = id(1024);
    let headers = [BYTES, ("producer-id", &*id), ("producer-epoch", "0"), ("producer-seq", "0")];
    coverage.request(node, 429, "POST", stream, &headers, "x").await?;
    Ok(())
}

/// Responses on the reserved paths without a quorum. The requests run concurrently, because each waits for a timeout.
async fn cover_reserved_without_a_quorum(coverage: &mut Coverage, node: &Node) -> Result<()> {
    let pull = format!("{RESERVED}/pull");
    let spec = json!({ "type": "pull-wake", "streams": ["a"], "wake_stream": "wake" }).to_string();
    let beat = json!({ "wake_id": "w_0", "generation": 1 }).to_string();
    let all = [
        ("GET", "/described/__ds/jwks.json".to_owned(), String::new()),
        ("POST", "/described/trimmed/__ds/trim?before=-1".to_owned(), String::new()),
        ("POST", "/described/trimmed/__ds/renew".to_owned(), String::new()),
        ("GET", pull.clone(), String::new()),
        ("PUT", pull.clone(), spec),
        ("PATCH", pull.clone(), json!({ "lease_ttl_ms": 5_000 }).to_string()),
        ("DELETE", pull.clone(), String::new()),
        ("POST", format!("{pull}/streams"), json!({ "streams": ["a"] }).to_string()),
        ("DELETE", format!("{pull}/streams/a"), String::new()),
        ("POST", format!("{pull}/claim"), json!({ "worker": "w" }).to_string()),
        ("POST", format!("{pull}/ack"), beat.clone()),
        ("POST", format!("{pull}/callback"), beat.clone()),
        ("POST", format!("{pull}/release"), beat),
    ];
    let requests = all
        .iter()
        .map(|(method, target, body)| exchange_and_validate(node, &[503], method, target, &[BEARER], body));
    for response in join_all(requests).await {
        coverage.0.extend(response?.1);
    }
    Ok(())
}

/// The probes of a ready node, and of one that is starting.
async fn cover_probes(coverage: &mut Coverage, ready: &Node) -> Result<()> {
    let cluster = headwater_harness::cluster!().nodes(1).prepare().await?;
    let starting = cluster.node(1);
    // Nothing listens there, so the node never finishes starting.
    starting.configure(|settings| settings.join = vec![format!("http://127.0.0.1:{}", ports::reserve())]);
    starting.spawn()?;
    eventually("the listeners", || async { starting.admin().get("/health").await.map(|_| ()) }).await?;
    for method in ["GET", "HEAD"] {
        for (node, readiness) in [(ready, 200), (starting, 503)] {
            coverage.request(node, 200, method, "/__ds/health", &[], "").await?;
            coverage.request(node, readiness, method, "/__ds/ready", &[], "").await?;
            coverage.request(node, readiness, method, "/__ds/started", &[], "").await?;
        }
    }
    Ok(())
}

/// Cases: RTE-14.
#[test]
fn client_responses_are_documented_and_allow_cors() {
    run(async {
        let cluster = headwater_harness::cluster!()
            .nodes(4)
            .slots(&[1, 0, 0, 0])
            // No evictions, because the last responses must come from nodes that wait for a dead one.
            .arg("--evict-after", "60s")
            .arg("--long-poll", "200ms")
            .arg("--client-timeout", "3s")
            .env("HEADWATER_ALLOW_LOOPBACK_WEBHOOKS", "1")
            .each(|settings| {
                if settings.id == 4 {
                    settings.args.extend(["--routing".to_owned(), "forward".to_owned()]);
                }
            })
            .start()
            .await?;
        let (redirects, forwards) = (cluster.node(3), cluster.node(4));
        let stream = "/described/elsewhere";
        let owner = cluster.node(placed_stream(&cluster, redirects, stream).await?);
        let mut coverage = Coverage::default();
        cover_owner(&mut coverage, owner).await?;
        cover_close_reasons(&mut coverage, owner).await?;
        cover_batches(&mut coverage, owner).await?;
        cover_probes(&mut coverage, owner).await?;
        owner.command(&["defaults", "set", "/kept/", "--retain-age", "1d", "--retain-bytes", "1MiB"]).await?;
        coverage.request(owner, 201, "PUT", "/kept/a", &[BYTES], "").await?;
        coverage.request(owner, 200, "HEAD", "/kept/a", &[], "").await?;
        owner.command(&["quota", "set", "/full/", "--streams", "1", "--live-readers", "0"]).await?;
        coverage.request(owner, 201, "PUT", "/full/a", &[BYTES], "").await?;
        coverage.request(owner, 403, "PUT", "/full/b", &[BYTES], "").await?;
        coverage.request(owner, 429, "GET", "/full/a?offset=now&live=long-poll", &[], "").await?;
        coverage.request(owner, 201, "PUT", "/filled", &[BYTES], "x").await?;
        owner.command(&["quota", "set", "/filled", "--bytes", "1"]).await?;
        let producer = [BYTES, ("producer-id", "p"), ("producer-epoch", "0"), ("producer-seq", "0")];
        coverage.request(owner, 507, "POST", "/filled", &producer, "x").await?;
        cover_subscriptions(&mut coverage, redirects).await?;
        cover_bodies(&mut coverage, owner, stream).await?;
        cover_forwarding(&mut coverage, forwards).await?;
        let methods = ["GET", "HEAD", "POST", "PUT", "DELETE"];
        for method in methods {
            coverage.request(redirects, 307, method, stream, &[BYTES], "").await?;
        }
        // Concurrently, because each request waits for a timeout. One that arrives after the owner is known to
        // be unreachable is not forwarded, and gets 503.
        let all = |expected: &'static [u16]| {
            methods.map(|method| {
                let body = if method == "POST" { "x" } else { "" };
                exchange_and_validate(forwards, expected, method, stream, &[BYTES], body)
            })
        };
        owner.pause()?;
        for response in join_all(all(&[502, 503])).await {
            coverage.0.extend(response?.1);
        }
        ensure!(coverage.0.iter().any(|fact| fact.ends_with(" 502")), "no forward failed with 502");
        owner.kill().await?;
        for response in join_all(all(&[503])).await {
            coverage.0.extend(response?.1);
        }
        for node in [2, 3] {
            cluster.node(node).kill().await?;
        }
        cover_reserved_without_a_quorum(&mut coverage, forwards).await?;
        // Only some forwards fail with 502, and reaching the subscription limit takes too long. The simulation
        // validates responses with `Headwater-No-Quorum`, and the paths that need `--auth required`.
        let elsewhere = [
            " 502",
            " headwater-no-quorum",
            "{subscription} 429",
            "{subscription}/streams 429",
            "__ds/streams",
            "__ds/usage",
            "__ds/subscriptions ",
            "__ds/signed-urls",
            "__ds/appends 401",
            "__ds/appends 429",
            // Before an upgrade is finalized.
            "PATCH /{root}/__ds/subscriptions/{subscription} 409",
            // When the upload budget is spent, and when entries finish at different times.
            "__ds/appends 503",
            "__ds/appends 200 x-accel-buffering",
            // When the metadata log has stopped.
            "__ds/health 503",
            // For an append whose owner crashed after storing it.
            " headwater-resent",
            // For an offset of lost data.
            "__ds/trim 410 headwater-earliest-offset",
        ];
        let missing = coverage.missing(Description::clients(), &elsewhere);
        ensure!(missing.is_empty(), "documented but never returned: {missing:#?}");
        Ok(())
    });
}

#[test]
fn the_documents_are_valid_openapi() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let admin = Description::admin(cluster.node(1)).await?;
        let directory = tempfile::tempdir()?;
        for (listener, description) in [("clients", Description::clients()), ("admin", &admin)] {
            let file = directory.path().join(format!("{listener}.json"));
            std::fs::write(&file, description.document().to_string())?;
            let output = tokio::process::Command::new("node")
                .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/conformance/openapi.js"))
                .arg(file)
                .output()
                .await
                .context("cannot run node: run `tests/run install`")?;
            let output_text = String::from_utf8_lossy(&output.stdout).into_owned();
            let errors = String::from_utf8_lossy(&output.stderr);
            ensure!(
                output.status.success(),
                "{listener}: {output_text}{errors}\nif something is missing, run `tests/run install`"
            );
        }
        Ok(())
    });
}

/// Fills in the parameters of an admin path.
fn filled(path: &str) -> String {
    let path = path.replace("{node}", "1").replace("{listener}", "admin").replace("{pin}", "1");
    let path = path.replace("{token}", "0000000000000001");
    path.replace("{stream}", "described/moves").replace("{policy}", "highest-id")
}

/// Every operation's response to a wrong or read-only token, and during startup.
async fn cover_auth_and_startup(coverage: &mut AdminCoverage) -> Result<()> {
    let token = "a token of this test";
    let cluster = headwater_harness::cluster!()
        .nodes(1)
        .each(move |settings| {
            let file = settings.data.with_extension("token");
            std::fs::write(&file, token).expect("write the token");
            settings.args.extend(["--admin-token-file".to_owned(), file.display().to_string()]);
            let file = settings.data.with_extension("read-token");
            std::fs::write(&file, "read-only").expect("write the token");
            settings.args.extend(["--admin-read-token-file".to_owned(), file.display().to_string()]);
            // Nothing listens there, so the node never finishes starting.
            settings.join = vec![format!("http://127.0.0.1:{}", ports::reserve())];
        })
        .prepare()
        .await?;
    let node = cluster.node(1);
    node.spawn()?;
    eventually("the admin listener", || async { node.admin().get("/health").await.map(|_| ()) }).await?;
    for fact in coverage.description.facts() {
        let Some((call, status @ ("401" | "403" | "503"))) = fact.rsplit_once(' ') else { continue };
        let (method, path) = call.split_once(' ').context("a method and a path")?;
        if path == "/health" {
            continue;
        }
        let bearer = match status {
            "401" => "Bearer nonsense".to_owned(),
            "403" => "Bearer read-only".to_owned(),
            _ => format!("Bearer {token}"),
        };
        let response =
            node.admin().request(method, &filled(path), |it| it.header("authorization", &bearer)).await?;
        coverage.record(method, &filled(path), response.expect(status.parse()?)?)?;
    }
    Ok(())
}

/// The admin document and the part of it that responses have covered.
struct AdminCoverage {
    description: Description,
    seen: Coverage,
}

impl AdminCoverage {
    async fn new(node: &Node) -> Result<Self> {
        Ok(Self { description: Description::admin(node).await?, seen: Coverage::default() })
    }

    /// Validates a response and records its facts.
    fn record(&mut self, method: &str, path: &str, response: Response) -> Result<Response> {
        let path = path.split('?').next().unwrap_or(path);
        self.seen.0.extend(self.description.verify(&Seen::of(method, path, &response))?);
        Ok(response)
    }

    /// Calls the admin API.
    async fn call(
        &mut self,
        node: &Node,
        status: u16,
        method: &str,
        path: &str,
        body: Value,
    ) -> Result<Value> {
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let response = node.admin().request(method, path, |it| it.body(text)).await?.expect(status)?;
        let response = self.record(method, path, response)?;
        Ok(response.json().unwrap_or_default())
    }
}

#[test]
fn admin_responses_match_the_document() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().slots(&[1, 0, 0]).start().await?;
        let node = cluster.node(2);
        let mut coverage = AdminCoverage::new(cluster.node(1)).await?;
        ensure!(coverage.description.facts().len() > 100, "the document is incomplete");
        cover_auth_and_startup(&mut coverage).await?;
        cover_blocked_upgrade(&mut coverage).await?;
        for path in ["/health", "/ready", "/metrics", "/admin/cluster", "/admin/nodes", "/admin/nodes/1"] {
            coverage.call(node, 200, "GET", path, Value::Null).await?;
        }
        for name in ["subscriptions", "access", "problems", "traffic", "events", "shipped-policies"] {
            coverage.call(node, 200, "GET", &format!("/admin/{name}"), Value::Null).await?;
        }
        for (status, path) in
            [(200, "/admin/top"), (400, "/admin/top?limit=0"), (200, "/admin/traffic/history")]
        {
            coverage.call(node, status, "GET", path, Value::Null).await?;
        }
        coverage.call(node, 400, "GET", "/admin/events?after=x", Value::Null).await?;
        coverage.call(node, 200, "GET", "/admin/upgrade", Value::Null).await?;
        coverage.call(node, 200, "POST", "/admin/upgrade/finalize", Value::Null).await?;
        for listener in ["clients", "admin"] {
            let path = format!("/admin/openapi/{listener}");
            let served = coverage.call(node, 200, "GET", &path, Value::Null).await?;
            let own = if listener == "admin" { &coverage.description } else { Description::clients() };
            ensure!(served == *own.document(), "the node serves another document");
        }
        coverage.call(node, 404, "GET", "/admin/openapi/nonsense", Value::Null).await?;
        cover_streams(&mut coverage, &cluster).await?;
        cover_policies(&mut coverage, node).await?;
        cover_defaults(&mut coverage, node).await?;
        cover_quotas(&mut coverage, node).await?;
        cover_labels(&mut coverage, node).await?;
        cover_holds(&mut coverage, node).await?;
        cover_pins(&mut coverage, node).await?;
        let purge = coverage.call(node, 200, "POST", "/admin/purge", json!({})).await?;
        coverage.call(node, 200, "POST", "/admin/purge", json!({ "index": purge["index"] })).await?;
        coverage.call(node, 400, "POST", "/admin/purge", json!({ "index": u32::MAX })).await?;
        coverage.call(node, 200, "GET", "/admin/erasure", Value::Null).await?;
        coverage.call(node, 200, "POST", "/admin/erasure", json!({ "deadline": "30d" })).await?;
        coverage.call(node, 400, "POST", "/admin/erasure", json!({ "deadline": "1h" })).await?;
        cover_tokens(&mut coverage, node).await?;
        cover_nodes(&mut coverage, &cluster).await?;
        let huge = Bytes::from(vec![b' '; 9 << 20]);
        for fact in coverage.description.facts() {
            let Some((call, "413")) = fact.rsplit_once(' ') else { continue };
            let (method, path) = call.split_once(' ').context("a method and a path")?;
            let (path, body) = (filled(path), huge.clone());
            let response = node.admin().request(method, &path, |it| it.body(body)).await?.expect(413)?;
            coverage.record(method, &path, response)?;
        }
        for fact in coverage.description.facts() {
            let Some((call, "412")) = fact.rsplit_once(' ') else { continue };
            let (method, path) = call.split_once(' ').context("a method and a path")?;
            let path = filled(path);
            let response = node.admin().request(method, &path, |it| it.header("if-match", "\"old\"")).await?;
            coverage.record(method, &path, response.expect(412)?)?;
            coverage.call(node, 400, method, &format!("{path}?dry_run=true"), Value::Null).await?;
        }
        coverage.call(node, 400, "POST", "/admin/state", json!({})).await?;
        coverage.call(node, 409, "POST", "/admin/state", json!({ "keep": 1 })).await?;
        let elsewhere = [
            // When the nodes' states differ and none has a majority.
            "POST /admin/state 200",
            "POST /admin/state 404",
            // When the cluster has the most tokens that it can store.
            "POST /admin/tokens 409",
            // Before cluster versions 15 and 23.
            "POST /admin/nodes/{node}/readmit 409",
            "POST /admin/pins/{pin} 409",
            "POST /admin/holds 409",
            "DELETE /admin/holds 409",
            "POST /admin/streams/{stream}/ttl 409",
            // When the metadata log has stopped.
            "GET /health 503",
            // For a stream that lost part of its WAL.
            "POST /admin/streams/{stream}/accept-loss 200",
            // When the policy cannot be evaluated.
            "POST /admin/policies/{policy}/simulate 409",
            "POST /admin/policies/{policy}/preview 409",
            "POST /admin/policies/{policy}/rehearse 409",
            // When a node does not respond for twenty seconds.
            "POST /admin/policies/activate 409",
            "POST /admin/policies/rollback 409",
        ];
        let missing = coverage.seen.missing(&coverage.description, &elsewhere);
        ensure!(missing.is_empty(), "documented but never returned: {missing:#?}");
        Ok(())
    });
}

#[test]
fn unknown_admin_paths_and_methods_are_problems() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).start().await?;
        let admin = cluster.node(1).admin();
        for (method, path, status, allow) in [
            ("POST", "/", 405, Some("GET, HEAD")),
            ("GET", "/admin", 404, None),
            ("GET", "/admin/", 404, None),
            ("GET", "/admin/nonsense", 404, None),
            ("GET", "/admin/nodes/1/2", 404, None),
            ("GET", "/streams", 404, None),
            ("GET", "/admin/nodes/", 400, None),
            ("GET", "/admin/nodes/%31", 400, None),
            ("GET", "/admin/streams/a/trim", 404, None),
            ("PUT", "/admin/cluster", 405, Some("GET")),
            ("HEAD", "/admin/cluster", 405, Some("GET")),
            ("PUT", "/admin/nodes/1", 405, Some("GET, POST, DELETE")),
            ("POST", "/admin/streams/a/b", 405, Some("GET")),
            ("PUT", "/admin/streams/trim", 405, Some("GET")),
            ("PATCH", "/admin/streams/a/accept-loss", 405, Some("GET, POST")),
            ("DELETE", "/admin/policies/activate", 405, Some("POST")),
            ("GET", "/admin/policies/mine", 405, Some("PUT, DELETE")),
        ] {
            let response = admin.request(method, path, |request| request).await?.expect(status)?;
            assert_eq!(response.header("allow"), allow, "{method} {path}");
            assert_eq!(response.header("content-type"), Some("application/problem+json"), "{method} {path}");
        }
        Ok(())
    });
}

async fn cover_blocked_upgrade(coverage: &mut AdminCoverage) -> Result<()> {
    let cluster = headwater_harness::cluster!().nodes(2).env("HEADWATER_FAULTS", "raft.bootstrap.v21=error");
    let cluster = cluster.arg("--voters", "1").slow_eviction().prepare().await?;
    cluster.start_all().await?;
    cluster.node(2).kill().await?;
    let problem = coverage.call(cluster.node(1), 409, "POST", "/admin/upgrade/finalize", Value::Null).await?;
    ensure!(problem["detail"].to_string().contains("node 2 is unreachable"), "{problem}");
    let status = coverage.call(cluster.node(1), 200, "GET", "/admin/upgrade", Value::Null).await?;
    ensure!(status["cluster_version"] == 22 && status["nodes"][1]["error"].is_string(), "{status}");
    Ok(())
}

async fn cover_streams(coverage: &mut AdminCoverage, cluster: &Cluster) -> Result<()> {
    let node = cluster.node(2);
    let stream = "/described/moves";
    for stream in [stream, "/described/stays"] {
        placed_stream(cluster, node, stream).await?;
    }
    coverage.call(node, 200, "GET", "/admin/streams?limit=1", Value::Null).await?;
    coverage.call(node, 400, "GET", "/admin/streams?limit=x", Value::Null).await?;
    coverage.call(node, 200, "GET", &format!("/admin/streams{stream}"), Value::Null).await?;
    coverage.call(node, 404, "GET", "/admin/streams/unknown", Value::Null).await?;
    coverage.call(node, 200, "POST", "/admin/tail", json!({ "stream": stream })).await?;
    coverage.call(node, 400, "POST", "/admin/tail", json!({ "stream": stream, "offset": "x" })).await?;
    coverage.call(node, 404, "POST", "/admin/tail", json!({ "stream": "/unknown" })).await?;
    coverage.call(node, 404, "POST", "/admin/streams/unknown/accept-loss", Value::Null).await?;
    for (change, right, wrong) in [
        ("trim", json!({ "keep": 0 }), json!({})),
        ("retention", json!({ "age": "7d" }), json!({ "age": "x" })),
        ("ttl", json!({ "ttl": "7d" }), json!({})),
    ] {
        let unknown = format!("/admin/streams/unknown/{change}");
        coverage.call(node, 404, "POST", &unknown, right.clone()).await?;
        let known = format!("/admin/streams{stream}/{change}");
        coverage.call(node, 400, "POST", &known, wrong).await?;
        coverage.call(node, 200, "POST", &known, right).await?;
    }
    coverage.call(node, 409, "POST", &format!("/admin/streams{stream}/accept-loss"), Value::Null).await?;

    coverage.call(node, 200, "POST", "/admin/nodes/2", json!({ "slots": 1 })).await?;
    let to = |stream: &str, node: u64| json!({ "stream": stream, "to": node });
    let pending = format!("/admin/transfer?stream={stream}");
    coverage.call(node, 400, "POST", "/admin/transfer", json!({})).await?;
    coverage.call(node, 404, "POST", "/admin/transfer", to("/unknown", 2)).await?;
    coverage.call(node, 409, "POST", "/admin/transfer", to(stream, 1)).await?;
    coverage.call(node, 400, "DELETE", "/admin/transfer", Value::Null).await?;
    coverage.call(node, 404, "DELETE", "/admin/transfer?stream=/unknown", Value::Null).await?;
    coverage.call(node, 409, "DELETE", &pending, Value::Null).await?;
    let source = cluster.node(1).admin();
    source.arm("transfer.pending", "pause").await?;
    coverage.call(node, 202, "POST", "/admin/transfer", to(stream, 2)).await?;
    coverage.call(node, 200, "DELETE", &pending, Value::Null).await?;
    source.arm("transfer.pending", "off").await?;

    coverage.call(node, 200, "GET", &format!("/admin/explain?stream={stream}"), Value::Null).await?;
    coverage.call(node, 400, "GET", "/admin/explain", Value::Null).await?;
    coverage.call(node, 404, "GET", "/admin/explain?stream=/unknown", Value::Null).await?;
    for (status, index) in [(200, ""), (400, "&index=last"), (404, "&index=0")] {
        let path = format!("/admin/explain/scenario?stream={stream}{index}");
        coverage.call(node, status, "GET", &path, Value::Null).await?;
    }
    coverage.call(node, 200, "GET", "/admin/balance", Value::Null).await?;
    coverage.call(node, 200, "POST", "/admin/rebalance/auto", json!({ "enabled": false })).await?;
    coverage.call(node, 400, "POST", "/admin/rebalance/auto", json!({})).await?;
    coverage.call(node, 400, "POST", "/admin/rebalance", json!({ "dry": 1 })).await?;
    coverage.call(node, 200, "POST", "/admin/rebalance", json!({ "dry_run": true })).await?;
    node.admin().arm("rebalance.move", "pause").await?;
    coverage.call(node, 202, "POST", "/admin/rebalance", json!({})).await?;
    coverage.call(node, 409, "POST", "/admin/rebalance", json!({})).await?;
    coverage.call(node, 200, "GET", "/admin/rebalance", Value::Null).await?;
    node.admin().arm("rebalance.move", "off").await
}

async fn cover_policies(coverage: &mut AdminCoverage, node: &Node) -> Result<()> {
    let policy = prebuilt("highest-id")?;
    for (status, name, component) in [
        (201, "highest-id", policy.clone()),
        (400, "no%20name", policy.clone()),
        (409, "least-ratio", policy),
        (422, "nonsense", Bytes::from_static(b"nonsense")),
    ] {
        let path = format!("/admin/policies/{name}");
        let response = node.admin().request("PUT", &path, |it| it.body(component)).await?.expect(status)?;
        coverage.record("PUT", &path, response)?;
    }
    coverage.call(node, 200, "POST", "/admin/policies/highest-id/simulate", json!({ "streams": 9 })).await?;
    coverage.call(node, 400, "POST", "/admin/policies/highest-id/simulate", json!({ "stream": 9 })).await?;
    coverage.call(node, 400, "POST", "/admin/policies/highest-id/simulate", json!({ "names": "x" })).await?;
    coverage.call(node, 422, "POST", "/admin/policies/highest-id/simulate", json!({ "config": "x" })).await?;
    coverage.call(node, 404, "POST", "/admin/policies/unknown/simulate", json!({})).await?;
    for (status, policy, request) in [
        (200, "highest-id", json!({})),
        (400, "highest-id", json!({ "streams": 9 })),
        (404, "unknown", json!({})),
        (422, "highest-id", json!({ "config": "x" })),
    ] {
        for action in ["preview", "rehearse"] {
            let path = format!("/admin/policies/{policy}/{action}");
            coverage.call(node, status, "POST", &path, request.clone()).await?;
        }
    }
    let component = prebuilt("rendezvous")?;
    node.admin().put_policy("renamed", component).await?.expect(201)?;
    for (status, name) in [(201, "highest-id"), (404, "unknown"), (409, "rendezvous")] {
        coverage.call(node, status, "POST", &format!("/admin/shipped-policies/{name}"), Value::Null).await?;
    }
    coverage.call(node, 200, "GET", "/admin/placements", Value::Null).await?;
    coverage.call(node, 200, "GET", "/admin/placements?scenario=true", Value::Null).await?;
    coverage.call(node, 400, "GET", "/admin/placements?scenario=maybe", Value::Null).await?;
    let digest = |digest: &str| json!({ "digest": digest });
    coverage.call(node, 200, "GET", "/admin/policies", Value::Null).await?;
    coverage.call(node, 400, "POST", "/admin/policies/activate", json!({})).await?;
    coverage.call(node, 404, "POST", "/admin/policies/activate", digest("unknown")).await?;
    const SHADOW: &str = "/admin/policies/shadow";
    for path in ["/admin/policies/activate", SHADOW] {
        coverage.call(node, 422, "POST", path, json!({ "digest": "highest-id", "config": "x" })).await?;
    }
    coverage.call(node, 200, "GET", "/admin/policy-failures", Value::Null).await?;
    coverage.call(node, 200, "GET", "/admin/policy-routes?limit=10", Value::Null).await?;
    coverage.call(node, 400, "GET", "/admin/policy-routes?limit=all", Value::Null).await?;
    for (status, name) in [(200, "highest-id"), (404, "unknown"), (409, "native")] {
        coverage.call(node, status, "GET", &format!("/admin/policies/{name}/component"), Value::Null).await?;
    }
    coverage
        .call(node, 400, "GET", "/admin/policies/native/component?config=a&config=b", Value::Null)
        .await?;
    coverage.call(node, 400, "POST", SHADOW, json!({})).await?;
    coverage.call(node, 404, "POST", SHADOW, digest("unknown")).await?;
    coverage.call(node, 409, "POST", SHADOW, digest("least-ratio")).await?;
    coverage.call(node, 200, "POST", SHADOW, digest("highest-id")).await?;
    coverage.call(node, 200, "GET", SHADOW, Value::Null).await?;
    coverage.call(node, 200, "DELETE", SHADOW, Value::Null).await?;
    coverage.call(node, 200, "GET", SHADOW, Value::Null).await?;
    coverage.call(node, 200, "POST", "/admin/policies/activate", digest("highest-id")).await?;
    coverage.call(node, 409, "DELETE", "/admin/policies/highest-id", Value::Null).await?;
    coverage.call(node, 400, "POST", "/admin/policies/rollback", json!({ "policy": 1 })).await?;
    coverage.call(node, 404, "POST", "/admin/policies/rollback", digest("unknown")).await?;
    coverage.call(node, 200, "POST", "/admin/policies/rollback", Value::Null).await?;
    // The previous policy cannot be removed either, so activate two others.
    for name in ["least-ratio", "native"] {
        coverage.call(node, 200, "POST", "/admin/policies/activate", digest(name)).await?;
    }
    coverage.call(node, 200, "DELETE", "/admin/policies/highest-id", Value::Null).await?;
    coverage.call(node, 404, "DELETE", "/admin/policies/highest-id", Value::Null).await?;
    Ok(())
}

async fn cover_holds(coverage: &mut AdminCoverage, node: &Node) -> Result<()> {
    headwater_harness::Client::new().create(node.url("/held/s")).await?;
    for (status, prefix) in [(400, "held"), (200, "/held/")] {
        coverage.call(node, status, "POST", "/admin/holds", json!({ "prefix": prefix })).await?;
    }
    for path in ["/admin/holds", "/admin/streams/held/s"] {
        coverage.call(node, 200, "GET", path, Value::Null).await?;
    }
    coverage.call(node, 409, "POST", "/admin/streams/held/s/trim", json!({ "keep": 0 })).await?;
    for (status, query) in [(400, ""), (404, "?prefix=/"), (200, "?prefix=/held/")] {
        coverage.call(node, status, "DELETE", &format!("/admin/holds{query}"), Value::Null).await?;
    }
    Ok(())
}

async fn cover_quotas(coverage: &mut AdminCoverage, node: &Node) -> Result<()> {
    for (status, request) in [
        (400, json!({ "prefix": "/a/" })),
        (400, json!({ "prefix": "/a/*", "streams": 1 })),
        (200, json!({ "prefix": "/", "each": true, "streams": 1000 })),
    ] {
        coverage.call(node, status, "POST", "/admin/quotas", request).await?;
    }
    for (status, path) in [(200, "/admin/quotas"), (200, "/admin/usage"), (400, "/admin/usage?prefix=a")] {
        coverage.call(node, status, "GET", path, Value::Null).await?;
    }
    for (status, query) in [(400, ""), (404, "?prefix=/"), (200, "?prefix=/&each=true")] {
        coverage.call(node, status, "DELETE", &format!("/admin/quotas{query}"), Value::Null).await?;
    }
    Ok(())
}

async fn cover_labels(coverage: &mut AdminCoverage, node: &Node) -> Result<()> {
    node.admin().put_policy("probe", prebuilt("probe")?).await?.expect(201)?;
    let refusing = json!({ "digest": "probe", "config": "place-label banned", "check": false });
    node.admin().activate_with(refusing).await?;
    headwater_harness::Client::new().create(node.url("/l/a/s")).await?;

    for (status, request) in [
        (400, json!({ "prefix": "/l/" })),
        (200, json!({ "prefix": "/l/a/", "set": { "plan": "pro" } })),
        (409, json!({ "prefix": "/l/a/", "set": { "banned": "yes" } })),
        (200, json!({ "prefix": "/l/a/", "set": { "banned": "yes" }, "force": true, "dry_run": true })),
    ] {
        coverage.call(node, status, "POST", "/admin/labels", request).await?;
    }
    for (status, path) in [(200, "/admin/labels?prefix=/l/&limit=1"), (400, "/admin/labels?prefix=l")] {
        coverage.call(node, status, "GET", path, Value::Null).await?;
    }
    node.admin().rollback().await.map(drop)
}

async fn cover_defaults(coverage: &mut AdminCoverage, node: &Node) -> Result<()> {
    for (status, request) in [
        (400, json!({ "prefix": "a/", "ttl": "1d" })),
        (400, json!({ "prefix": "/a/*", "ttl": "1d" })),
        (400, json!({ "prefix": "/a/", "ttl": "30" })),
        (400, json!({ "prefix": "/a/", "ttl": "0s" })),
        (400, json!({ "prefix": "/a/", "retain_bytes": 0 })),
        (400, json!({ "prefix": "/a/", "age": "1d" })),
        (200, json!({ "prefix": "/%61/", "ttl": "1d", "retain_bytes": 9 })),
    ] {
        coverage.call(node, status, "POST", "/admin/defaults", request).await?;
    }
    coverage.call(node, 200, "GET", "/admin/defaults", Value::Null).await?;
    for (status, query) in [(400, ""), (404, "?prefix=/a"), (200, "?prefix=/a/"), (404, "?prefix=/a/")] {
        coverage.call(node, status, "DELETE", &format!("/admin/defaults{query}"), Value::Null).await?;
    }
    Ok(())
}

async fn cover_pins(coverage: &mut AdminCoverage, node: &Node) -> Result<()> {
    let pin = coverage.call(node, 200, "POST", "/admin/pins", Value::Null).await?;
    let path = format!("/admin/pins/{}", pin["id"].as_str().context("no id")?);
    for (method, status) in [("POST", 200), ("DELETE", 200), ("POST", 404), ("DELETE", 200)] {
        coverage.call(node, status, method, &path, Value::Null).await?;
        coverage.call(node, 400, method, "/admin/pins/nonsense", Value::Null).await?;
    }
    Ok(())
}

async fn cover_tokens(coverage: &mut AdminCoverage, node: &Node) -> Result<()> {
    let valid =
        json!({ "prefixes": ["/a/"], "allow": ["read"], "name": "reader", "expires": "1d", "byte_rate": 9 });
    for (key, value) in [
        ("prefixes", json!(["a"])),
        ("allow", json!(["write"])),
        ("name", json!("a\nb")),
        ("expires", json!("0s")),
        ("byte_rate", json!(0)),
    ] {
        let mut invalid = valid.clone();
        invalid[key] = value;
        coverage.call(node, 400, "POST", "/admin/tokens", invalid).await?;
    }
    let token = coverage.call(node, 200, "POST", "/admin/tokens", valid).await?;
    coverage.call(node, 200, "GET", "/admin/tokens", Value::Null).await?;
    let path = format!("/admin/tokens/{}", token["id"].as_str().context("no id")?);
    for (status, path) in [(200, &*path), (404, &*path), (400, "/admin/tokens/nonsense")] {
        coverage.call(node, status, "DELETE", path, Value::Null).await?;
    }
    Ok(())
}

async fn cover_nodes(coverage: &mut AdminCoverage, cluster: &Cluster) -> Result<()> {
    let node = cluster.node(2);
    for method in ["GET", "POST", "DELETE"] {
        let body = || if method == "POST" { json!({ "slots": 1 }) } else { Value::Null };
        coverage.call(node, 400, method, "/admin/nodes/nonsense", body()).await?;
        coverage.call(node, 404, method, "/admin/nodes/9", body()).await?;
    }
    // A live node would register again at once.
    cluster.node(3).kill().await?;
    coverage.call(node, 200, "DELETE", "/admin/nodes/3", Value::Null).await?;
    coverage.call(node, 409, "DELETE", "/admin/nodes/3", Value::Null).await?;
    coverage.call(node, 409, "POST", "/admin/nodes/1/remove", Value::Null).await?;
    coverage.call(node, 200, "POST", "/admin/nodes/3/remove", Value::Null).await?;
    coverage.call(node, 200, "GET", "/admin/nodes/3", Value::Null).await?;
    coverage.call(node, 409, "POST", "/admin/nodes/3", json!({ "slots": 1 })).await?;
    coverage.call(node, 200, "POST", "/admin/nodes/3/readmit", Value::Null).await?;
    for action in ["remove", "readmit"] {
        coverage.call(node, 400, "POST", &format!("/admin/nodes/nonsense/{action}"), Value::Null).await?;
        coverage.call(node, 404, "POST", &format!("/admin/nodes/9/{action}"), Value::Null).await?;
    }
    Ok(())
}
