//! The TypeScript client, its guide and the chat example. The scripts start their own servers.

use crate::program::Program;
use crate::shell::Shell;
use anyhow::{Context, Result, ensure};
use headwater_harness::{ports, run, tools};
use std::path::Path;

/// Runs a script, which prints a line for each step and `"passed"` at its end.
pub async fn check(script: &str, extra: &[&str]) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().to_str().context("invalid path")?;
    let server_port = ports::reserve().to_string();
    let app_port = ports::reserve().to_string();
    let binary = tools::release_binary().unwrap_or_else(|| env!("CARGO_BIN_EXE_headwater").into());
    let binary = binary.to_str().context("invalid path")?;
    let arguments = [&[binary, path, &server_port, &app_port], extra].concat();
    let mut program = Program::node(script, &arguments)?;
    // The timeout applies to each step.
    let mut index = 0;
    while program.wait_for("the next step", |lines| lines.get(index).cloned()).await? != "passed" {
        index += 1;
    }
    program.signal().await?;
    program.result().await.map(drop)
}

/// Runs a script that also drives the Python client.
pub async fn check_both_clients(script: &str, extra: &[&str]) -> Result<()> {
    let python = tools::python()?;
    let python = python.to_str().context("invalid path")?;
    check(script, &[&[python], extra].concat()).await
}

#[test]
fn the_client_writes_reads_and_stops() {
    run(check("replies/library.js", &[]));
}

#[test]
fn the_adapter_works_with_ai_sdk_6() {
    run(check("replies/adapter.js", &["6"]));
}

#[test]
fn the_adapter_works_with_ai_sdk_7() {
    run(check("replies/adapter.js", &["7"]));
}

#[test]
fn the_client_keeps_the_contract() {
    run(check("replies/contract.js", &[]));
}

#[test]
fn the_client_batches_and_falls_back() {
    run(check("replies/sender.js", &[]));
}

#[test]
fn the_client_reads_through_the_connection_pool_of_node() {
    run(check("replies/pool.js", &[]));
}

#[test]
fn the_client_leaves_a_silent_node_that_offers_http2() {
    run(check("replies/tls.js", &[]));
}

#[test]
fn copies_and_lost_responses_lose_and_double_nothing() {
    run(check("replies/accidents.js", &[]));
}

#[test]
fn batches_survive_proxies_and_freezes() {
    run(check("replies/batches.js", &[]));
}

#[test]
fn the_client_works_in_react_native_on_a_slow_loop_and_with_tracing() {
    run(check("replies/surroundings.js", &[]));
}

#[test]
fn the_client_works_without_the_extensions() {
    run(check("replies/fallback.js", &[]));
}

#[test]
fn a_hundred_replies_are_exact_after_a_kill_of_their_owner() {
    run(check_both_clients("replies/kills.js", &["owner"]));
}

#[test]
fn a_hundred_replies_are_exact_after_a_kill_of_the_writers_node() {
    run(check_both_clients("replies/kills.js", &["entry"]));
}

#[test]
fn a_hundred_replies_are_exact_after_a_kill_of_their_container() {
    run(check_both_clients("replies/kills.js", &["container"]));
}

#[test]
#[ignore = "long"]
fn a_hundred_replies_are_exact_after_an_upgrade_from_the_previous_release() {
    run(async {
        let previous = std::env::var("HEADWATER_TEST_PREVIOUS_BINARY");
        let previous = previous.context("no released binary: use `tests/run long upgrade`")?;
        let node_ports: Vec<String> = (0..9).map(|_| ports::reserve().to_string()).collect();
        let mut arguments = vec![previous.as_str()];
        arguments.extend(node_ports.iter().map(String::as_str));
        check_both_clients("replies/upgrade.js", &arguments).await
    });
}

#[test]
fn chromium_reads_through_broken_connections_and_expired_urls() {
    run(check("replies/browser.js", &[]));
}

#[test]
fn chromium_follows_the_guide() {
    run(check("replies/guide.js", &[]));
}

#[test]
fn chromium_uses_the_chat_example() {
    run(check("chat.js", &[]));
}

#[test]
fn the_chat_says_how_to_start_a_missing_cluster() {
    run(async {
        // Without `prestart`, which installs packages.
        let script = format!(
            "npm start --prefix docs/examples/chat --ignore-scripts http://127.0.0.1:{}",
            ports::reserve()
        );
        let variables = [("npm_config_update_notifier", "false".to_owned())];
        let mut chat = Shell::start(&script, Path::new(env!("CARGO_MANIFEST_DIR")), &variables)?;
        let status = chat.exit().await?;
        ensure!(!status.success() && chat.output().contains("Start `headwater dev`"), "{}", chat.output());
        Ok(())
    });
}
