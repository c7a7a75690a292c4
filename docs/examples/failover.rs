//! Appends 1, 2, 3, ... to a stream and prints what it reads back, until Ctrl-C.
//!
//! Kill any node meanwhile: the output pauses, and continues without a gap or a duplicate.
//!
//! Usage: `cargo run -p headwater-client --example failover [NODE_URL...]`

#![allow(clippy::disallowed_methods, reason = "an application uses the real clock")]

use headwater_client::{Client, NOW, Producer, Reader, Result};
use std::process::ExitCode;
use std::time::Duration;

const DEV_NODES: [&str; 3] = ["http://127.0.0.1:4437", "http://127.0.0.1:4438", "http://127.0.0.1:4439"];

#[tokio::main]
async fn main() -> ExitCode {
    let mut nodes: Vec<String> = std::env::args().skip(1).collect();
    if nodes.is_empty() {
        nodes = DEV_NODES.map(String::from).into();
    }
    if let Err(error) = run(&nodes, |number| println!("{number}")).await {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Writes and reads at the same time. The client retries by itself, on each of the nodes.
pub async fn run(nodes: &[String], on_number: impl FnMut(u64)) -> Result<()> {
    let client = nodes[1..].iter().fold(Client::builder(&nodes[0]), |builder, url| builder.node(url));
    let client = client.on_retry(|error, _| eprintln!("retrying: {error}")).build()?;
    let stream = client.stream("/examples/rust");
    stream.create("application/json").await?;
    let reader = stream.tail(NOW).await?;
    let producer = stream.producer().await?;
    tokio::try_join!(write(producer), read(reader, on_number))?;
    Ok(())
}

/// A producer stores each record once, however often it has to send it.
async fn write(producer: Producer) -> Result<()> {
    for number in 1..=u64::MAX {
        producer.send(number.to_string()).await?;
        // `send` only queues the record.
        producer.flush().await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// A reader continues from its last offset after every failure.
async fn read(mut reader: Reader, mut on_number: impl FnMut(u64)) -> Result<()> {
    while let Some(chunk) = reader.next().await? {
        for number in chunk.messages::<u64>()? {
            on_number(number);
        }
    }
    Ok(())
}
