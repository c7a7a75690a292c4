//! Machine baselines: a bare HTTP server that discards request bodies, and single-threaded 4 KiB writes with
//! fsync.

use super::args::BenchArgs;
use super::driver::Driver;
use super::measurement::Measurement;
use super::schedule::Schedule;
use super::workload::Append;
use anyhow::Context;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

const BLOCK: [u8; 4096] = [b'p'; 4096];

/// Measures a bare hyper server under the same load as the cluster.
pub(crate) async fn http(args: &BenchArgs, driver: &Driver) -> anyhow::Result<Measurement> {
    let listener = driver.env.net.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?;
    let urls = Arc::new([format!("http://{}/", listener.local())]);
    let server = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let server = hyper::server::conn::http1::Builder::new();
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service_fn(bare)));
        }
    });
    let row = driver.run(Schedule::ClosedLoop(args.duration), Append::new(urls, args.size)).await;
    server.abort();
    Ok(row)
}

async fn bare(request: Request<Incoming>) -> Result<Response<Empty<Bytes>>, Infallible> {
    let mut body = request.into_body();
    while let Some(Ok(_)) = body.frame().await {}
    let mut response = Response::new(Empty::new());
    *response.status_mut() = StatusCode::NO_CONTENT;
    Ok(response)
}

/// Measures 4 KiB writes with fsync: to a new file, and within a preallocated file.
pub(crate) fn disk(args: &BenchArgs, driver: &Driver) -> anyhow::Result<[(&'static str, Measurement); 2]> {
    let name = format!("headwater-bench-{:016x}", driver.env.entropy.u64());
    let dir = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let path = dir.join(name);
    note!("  flushed writes: measuring for {} s", args.duration.as_secs_f64());
    let measured = puts(args, driver, &path).and_then(|puts| Ok((puts, overwrites(args, driver, &path)?)));
    driver.env.disk.remove(&path)?;
    let (puts, overwrites) = measured.with_context(|| format!("cannot write to {}", dir.display()))?;
    Ok([("flushed put of 4 KiB", puts), ("flushed overwrite of 4 KiB", overwrites)])
}

fn puts(args: &BenchArgs, driver: &Driver, path: &std::path::Path) -> anyhow::Result<Measurement> {
    timed(args, driver, |_| Ok(driver.env.disk.write_atomic(path, &BLOCK)?))
}

fn overwrites(args: &BenchArgs, driver: &Driver, path: &std::path::Path) -> anyhow::Result<Measurement> {
    const BLOCKS: u64 = 256;
    let file = driver.env.disk.open(path, true)?;
    for block in 0..BLOCKS {
        file.write_at(block * 4096, &BLOCK)?;
    }
    file.sync()?;
    timed(args, driver, |iteration| {
        file.write_at(iteration % BLOCKS * 4096, &BLOCK)?;
        Ok(file.sync()?)
    })
}

fn timed(
    args: &BenchArgs,
    driver: &Driver,
    mut write: impl FnMut(u64) -> anyhow::Result<()>,
) -> anyhow::Result<Measurement> {
    let begin = driver.env.clock.monotonic();
    let mut row = Measurement::default();
    for iteration in 0.. {
        let start = driver.env.clock.monotonic();
        let is_over = iteration > 0 && start - begin >= args.duration / 2;
        if is_over || driver.stop.is_cancelled() {
            break;
        }
        write(iteration)?;
        row.record(Ok(BLOCK.len()), driver.env.clock.monotonic() - start);
    }
    row.elapsed = driver.env.clock.monotonic() - begin;
    Ok(row)
}
