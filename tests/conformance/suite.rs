//! Runs the official suite against one address. Every test of it must pass, none may be skipped; one that
//! contradicts the specification stands in `exceptions.toml`, and must fail.

use anyhow::{Context, Result, ensure};
use headwater_harness::openapi::{Description, Seen};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// How many tests this version of the suite has.
const TESTS: usize = 338;

/// How the names of those tests begin that say themselves how fast everything has to go.
const TIMED: [&str; 6] = [
    // Streams that last for two seconds are used after one and a half.
    "TTL Expiration Behavior",
    "Fork - TTL and Expiry",
    // Who reads gives up after two or three seconds.
    "Offset Validation and Resumability should support offset=now with SSE",
    "SSE Mode",
    "Fork - Live Modes",
    // Leases last for a second.
    "Reserved subscription APIs",
];

/// The answers that it got.
const ANSWERS: &str = "answers.jsonl";

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/conformance")
}

/// Runs the suite against `url`. What it leaves goes into `scratch`. The machine may have been too slow for a timed
/// test: what failed of them runs again, by itself, and counts then. `variables` are added to its environment.
pub async fn passes(url: &str, scratch: &Path, variables: &[(&str, &str)]) -> Result<()> {
    let report = ran(url, scratch, variables, &[]).await?;
    let mut tests = tests(&report);
    let is_late = |test: &&Test| test.status == "failed" && TIMED.iter().any(|it| test.name.starts_with(it));
    let late: Vec<String> = tests.iter().filter(is_late).map(|test| test.name.clone()).collect();
    if !late.is_empty() {
        println!("RETRY: these timed tests failed and run once more: {late:#?}");
        let again = self::tests(&ran(url, scratch, variables, &late).await?);
        tests.retain(|test| !late.contains(&test.name));
        tests.extend(again.into_iter().filter(|test| late.contains(&test.name)));
    }
    judge(&report, &tests)?;
    described(&std::fs::read_to_string(scratch.join(ANSWERS))?)
}

/// Runs the tests of these names, or all; the report.
async fn ran(url: &str, scratch: &Path, variables: &[(&str, &str)], names: &[String]) -> Result<Value> {
    let vitest = folder().join("../node_modules/vitest/vitest.mjs");
    ensure!(vitest.exists(), "the official suite is not installed: run `tests/run install`");
    let report = scratch.join("conformance.json");
    // A regular expression, in which a dot stands for any character; every name begins with nothing.
    let plain = |name: &String| name.replace(|c: char| !c.is_alphanumeric(), ".");
    let only = names.iter().map(plain).collect::<Vec<_>>().join("|");
    let output = tokio::process::Command::new("node")
        .arg(vitest)
        .args(["run", "--reporter=json", "--outputFile"])
        .arg(&report)
        .args(["--testNamePattern", &format!("^({only})")])
        .current_dir(folder())
        .env("HEADWATER_URL", url)
        .env("HEADWATER_ANSWERS", scratch.join(ANSWERS))
        .envs(variables.iter().copied())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .context("cannot run node: run `tests/run install`")?;
    let text = std::fs::read_to_string(&report).with_context(|| {
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        format!("the suite left no report: {said}")
    })?;
    Ok(serde_json::from_str(&text)?)
}

struct Test {
    name: String,
    status: String,
    why: String,
}

/// The tests of a report of vitest.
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
    let text = std::fs::read_to_string(folder().join("exceptions.toml"))?;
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

fn judge(report: &Value, tests: &[Test]) -> Result<()> {
    let exceptions = exceptions()?;
    let with = |passed: bool, excepted: bool| -> Vec<String> {
        let wrong = tests.iter().filter(|test| (test.status == "passed") == passed);
        let wrong = wrong.filter(|test| exceptions.contains(&test.name) == excepted);
        wrong.map(|test| format!("{}: {}\n    {}", test.status, test.name, test.why)).collect()
    };
    let (failed, healed) = (with(false, false), with(true, true));
    let passed = tests.iter().filter(|test| test.status == "passed").count();
    println!("{passed} of {} tests passed, {} exceptions", tests.len(), exceptions.len());
    ensure!(failed.is_empty(), "these do not pass:\n{}", failed.join("\n"));
    ensure!(healed.is_empty(), "these pass now: take them off exceptions.toml\n{}", healed.join("\n"));
    let known = |name: &String| tests.iter().any(|test| test.name == *name);
    let unknown: Vec<_> = exceptions.iter().filter(|name| !known(name)).collect();
    ensure!(unknown.is_empty(), "exceptions.toml names tests that the suite does not have: {unknown:?}");
    let files = report["testResults"].as_array().into_iter().flatten();
    let trouble: Vec<_> = files.filter_map(|file| file["message"].as_str()).collect();
    ensure!(tests.len() == TESTS, "{} tests ran, expected {TESTS}: {}", tests.len(), trouble.join("\n"));
    Ok(())
}

/// Whether every answer that the suite got is one that the description has.
fn described(answers: &str) -> Result<()> {
    let mut wrong = BTreeSet::new();
    for line in answers.lines() {
        let answer: Value = serde_json::from_str(line)?;
        let text = |key: &str| answer[key].as_str().unwrap_or_default();
        let headers = answer["headers"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let status = answer["status"].as_u64().and_then(|status| u16::try_from(status).ok()).unwrap_or(0);
        let (method, path) = (text("method"), text("path"));
        let seen = Seen { method, path, status, headers: headers.map(str::to_owned).collect(), json: None };
        if let Err(error) = Description::clients().judge(&seen) {
            wrong.insert(format!("{error:#}"));
        }
    }
    ensure!(answers.lines().count() > 1_000, "only {} answers were recorded", answers.lines().count());
    let wrong: Vec<String> = wrong.into_iter().take(20).collect();
    ensure!(
        wrong.is_empty(),
        "answers that host/protocol/src/openapi.json does not have:\n{}",
        wrong.join("\n")
    );
    Ok(())
}
