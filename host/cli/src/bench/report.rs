//! Prints the throughput benchmark as a table or JSON. Scripts select rows and ratios by name.

use super::measurement::Measurement;
use crate::output::format::{plural, sanitize};
use crate::output::{out, print_json, print_table};
use anyhow::ensure;
use serde_json::{Value, json};
use std::time::Duration;

/// All measurements of a run, in order.
#[derive(Default)]
pub(crate) struct Report {
    rows: Vec<(&'static str, Measurement)>,
}

const HEADING: [&str; 10] =
    ["what", "count", "per s", "MB/s", "p50 ms", "p90 ms", "p99 ms", "p99.9 ms", "max ms", "errors"];

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

impl Report {
    /// Adds a measurement. Fails if none of its requests succeeded.
    pub(crate) fn add(&mut self, name: &'static str, row: Measurement) -> anyhow::Result<()> {
        ensure!(
            row.latencies.count() > 0,
            "{name}: no request succeeded: {}",
            row.error.as_deref().unwrap_or("none was sent")
        );
        note!("{name}: {:.0} per second", row.rate());
        if let Some(error) = &row.error {
            note!("{name}: {}, the first: {}", plural(row.errors, "error"), sanitize(error));
        }
        if row.unsent > 0 {
            note!(
                "{name}: fell behind, with {} unsent; lower --rate or raise --connections",
                plural(row.unsent, "request")
            );
        }
        self.rows.push((name, row.clone()));
        if row.service_times.count() > 0 {
            self.rows
                .push(("append service time", Measurement { latencies: row.service_times.clone(), ..row }));
        }
        Ok(())
    }

    /// Prints the measurements and ratios.
    pub(crate) fn print(&self, as_json: bool) {
        if as_json {
            return print_json(&self.json());
        }
        let cells = |(name, row): &(&str, Measurement)| {
            let time = |quantile| format!("{:.2}", milliseconds(row.latencies.quantile(quantile)));
            vec![
                (*name).to_owned(),
                row.latencies.count().to_string(),
                format!("{:.0}", row.rate()),
                format!("{:.1}", row.megabytes_per_second()),
                time(0.5),
                time(0.9),
                time(0.99),
                time(0.999),
                format!("{:.2}", milliseconds(row.latencies.max())),
                row.errors.to_string(),
            ]
        };
        print_table(&HEADING, &self.rows.iter().map(cells).collect::<Vec<_>>());
        for (name, ratio) in self.ratios() {
            out!("{name}: {ratio:.3}");
        }
    }

    /// Ratios to the baselines, which are comparable between machines.
    fn ratios(&self) -> Vec<(String, f64)> {
        let row = |name: &str| self.rows.iter().find(|(n, _)| *n == name).map(|(_, row)| row);
        let mut ratios = Vec::new();
        if let (Some(append), Some(bare)) = (row("append"), row("bare HTTP answer")) {
            ratios.push(("append rate / bare HTTP rate".to_owned(), append.rate() / bare.rate()));
            for put in ["flushed put of 4 KiB", "flushed overwrite of 4 KiB"] {
                if let Some(put_row) = row(put) {
                    let latency = append.latencies.quantile(0.5);
                    let baseline = put_row.latencies.quantile(0.5);
                    let ratio = latency.as_secs_f64() / baseline.as_secs_f64().max(1e-9);
                    ratios.push((format!("append p50 / {put} p50"), ratio));
                }
            }
        }
        ratios
    }

    pub(crate) fn json(&self) -> Value {
        let rows = self.rows.iter().map(|(name, row)| {
            json!({
                "what": name,
                "count": row.latencies.count(),
                "per_second": row.rate(),
                "megabytes_per_second": row.megabytes_per_second(),
                "p50_ms": milliseconds(row.latencies.quantile(0.5)),
                "p90_ms": milliseconds(row.latencies.quantile(0.9)),
                "p99_ms": milliseconds(row.latencies.quantile(0.99)),
                "p999_ms": milliseconds(row.latencies.quantile(0.999)),
                "max_ms": milliseconds(row.latencies.max()),
                "errors": row.errors,
                "unsent": row.unsent,
            })
        });
        let ratios: serde_json::Map<String, Value> =
            self.ratios().into_iter().map(|(name, ratio)| (name, json!(ratio))).collect();
        json!({ "rows": rows.collect::<Vec<_>>(), "ratios": ratios })
    }
}
