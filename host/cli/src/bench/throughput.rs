//! The default benchmark: appends and catch-up reads against any Durable Streams server.
//!
//! The same run measures this machine's baselines, so that ratios can be compared between machines.

use super::args::BenchArgs;
use super::baseline;
use super::batch::AppendBatch;
use super::driver::Driver;
use super::measurement::Measurement;
use super::report::Report;
use super::schedule::Schedule;
use super::streams::Streams;
use super::workload::{Append, CatchUp};
use crate::output::format::{plural, sanitize};
use crate::shutdown::stop_signal;
use anyhow::{Context, anyhow, ensure};
use headwater_client::internal::Proxies;
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use http::{HeaderMap, Uri, header};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Runs the benchmark.
pub(crate) async fn run(args: BenchArgs, env: Env) -> anyhow::Result<Exit> {
    args.check(headwater_node_env::open_files())?;
    let stop = CancellationToken::new();
    let trigger = stop.clone();
    // A separate task, because the disk baseline blocks this one.
    tokio::spawn(async move {
        stop_signal().await;
        note!("stopping; press Ctrl-C again to exit without cleaning up");
        trigger.cancel();
    });
    // Print only after the cleanup, because a closed stdout exits the process.
    match benchmark(&args, &env, &stop).await {
        Err(_) if stop.is_cancelled() => headwater_node_env::stderr::exit_with(130, "interrupted"),
        report => report?.print(args.json),
    }
    Ok(Exit::Done)
}

/// Measures the server, then deletes the streams whatever the outcome.
pub(crate) async fn benchmark(
    args: &BenchArgs,
    env: &Env,
    stop: &CancellationToken,
) -> anyhow::Result<Report> {
    let server: Uri = args.url.parse().context("invalid --url: percent-encode its path")?;
    let headers: HeaderMap = args.header.iter().cloned().collect();
    let token = args.credentials.token(env)?;
    let token = (!headers.contains_key(header::AUTHORIZATION)).then_some(token);
    let driver = Driver {
        headers: Some(Arc::new((server.clone(), headers))),
        token: token.map(Arc::new),
        roots: args.credentials.ca.roots(env)?,
        proxies: Proxies::from_env(),
        stop: stop.clone(),
        ..Driver::new(env, args.connections)
    };
    let connected = stop.run_until_cancelled(driver.connection().connect(&server)).await;
    connected.context("interrupted")?.map_err(|error| anyhow!("{error:#}; check --url"))?;
    // One path segment, because the protocol does not require servers to support more.
    let prefix = format!("{}/bench-{:012x}-", args.url, env.entropy.u64() >> 16);
    note!("streams: {}*", sanitize(&prefix));
    let streams = Streams::default();
    let report = measure(args, &driver, &streams, &prefix).await;
    if !args.keep {
        match streams.delete(&driver.labelled("delete")).await {
            Ok(0) => {}
            Ok(count) => note!("deleted {}", plural(count, "stream")),
            Err(error) => note!("warning: {}", sanitize(&format!("{error:#}; delete {prefix}* manually"))),
        }
    }
    report
}

async fn measure(
    args: &BenchArgs,
    driver: &Driver,
    streams: &Streams,
    prefix: &str,
) -> anyhow::Result<Report> {
    // First, so that a wrong URL fails at once.
    let urls = streams.open(&driver.labelled("setup"), prefix, args.streams).await;
    let urls = urls.with_context(|| format!("cannot set up streams under {}", args.url))?;

    let mut report = Report::default();
    let mut add = |name: &'static str, row: Measurement| {
        ensure!(!driver.stop.is_cancelled(), "interrupted");
        report.add(name, row)
    };

    if args.has_baselines() {
        let name = "bare HTTP answer";
        add(
            name,
            baseline::http(args, &driver.labelled(name)).await.context("cannot measure the HTTP baseline")?,
        )?;
        for (name, row) in baseline::disk(args, driver)? {
            add(name, row)?;
        }
    }

    if args.register > 0 {
        let name = "create";
        add(name, streams.create(&driver.labelled(name), &format!("{prefix}empty-"), args.register).await)?;
    }

    let closed_loop = Schedule::ClosedLoop(args.duration);
    let request_rate = args.rate.map(|rate| rate / args.batch.unwrap_or(1) as u32);
    let schedule =
        request_rate.map_or(closed_loop, |rate| Schedule::OpenLoop { rate, duration: args.duration });
    let name = "append";
    let appender = driver.labelled(name);
    let appends = match args.batch {
        Some(entries) => appender.run(schedule, AppendBatch::new(&args.url, &urls, args.size, entries)).await,
        None => appender.run(schedule, Append::new(urls.clone(), args.size)).await,
    };
    add(name, appends)?;

    let name = "catch-up read";
    add(name, driver.labelled(name).run(closed_loop, CatchUp::new(urls, args.connections)).await)?;
    Ok(report)
}
