//! The cases that the TypeScript and Python clients run too. See `tests/clients/contract/README.md`.

use crate::mock::{BREAK, Network};
use crate::{Client, CloseReason, Error, ErrorKind, Result, Stream};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

const CASES: &str = include_str!("../../../tests/clients/contract/cases.json");
const HOSTS: [&str; 2] = ["one.test", "two.test"];

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// The entry of a mock's script.
fn script_entry(response: &Value) -> String {
    if response == "lost" {
        return BREAK.to_owned();
    }
    let mut entry = format!("{} X", response["status"]);
    for (name, value) in response["headers"].as_object().into_iter().flatten() {
        write!(entry, "\r\n{name}: {}", text(value)).unwrap();
    }
    entry += "\r\n\r\n";
    if let Some(json) = response.get("json") {
        entry += &json.to_string();
    }
    entry += response["text"].as_str().unwrap_or_default();
    for result in items(&response["results"]) {
        writeln!(entry, "{result}").unwrap();
    }
    entry
}

fn check_request(name: &str, host: &str, seen: &str, expected: &Value) {
    let (head, body) = seen.split_once("\r\n\r\n").unwrap();
    let line = text(&expected["line"]).replace(&format!("http://{host}"), "");
    assert!(head.starts_with(&format!("{line} HTTP/1.1")), "{name}: expected {line}, got {head}");

    for (header, value) in expected["headers"].as_object().into_iter().flatten() {
        let prefix = format!("{header}: ");
        assert_eq!(head.lines().find_map(|line| line.strip_prefix(&prefix)), value.as_str(), "{name}");
    }
    if let Some(expected) = expected["body"].as_str() {
        assert_eq!(body, expected, "{name}");
    }
    if let Some(expected) = expected.get("streams") {
        let entries = body.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let streams: Value = entries.map(|entry| entry["stream"].clone()).collect();
        assert_eq!(&streams, expected, "{name}");
    }
}

/// Errors have kinds instead of codes.
fn check_outcome(name: &str, result: &Result<Value>, expected: &Value) {
    let error = match result {
        Ok(outcome) => return assert_eq!(outcome, expected, "{name}"),
        Err(error) => error,
    };
    let kind = match expected["code"].as_str() {
        Some("not-found" | "deleted") => ErrorKind::NotFound,
        Some("closed") => ErrorKind::Closed,
        Some("rate-limited") => ErrorKind::TooManyRequests,
        Some("token-invalid") => ErrorKind::Unauthorized,
        Some("bad-response") => ErrorKind::InvalidResponse,
        Some("http-404" | "http-501" | "http-507") => ErrorKind::Unavailable,
        _ => panic!("{name}: expected {expected}, got {error}"),
    };
    assert_eq!(error.kind(), kind, "{name}: {error}");
    assert_eq!(error.status().map(u64::from), expected["status"].as_u64(), "{name}: {error}");
}

fn json_stream(client: &Client, name: &str) -> Stream {
    client.stream(name).with_content_type("application/json")
}

async fn call(stream: &Stream, method: &str) -> Result<Value> {
    match method {
        "append" => {
            let producer = stream.producer().await?;
            producer.send("1").await?;
            producer.flush().await?;
        }
        "stop" => {
            let closure = stream.close_with(Some(CloseReason::Stopped)).await?;
            return Ok(json!({ "reason": closure.reason.as_ref().map_or("completed", CloseReason::as_str) }));
        }
        "delete" => stream.delete().await?,
        _ => panic!("unknown call {method}"),
    }
    Ok(json!({}))
}

async fn run_rounds(name: &str, client: &Client, rounds: &Value) {
    for round in items(rounds) {
        let mut batch = client.batch();
        for stream in items(&round["streams"]) {
            batch.append(&json_stream(client, text(stream)), "[1]");
        }
        for (stream, result) in items(&round["streams"]).zip(batch.send().await) {
            let expected = round["errors"].get(text(stream)).cloned().unwrap_or_else(|| json!({}));
            check_outcome(name, &result.map(|_| json!({})), &expected);
        }
    }
}

/// Returns the client, and the messages of its observer.
fn build_client(network: &Network, case: &Value) -> (Client, Arc<Mutex<Vec<String>>>) {
    let retry_for = Duration::from_secs_f64(case["options"]["retry_for"].as_f64().unwrap_or(3600.0));
    let reports = Arc::new(Mutex::new(Vec::new()));
    let observed = reports.clone();
    let mut builder = Client::builder("http://one.test")
        .node("http://two.test")
        .env(network.env())
        .retry_timeout(retry_for)
        .reconnect_timeout(retry_for)
        .on_retry(move |error: &Error, _| observed.lock().push(error.to_string()));

    if let Some(tokens) = case["tokens"].as_array() {
        let tokens = Mutex::new(tokens.clone().into_iter());
        builder = builder.token_provider(move || {
            let token = tokens.lock().next().map(|token| text(&token).to_owned());
            std::future::ready(token.ok_or("no more tokens"))
        });
    }
    (builder.build().unwrap(), reports)
}

async fn run(case: &Value) {
    let name = text(&case["name"]);
    let network = Network::new();
    let mut servers = Vec::new();
    for host in HOSTS {
        let is_for_host = |exchange: &&Value| text(&exchange["request"]["line"]).contains(host);
        let exchanges: Vec<_> = items(&case["exchanges"]).filter(is_for_host).collect();
        let script: Vec<_> = exchanges.iter().map(|exchange| script_entry(&exchange["response"])).collect();
        let requests = network.serve(host, &script.iter().map(String::as_str).collect::<Vec<_>>()).await;
        servers.push((host, exchanges, requests));
    }

    let (client, reports) = build_client(&network, case);
    let stream = json_stream(&client, "/a");
    if case["creates_first"] == true {
        stream.create("application/json").await.unwrap();
    }
    match text(&case["call"]) {
        "batch" => run_rounds(name, &client, &case["rounds"]).await,
        method => check_outcome(name, &call(&stream, method).await, &case["outcome"]),
    }

    for (host, exchanges, requests) in servers {
        let seen = requests.all();
        assert_eq!(seen.len(), exchanges.len(), "{name}: {seen:?}");
        for (request, exchange) in seen.iter().zip(exchanges) {
            check_request(name, host, request, &exchange["request"]);
        }
    }
    let warnings = reports.lock().iter().filter(|report| report.contains("go alone")).count();
    assert_eq!(warnings, items(&case["warnings"]).count(), "{name}");
}

#[tokio::test(start_paused = true)]
async fn the_client_keeps_the_contract() {
    let cases: Vec<Value> = serde_json::from_str(CASES).unwrap();
    let applies = |case: &&Value| case["call"] != "write" && case.get("not_in_rust").is_none();
    let cases: Vec<_> = cases.iter().filter(applies).collect();
    assert!(cases.len() > 20);
    for case in cases {
        run(case).await;
    }
}
