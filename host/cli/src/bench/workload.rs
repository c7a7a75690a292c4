//! Create and append workloads, shared by several benchmarks.

use super::client::{Connection, Response};
use super::measurement::{Measurement, run_workers};
use bytes::Bytes;
use headwater_env::Env;
use http::Method;
use std::sync::Arc;
use std::time::Duration;

/// Creates streams under the URL `prefix`, appends once to place them, and returns their URLs on their owners.
pub async fn open(env: &Env, prefix: &str, count: usize) -> anyhow::Result<Vec<String>> {
    let mut connection = Connection::new(env);
    let mut urls = Vec::new();
    for number in 0..count {
        let url = format!("{prefix}/{number}");
        connection.call(Method::PUT, &url, Bytes::new()).await?.expect(&[201])?;
        let first = connection.call(Method::POST, &url, Bytes::from_static(b"first")).await?;
        urls.push(first.expect(&[200, 204])?.url);
    }
    Ok(urls)
}

/// Creates empty streams under the URL `prefix`.
pub async fn create(
    env: &Env,
    connections: usize,
    prefix: &str,
    count: usize,
) -> anyhow::Result<Measurement> {
    each_stream(env, connections, prefix, count, (Method::PUT, b""), |response| response.expect(&[201])).await
}

/// Sends one request to each of the streams under the URL `prefix`.
pub async fn each_stream(
    env: &Env,
    connections: usize,
    prefix: &str,
    count: usize,
    (method, body): (Method, &'static [u8]),
    check: fn(Response) -> anyhow::Result<Response>,
) -> anyhow::Result<Measurement> {
    let urls: Arc<[String]> = (0..count).map(|number| format!("{prefix}/{number}")).collect();
    run_workers(connections, env, move |worker, env| {
        let (urls, method) = (urls.clone(), method.clone());
        async move {
            let (mut connection, mut row) = (Connection::new(&env), Measurement::default());
            for url in urls.iter().skip(worker).step_by(connections) {
                let start = env.clock.monotonic();
                let response = connection.call(method.clone(), url, Bytes::from_static(body)).await;
                row.record(response.and_then(check), env.clock.monotonic() - start, body.len());
            }
            row
        }
    })
    .await
}

/// Appends records of `size` bytes to the streams in round-robin order.
pub async fn append(
    env: &Env,
    connections: usize,
    urls: &[String],
    size: usize,
    duration: Duration,
) -> anyhow::Result<Measurement> {
    let (urls, body) = (Arc::new(urls.to_vec()), Bytes::from(vec![b'x'; size]));
    run_workers(connections, env, move |worker, env| {
        let (urls, body) = (urls.clone(), body.clone());
        async move {
            let (mut connection, mut row) = (Connection::new(&env), Measurement::default());
            let end = env.clock.monotonic() + duration;
            for number in (worker..).step_by(connections) {
                let start = env.clock.monotonic();
                if start >= end {
                    break;
                }
                let response = connection.call(Method::POST, &urls[number % urls.len()], body.clone()).await;
                let time = env.clock.monotonic() - start;
                row.record(response.and_then(|r| r.expect(&[200, 204])), time, body.len());
            }
            row
        }
    })
    .await
}
