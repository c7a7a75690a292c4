//! Collects latencies and errors from concurrent workers, and CPU time from nodes.

use super::histogram::Histogram;
use anyhow::{Context, ensure};
use headwater_env::Env;
use std::path::PathBuf;
use std::time::Duration;
use tokio::process::Child;

/// The unit of CPU times in /proc (`USER_HZ`).
const TICK: Duration = Duration::from_millis(10);

/// The results of one workload.
#[derive(Clone, Debug, Default)]
pub struct Measurement {
    /// Latencies of successful operations.
    pub latencies: Histogram,
    /// Payload bytes of successful operations.
    pub bytes: u64,
    /// Number of failed operations.
    pub errors: u64,
    /// The first error.
    pub error: Option<String>,
    /// Time from the first request to the last response.
    pub elapsed: Duration,
}

impl Measurement {
    /// Records one operation.
    pub fn record<T>(&mut self, outcome: anyhow::Result<T>, time: Duration, bytes: usize) {
        match outcome {
            Ok(_) => {
                self.latencies.record(time);
                self.bytes += bytes as u64;
            }
            Err(error) => {
                self.errors += 1;
                self.error.get_or_insert_with(|| format!("{error:#}"));
            }
        }
    }

    /// Merges the results of a concurrent worker.
    pub fn merge(&mut self, other: &Measurement) {
        self.latencies.merge(&other.latencies);
        self.bytes += other.bytes;
        self.errors += other.errors;
        if self.error.is_none() {
            self.error.clone_from(&other.error);
        }
    }

    /// Fails if any operation did.
    pub fn without_errors(self) -> anyhow::Result<Measurement> {
        ensure!(
            self.errors == 0,
            "{} requests failed, the first: {}",
            self.errors,
            self.error.unwrap_or_default()
        );
        Ok(self)
    }

    pub fn rate(&self) -> f64 {
        self.latencies.count() as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    pub fn megabytes_per_second(&self) -> f64 {
        self.bytes as f64 / 1e6 / self.elapsed.as_secs_f64().max(1e-9)
    }
}

/// Runs one worker per connection concurrently and merges their results.
pub async fn run_workers<F>(
    connections: usize,
    env: &Env,
    worker: impl Fn(usize, Env) -> F,
) -> anyhow::Result<Measurement>
where
    F: Future<Output = Measurement> + Send + 'static,
{
    let start = env.clock.monotonic();
    let workers: Vec<_> = (0..connections).map(|number| tokio::spawn(worker(number, env.clone()))).collect();
    let mut sum = Measurement::default();
    for worker in workers {
        sum.merge(&worker.await?);
    }
    sum.elapsed = env.clock.monotonic() - start;
    ensure!(sum.latencies.count() > 0, "no request succeeded: {}", sum.error.unwrap_or_default());
    Ok(sum)
}

/// User plus system CPU time of a process.
pub fn cpu_time(env: &Env, child: &Child) -> anyhow::Result<Duration> {
    let stat = PathBuf::from(format!("/proc/{}/stat", child.id().context("the node has exited")?));
    let text =
        String::from_utf8(env.disk.read(&stat).context("cannot read CPU time from /proc (Linux only)")?)?;
    // The parenthesized command name can contain spaces.
    let (_, fields) = text.rsplit_once(')').context("cannot parse /proc/PID/stat")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
    let ticks = ticks.sum::<Result<u64, _>>()?;
    Ok(TICK * u32::try_from(ticks)?)
}
