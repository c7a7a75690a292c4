//! The programs in `docs/examples`, and the fixture in `docs/testing.md`. A node that dies owns the program's
//! streams and is the first that it knows.

use crate::program::Program;
use crate::shell::Shell;
use anyhow::{Context, Result, bail, ensure};
use headwater_harness::{Cluster, Node, eventually, ports, run};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::path::Path;

// Compiled in, because cargo does not build examples for a single test.
#[allow(dead_code, reason = "`main` only parses arguments")]
#[path = "../../docs/examples/failover.rs"]
mod failover;

/// Starts three nodes, of which only the first gets streams. SSE responses end after a second.
async fn start() -> Result<(Cluster, Vec<String>)> {
    let cluster = headwater_harness::cluster!().slots(&[1, 0, 0]).arg("--sse-life", "1s").start().await?;
    let urls = cluster.nodes().iter().map(Node::base).collect();
    Ok((cluster, urls))
}

/// Lets the second node take over from the first.
async fn add_successor(cluster: &Cluster) -> Result<()> {
    cluster.node(2).admin().set_node(2, &json!({ "slots": 1 })).await.map(drop)
}

/// Kills the owner of `stream` while a program counts on it, and checks what it printed and stored.
async fn counts_through_failover(
    cluster: &Cluster,
    stream: &str,
    printed: impl Fn() -> Vec<Value>,
) -> Result<()> {
    let progress = async || {
        let goal = printed().len() + 5;
        eventually("five more numbers", || async {
            ensure!(printed().len() >= goal, "{:?}", printed());
            Ok(())
        })
        .await
    };
    progress().await?;
    add_successor(cluster).await?;
    let owner = cluster.agreed_owner(stream).await?;
    cluster.node(owner).kill().await?;
    progress().await?;

    let printed = printed();
    let stored = cluster.client().get(cluster.other_than(owner)?.url(stream)).follow().await?.json()?;
    let stored = stored.as_array().context("no messages")?;
    ensure!(stored.iter().zip(1_u64..).all(|(stored, number)| *stored == number), "stored {stored:?}");
    ensure!(stored.starts_with(&printed), "printed {printed:?}");
    Ok(())
}

#[test]
fn the_python_program_survives_a_failover() {
    run(async {
        let (cluster, urls) = start().await?;
        let urls: Vec<_> = urls.iter().map(String::as_str).collect();
        let mut program = Program::python("../../docs/examples/failover.py", &urls)?;
        program.wait_for("a second SSE response", |lines| (lines.len() > 10).then_some(())).await?;
        counts_through_failover(&cluster, "/examples/python", || program.lines()).await
    });
}

#[test]
fn the_rust_program_survives_a_failover() {
    run(async {
        let (cluster, urls) = start().await?;
        let printed = RefCell::new(Vec::new());
        tokio::select! {
            result = failover::run(&urls, |number| printed.borrow_mut().push(json!(number))) => {
                bail!("the program ended: {result:?}")
            }
            result = counts_through_failover(&cluster, "/examples/rust", || printed.borrow().clone()) => result,
        }
    });
}

#[test]
fn the_pytest_fixture_ends_while_forked_workers_live() {
    run(async {
        let dir = tempfile::tempdir()?;
        let arguments = [env!("CARGO_BIN_EXE_headwater"), dir.path().to_str().context("invalid path")?];
        assert_eq!(Program::python("pytest_fixture.py", &arguments)?.result().await?, "passed");
        Ok(())
    });
}

/// Runs the chat's command, without its `npm install`.
fn start_chat(nodes: &[String], port: u16) -> Result<Shell> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let modules = root.join("docs/examples/chat/node_modules");
    ensure!(modules.exists(), "{} is missing: run `tests/run install`", modules.display());
    let script = format!("npm start --prefix docs/examples/chat --ignore-scripts {}", nodes.join(" "));
    Shell::start(&script, root, &[("PORT", port.to_string()), ("npm_config_update_notifier", "false".into())])
}

#[test]
fn the_chat_resumes_a_reply_after_a_reload_and_a_failover() {
    run(async {
        let (cluster, urls) = start().await?;
        let port = ports::reserve();
        let chat = start_chat(&urls, port)?;
        chat.prints("The chat is at").await?;
        let message = |n| json!({ "time": 0, "author": "Ada", "text": format!("message {n}") });
        // The page skips the first item, which is not a message.
        let history: Value = std::iter::once(Value::Null).chain((0..120).map(message)).collect();
        let append = cluster.client().post(cluster.url(1, "/chat/room")).content_type("application/json");
        append.body(history.to_string()).follow().await?.expect(204)?;
        let mut page = Program::node("chat.js", &[&format!("http://127.0.0.1:{port}/")])?;
        let printed =
            |key: &'static str| move |lines: &[Value]| lines.iter().find_map(|it| it.get(key)).map(drop);
        page.wait_for("a reload during a reply", printed("kill")).await?;
        add_successor(&cluster).await?;
        cluster.node(1).kill().await?;
        page.signal().await?;
        page.wait_for("the end of the reply", printed("done")).await.with_context(|| chat.output())?;
        page.result().await.map(drop)
    });
}

#[test]
fn the_chat_says_how_to_start_a_missing_cluster() {
    run(async {
        let mut chat = start_chat(&[format!("http://127.0.0.1:{}", ports::reserve())], ports::reserve())?;
        let status = chat.exit().await?;
        ensure!(!status.success() && chat.output().contains("Start `headwater dev`"), "{}", chat.output());
        Ok(())
    });
}
