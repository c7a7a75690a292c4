//! The official clients receive each record once and in order while streams move and the owner is killed,
//! whether their entry node redirects or forwards.

use crate::common::{ENTRY, FORWARDS, move_all, start_both_ways};
use crate::program::Program;
use anyhow::{Result, ensure};
use headwater_harness::{Cluster, run};
use serde_json::{Value, json};

/// A client program and its stream.
struct Client {
    stream: String,
    program: Program,
}

impl Client {
    /// The number of messages that both readers have received.
    fn seen(lines: &[Value]) -> u64 {
        let last = |live: &str| {
            let line = lines.iter().rev().find(|line| line["reader"] == live)?;
            line["seen"].as_u64()
        };
        last("sse").unwrap_or(0).min(last("long-poll").unwrap_or(0))
    }

    /// Waits until both readers have received `more` further messages.
    async fn progress(&mut self, more: u64) -> Result<()> {
        let goal = Client::seen(&self.program.lines()) + more;
        let what = format!("both readers at {goal}");
        self.program.wait_for(&what, |lines| (Client::seen(lines) >= goal).then_some(())).await
    }

    /// Checks that each reader got each number once and in order, and that a saved offset returns the rest.
    async fn verify(mut self, cluster: &Cluster) -> Result<Value> {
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
            ensure!(read == numbers(0), "node {} returns {read}", node.id());
        }
        println!("{}: {written} records, {} connections broke", self.stream, result["broken"]);
        Ok(result)
    }
}

/// Starts a client at each entry node, moves their streams to one owner and then the other, and kills that one.
/// Returns the result of the client of the forwarding node.
async fn survives(start: impl Fn(&str) -> Result<Program>) -> Result<Value> {
    let cluster = start_both_ways().await?;
    let mut clients = Vec::new();
    let streams = ["/clients/redirected", "/clients/forwarded"].map(str::to_owned);
    for (entry, stream) in [ENTRY, FORWARDS].into_iter().zip(&streams) {
        let program = start(&cluster.url(entry, stream))?;
        clients.push(Client { stream: stream.clone(), program });
    }
    for client in &mut clients {
        client.progress(10).await?;
    }
    for target in [2, 1] {
        move_all(&cluster, &streams, target).await?;
        for client in &mut clients {
            client.progress(10).await?;
        }
    }
    cluster.node(1).kill().await?;
    for client in &mut clients {
        client.progress(10).await?;
    }
    let mut result = Value::Null;
    for client in clients {
        result = client.verify(&cluster).await?;
    }
    let forwarded = cluster.node(FORWARDS).admin().metric("headwater_http_forwards_total").await?;
    let redirected = cluster.node(ENTRY).admin().metric("headwater_http_redirects_total").await?;
    ensure!(forwarded > 0.0 && redirected > 0.0, "{forwarded} forwarded, {redirected} redirected");
    Ok(result)
}

#[test]
fn the_typescript_client_survives_transfers_and_failover() {
    run(async {
        let result = survives(|url| Program::node("typescript.js", &[url])).await?;
        ensure!(result["broken"] == 0, "connections broke behind the node that forwards: {result}");
        Ok(())
    });
}

#[test]
fn the_python_client_survives_transfers_and_failover() {
    run(async {
        // This client never reconnects, and behind a forwarding node it does not have to.
        let result = survives(|url| Program::python("python.py", &[url])).await?;
        ensure!(result["connections"] == json!([1, 1]), "a reader was disconnected: {result}");
        Ok(())
    });
}
