//! The default benchmark: appends and catch-up reads against a running cluster.
//!
//! The same run measures this machine's baselines, so that ratios can be compared between machines.

use super::args::BenchArgs;
use super::baseline;
use super::client::Connection;
use super::measurement::{Measurement, run_workers};
use super::report::Report;
use super::workload;
use anyhow::{Context, ensure};
use bytes::Bytes;
use headwater_env::Env;
use headwater_node_api::Exit;
use headwater_node_protocol::limits::READ;
use http::Method;
use std::sync::Arc;

/// Runs the benchmark.
pub async fn run(args: BenchArgs, env: Env) -> anyhow::Result<Exit> {
    ensure!(args.connections > 0 && args.streams > 0, "--connections and --streams must be at least 1");
    let args = Arc::new(args);
    let mut report = Report::default();
    let bare = baseline::http(&args, &env).await.context("cannot measure the HTTP baseline")?;
    report.add("bare HTTP answer", bare);
    for (name, row) in baseline::disk(&args, &env)? {
        report.add(name, row);
    }
    let prefix = format!("/bench/{}", env.now_ms());
    let base = format!("{}{prefix}", args.url.trim_end_matches('/'));
    if args.register > 0 {
        report.add(
            "create",
            workload::create(&env, args.connections, &format!("{base}/0"), args.register).await?,
        );
    }
    let urls = workload::open(&env, &base, args.streams).await?;
    report.add("append", workload::append(&env, args.connections, &urls, args.size, args.duration).await?);
    report.add("catch-up read", read(&args, &env, &urls).await?);
    report.print(args.json);
    note!("to remove the benchmark's streams, run `headwater ls {prefix} | xargs -n1 headwater delete`");
    Ok(Exit::Done)
}

async fn read(args: &Arc<BenchArgs>, env: &Env, urls: &[String]) -> anyhow::Result<Measurement> {
    let urls = Arc::new(urls.to_vec());
    let (duration, connections) = (args.duration, args.connections);
    run_workers(args.connections, env, move |worker, env| {
        let urls = urls.clone();
        async move {
            let (mut connection, mut row) = (Connection::new(&env), Measurement::default());
            let end = env.clock.monotonic() + duration;
            let mut number = worker;
            let mut offset = "-1".to_owned();
            loop {
                let start = env.clock.monotonic();
                if start >= end {
                    break row;
                }
                let url = format!("{}?max-bytes={READ}&offset={offset}", urls[number % urls.len()]);
                let response = connection.call(Method::GET, &url, Bytes::new()).await;
                let time = env.clock.monotonic() - start;
                let response = response.and_then(|r| r.expect(&[200]));
                offset = match &response {
                    Ok(response) if !response.up_to_date => response.next.clone(),
                    _ => "-1".to_owned(),
                };
                if offset == "-1" {
                    number += connections;
                }
                let length = response.as_ref().map_or(0, |r| r.length);
                row.record(response, time, length);
            }
        }
    })
    .await
}
