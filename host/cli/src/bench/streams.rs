//! Creates the streams of a benchmark, and deletes exactly those.

use super::client::Connection;
use super::driver::{Driver, Operation};
use super::measurement::Measurement;
use super::schedule::Schedule;
use crate::output::format::plural;
use anyhow::ensure;
use bytes::Bytes;
use headwater_node_env::Env;
use http::Method;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long a delete is retried. The benchmark may have left the server overloaded.
const DELETE_RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const DELETE_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The URLs of the streams that a benchmark may have created. Each is a prefix followed by a number.
#[derive(Clone, Default)]
pub(crate) struct Streams(Arc<Mutex<Vec<String>>>);

impl Streams {
    /// Creates empty streams.
    pub(crate) async fn create(&self, driver: &Driver, prefix: &str, count: usize) -> Measurement {
        driver.run(Schedule::Count(count), Create { streams: self.clone(), prefix: prefix.into() }).await
    }

    /// Creates streams, appends once to place them, and returns their URLs after redirects.
    pub(crate) async fn open(
        &self,
        driver: &Driver,
        prefix: &str,
        count: usize,
    ) -> anyhow::Result<Arc<[String]>> {
        let open =
            Open { create: Create { streams: self.clone(), prefix: prefix.into() }, urls: Arc::default() };
        driver.run(Schedule::CountUntilFailure(count), open.clone()).await.without_errors()?;
        let urls = std::mem::take(&mut *open.urls.lock());
        Ok(urls.into_values().collect())
    }

    /// Deletes the streams, even if the driver was stopped, and returns their number.
    pub(crate) async fn delete(&self, driver: &Driver) -> anyhow::Result<u64> {
        let urls: Arc<[String]> = std::mem::take(&mut *self.0.lock()).into();
        let driver = Driver { stop: CancellationToken::new(), ..driver.clone() };
        let schedule = Schedule::CountUntilFailure(urls.len());
        let result = driver.run(schedule, Delete { env: driver.env.clone(), urls }).await;
        let left = result.errors + result.unsent;
        ensure!(left == 0, "cannot delete {}: {}", plural(left, "stream"), result.error.unwrap_or_default());
        Ok(result.latencies.count())
    }
}

#[derive(Clone)]
struct Create {
    streams: Streams,
    prefix: Arc<str>,
}

impl Operation for Create {
    async fn run(&mut self, connection: &mut Connection, number: usize) -> anyhow::Result<usize> {
        let url = format!("{}{number}", self.prefix);
        let response = connection.call(Method::PUT, &url, Bytes::new()).await;
        // A failed create may have taken effect. After a 200 or 409, the stream is someone else's.
        if response.as_ref().ok().is_none_or(|it| it.status == 201 || it.status.is_server_error()) {
            self.streams.0.lock().push(url);
        }
        response?.expect(&[201]).map(|_| 0)
    }
}

#[derive(Clone)]
struct Open {
    create: Create,
    urls: Arc<Mutex<BTreeMap<usize, String>>>,
}

impl Operation for Open {
    async fn run(&mut self, connection: &mut Connection, number: usize) -> anyhow::Result<usize> {
        const RECORD: &[u8] = b"first";
        self.create.run(connection, number).await?;
        let url = format!("{}{number}", self.create.prefix);
        let response = connection.call(Method::POST, &url, RECORD.into()).await?.expect(&[200, 204])?;
        self.urls.lock().insert(number, response.url);
        Ok(RECORD.len())
    }
}

#[derive(Clone)]
struct Delete {
    env: Env,
    urls: Arc<[String]>,
}

impl Operation for Delete {
    async fn run(&mut self, connection: &mut Connection, number: usize) -> anyhow::Result<usize> {
        let deadline = self.env.clock.monotonic() + DELETE_RETRY_TIMEOUT;
        loop {
            let response = connection.call(Method::DELETE, &self.urls[number], Bytes::new()).await;
            let is_final = response.as_ref().is_ok_and(|it| !matches!(it.status.as_u16(), 429 | 502..=504));
            if is_final || self.env.clock.monotonic() >= deadline {
                return response?.expect(&[200, 202, 204, 404, 410]).map(|_| 0);
            }
            self.env.clock.sleep(DELETE_RETRY_INTERVAL).await;
        }
    }
}
