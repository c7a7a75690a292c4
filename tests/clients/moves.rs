//! The official clients, while their streams move and the owner is killed: each record once, in order,
//! whether the node that they ask redirects or forwards.

use crate::common::{ENTRY, FORWARDS, move_all, start_both_ways};
use crate::program::Program;
use anyhow::{Result, ensure};
use headwater_harness::{Cluster, run};
use serde_json::{Value, json};

/// A client with the stream that it works on.
struct Client {
    stream: String,
    program: Program,
}

impl Client {
    /// How far both of its readers are.
    fn seen(lines: &[Value]) -> u64 {
        let last = |live: &str| {
            let line = lines.iter().rev().find(|line| line["reader"] == live)?;
            line["seen"].as_u64()
        };
        last("sse").unwrap_or(0).min(last("long-poll").unwrap_or(0))
    }

    /// Waits until both readers have seen that many more.
    async fn gets_on(&mut self, more: u64) -> Result<()> {
        let goal = Client::seen(&self.program.lines()) + more;
        let what = format!("both readers at {goal}");
        self.program.says(&what, |lines| (Client::seen(lines) >= goal).then_some(())).await
    }

    /// Each reader has each number once and in order; the kept offset leads to the rest.
    async fn judge(mut self, cluster: &Cluster) -> Result<u64> {
        self.program.signal().await?;
        let result = self.program.result().await?;
        let written = result["written"].as_u64().unwrap_or(0);
        let numbers = |from: u64| json!((from..written).collect::<Vec<_>>());
        for reader in ["sse", "poll"] {
            ensure!(result[reader] == numbers(0), "{} over {reader}: {result}", self.stream);
        }
        let behind = result["behind"].as_u64().unwrap_or(0);
        ensure!(behind > 0 && result["again"] == numbers(behind), "read again: {result}");
        for node in cluster.running() {
            let read = cluster.client().read_all(&node.url(&self.stream)).await?;
            let read: Value = serde_json::from_slice(&read)?;
            ensure!(read == numbers(0), "node {} gives {read}", node.id());
        }
        println!("{}: {written} records, {} connections broke", self.stream, result["broken"]);
        Ok(result["broken"].as_u64().unwrap_or(0))
    }
}

/// Starts a client at both entries, moves their streams to one node and to the other, and kills that one.
/// How many connections broke for the client that asked the node that forwards.
async fn survives(start: impl Fn(&str) -> Result<Program>) -> Result<u64> {
    let cluster = start_both_ways().await?;
    let mut clients = Vec::new();
    let streams = ["/clients/redirected", "/clients/forwarded"].map(str::to_owned);
    for (entry, stream) in [ENTRY, FORWARDS].into_iter().zip(&streams) {
        let program = start(&cluster.url(entry, stream))?;
        clients.push(Client { stream: stream.clone(), program });
    }
    for client in &mut clients {
        client.gets_on(10).await?;
    }
    for target in [2, 1] {
        move_all(&cluster, &streams, target).await?;
        for client in &mut clients {
            client.gets_on(10).await?;
        }
    }
    cluster.node(1).kill().await?;
    for client in &mut clients {
        client.gets_on(10).await?;
    }
    let mut broken = 0;
    for client in clients {
        broken = client.judge(&cluster).await?;
    }
    let relayed = cluster.node(FORWARDS).admin().metric("headwater_http_forwards_total").await?;
    let redirected = cluster.node(ENTRY).admin().metric("headwater_http_redirects_total").await?;
    ensure!(relayed > 0.0 && redirected > 0.0, "{relayed} relayed, {redirected} redirected");
    Ok(broken)
}

#[test]
fn the_typescript_client_loses_and_doubles_nothing_while_streams_move_and_an_owner_dies() {
    run(async {
        // Behind a node that forwards it does not even notice: what ends, ends whole, and it comes again.
        let broken = survives(|url| Program::node("typescript.js", &[url])).await?;
        ensure!(broken == 0, "{broken} connections broke behind the node that forwards");
        Ok(())
    });
}

#[test]
fn the_python_client_loses_and_doubles_nothing_while_streams_move_and_an_owner_dies() {
    run(async { survives(|url| Program::python("python.py", &[url])).await.map(|_| ()) });
}
