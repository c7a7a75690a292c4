//! Runs the official suite against one address. Every test must pass, and none may be skipped. A test that
//! contradicts the specification is listed in `exceptions.toml` and must fail.

use anyhow::{Context, Result, ensure};
use headwater_harness::openapi::{Description, Seen};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// How many tests this version of the suite has.
const TESTS: usize = 338;

/// Name prefixes of the tests that have their own deadlines.
const TIMED: [&str; 6] = [
    // Streams with a TTL of two seconds are used after one and a half.
    "TTL Expiration Behavior",
    "Fork - TTL and Expiry",
    // Readers time out after two or three seconds.
    "Offset Validation and Resumability should support offset=now with SSE",
    "SSE Mode",
    "Fork - Live Modes",
    // Leases last one second.
    "Reserved subscription APIs",
];

/// The file of responses that the suite received.
const RESPONSES: &str = "responses.jsonl";

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conformance")
}

/// Runs the suite against `url`, with its output in `scratch` and `variables` added to its environment. The
/// machine may be too slow for a timed test, so those that fail are retried once, on their own.
/// `undescribed` is a header that responses may have although the OpenAPI document does not.
pub async fn passes(
    url: &str,
    scratch: &Path,
    variables: &[(&str, &str)],
    undescribed: Option<&str>,
) -> Result<()> {
    let report = run_vitest(url, scratch, variables, &[]).await?;
    let mut tests = tests(&report);
    let is_late = |test: &&Test| test.status == "failed" && TIMED.iter().any(|it| test.name.starts_with(it));
    let late: Vec<String> = tests.iter().filter(is_late).map(|test| test.name.clone()).collect();
    if !late.is_empty() {
        println!("RETRY: these timed tests failed and run once more: {late:#?}");
        let again = self::tests(&run_vitest(url, scratch, variables, &late).await?);
        tests.retain(|test| !late.contains(&test.name));
        tests.extend(again.into_iter().filter(|test| late.contains(&test.name)));
    }
    check_report(&report, &tests)?;
    check_responses(&std::fs::read_to_string(scratch.join(RESPONSES))?, undescribed)
}

/// Runs the named tests, or all if `names` is empty. Returns the report.
async fn run_vitest(
    url: &str,
    scratch: &Path,
    variables: &[(&str, &str)],
    names: &[String],
) -> Result<Value> {
    let vitest = directory().join("../node_modules/vitest/vitest.mjs");
    ensure!(vitest.exists(), "the official suite is not installed: run `tests/run install`");
    let report = scratch.join("conformance.json");
    // A regular expression with a dot for each special character. An empty pattern matches every name.
    let plain = |name: &String| name.replace(|c: char| !c.is_alphanumeric(), ".");
    let only = names.iter().map(plain).collect::<Vec<_>>().join("|");
    let output = tokio::process::Command::new("node")
        .arg(vitest)
        .args(["run", "--reporter=json", "--outputFile"])
        .arg(&report)
        .args(["--testNamePattern", &format!("^({only})")])
        .current_dir(directory())
        .env("HEADWATER_URL", url)
        .env("HEADWATER_RESPONSES", scratch.join(RESPONSES))
        .envs(variables.iter().copied())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .context("cannot run node: run `tests/run install`")?;
    let text = std::fs::read_to_string(&report).with_context(|| {
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        format!("the suite left no report: {printed}")
    })?;
    Ok(serde_json::from_str(&text)?)
}

struct Test {
    name: String,
    status: String,
    why: String,
}

/// The tests in a vitest report.
fn tests(report: &Value) -> Vec<Test> {
    let files = report["testResults"].as_array().into_iter().flatten();
    let all = files.flat_map(|file| file["assertionResults"].as_array().into_iter().flatten());
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    all.map(|test| Test {
        name: text(&test["fullName"]),
        status: text(&test["status"]),
        why: text(&test["failureMessages"][0]).lines().next().unwrap_or_default().to_owned(),
    })
    .collect()
}

/// The names of the tests that must fail.
fn exceptions() -> Result<BTreeSet<String>> {
    let text = std::fs::read_to_string(directory().join("exceptions.toml"))?;
    let file: toml::Table = text.parse()?;
    let listed = file.get("exception").and_then(|list| list.as_array()).into_iter().flatten();
    let mut names = BTreeSet::new();
    for exception in listed {
        let value = |key: &str| {
            let text = exception.get(key).and_then(|value| value.as_str()).filter(|text| !text.is_empty());
            text.with_context(|| format!("exceptions.toml: {exception:?} has no `{key}`"))
        };
        value("paragraph")?;
        value("ours")?;
        names.insert(value("test")?.to_owned());
    }
    Ok(names)
}

fn check_report(report: &Value, tests: &[Test]) -> Result<()> {
    let exceptions = exceptions()?;
    let with = |passed: bool, excepted: bool| -> Vec<String> {
        let wrong = tests.iter().filter(|test| (test.status == "passed") == passed);
        let wrong = wrong.filter(|test| exceptions.contains(&test.name) == excepted);
        wrong.map(|test| format!("{}: {}\n    {}", test.status, test.name, test.why)).collect()
    };
    let (failed, fixed) = (with(false, false), with(true, true));
    let passed = tests.iter().filter(|test| test.status == "passed").count();
    println!("{passed} of {} tests passed, {} exceptions", tests.len(), exceptions.len());
    ensure!(failed.is_empty(), "these tests failed:\n{}", failed.join("\n"));
    ensure!(fixed.is_empty(), "these tests pass now: remove them from exceptions.toml\n{}", fixed.join("\n"));
    let known = |name: &String| tests.iter().any(|test| test.name == *name);
    let unknown: Vec<_> = exceptions.iter().filter(|name| !known(name)).collect();
    ensure!(unknown.is_empty(), "exceptions.toml names tests that the suite does not have: {unknown:?}");
    let files = report["testResults"].as_array().into_iter().flatten();
    let errors: Vec<_> = files.filter_map(|file| file["message"].as_str()).collect();
    ensure!(tests.len() == TESTS, "{} tests ran, expected {TESTS}: {}", tests.len(), errors.join("\n"));
    Ok(())
}

/// Checks every response that the suite received against the OpenAPI document.
fn check_responses(responses: &str, undescribed: Option<&str>) -> Result<()> {
    let mut wrong = BTreeSet::new();
    for line in responses.lines() {
        let response: Value = serde_json::from_str(line)?;
        let text = |key: &str| response[key].as_str().unwrap_or_default();
        let headers = response["headers"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let headers = headers.filter(|name| Some(*name) != undescribed);
        let status = response["status"].as_u64().and_then(|status| u16::try_from(status).ok()).unwrap_or(0);
        let (method, path) = (text("method"), text("path"));
        let seen = Seen { method, path, status, headers: headers.map(str::to_owned).collect(), json: None };
        if let Err(error) = Description::clients().verify(&seen) {
            wrong.insert(format!("{error:#}"));
        }
    }
    ensure!(responses.lines().count() > 1_000, "only {} responses were recorded", responses.lines().count());
    let wrong: Vec<String> = wrong.into_iter().take(20).collect();
    ensure!(wrong.is_empty(), "responses missing from host/protocol/src/openapi.json:\n{}", wrong.join("\n"));
    Ok(())
}
