//! Collects latencies and errors from concurrent workers.

use super::histogram::Histogram;
use crate::output::format::plural;
use anyhow::bail;
use std::time::Duration;

/// The results of one workload.
#[derive(Clone, Debug, Default)]
pub(crate) struct Measurement {
    /// Latencies of successful operations.
    pub latencies: Histogram,
    /// In an open loop, the latencies from the actual rather than the intended send times.
    pub service_times: Histogram,
    /// Payload bytes of successful operations.
    pub bytes: u64,
    /// Number of failed operations.
    pub errors: u64,
    /// Number of scheduled operations that were never started.
    pub unsent: u64,
    /// The first error.
    pub error: Option<String>,
    /// Time from the first request to the last response.
    pub elapsed: Duration,
}

impl Measurement {
    /// Records one operation, with its payload size if it succeeded.
    pub(crate) fn record(&mut self, outcome: anyhow::Result<usize>, time: Duration) {
        match outcome {
            Ok(bytes) => {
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
    pub(crate) fn merge(&mut self, other: &Measurement) {
        self.latencies.merge(&other.latencies);
        self.service_times.merge(&other.service_times);
        self.bytes += other.bytes;
        self.errors += other.errors;
        if self.error.is_none() {
            self.error.clone_from(&other.error);
        }
    }

    /// Fails if any operation did.
    pub(crate) fn without_errors(self) -> anyhow::Result<Measurement> {
        if let Some(error) = &self.error {
            bail!("{} failed, the first: {error}", plural(self.errors, "request"));
        }
        Ok(self)
    }

    pub(crate) fn rate(&self) -> f64 {
        self.latencies.count() as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    pub(crate) fn megabytes_per_second(&self) -> f64 {
        self.bytes as f64 / 1e6 / self.elapsed.as_secs_f64().max(1e-9)
    }
}
