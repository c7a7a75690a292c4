//! The values of one scrape, as a collector for `prometheus-client`.
//!
//! Components keep their own atomics, so that they need no metrics library and can be read in tests.

use headwater_node_env::{Histogram, HistogramSnapshot};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use std::fmt;
use std::marker::PhantomData;

/// The `counters!` fields that are not cumulative.
const GAUGE_FIELDS: [&str; 4] = ["connections", "live_readers", "largest_group", "in_flight_max"];

/// Metric families in the order of their declaration.
#[derive(Debug, Default)]
pub(crate) struct Scrape(Vec<Family>);

#[derive(Debug)]
struct Family {
    name: String,
    help: &'static str,
    kind: MetricType,
    series: Vec<(Vec<(&'static str, String)>, Value)>,
}

#[derive(Debug)]
pub(crate) enum Value {
    Number(u64),
    Histogram(Box<HistogramSnapshot>),
}

impl From<u64> for Value {
    fn from(number: u64) -> Value {
        Value::Number(number)
    }
}

impl From<HistogramSnapshot> for Value {
    fn from(histogram: HistogramSnapshot) -> Value {
        Value::Histogram(Box::new(histogram))
    }
}

/// Adds series with values of type `T` to a family.
#[must_use]
pub(crate) struct Series<'a, T>(&'a mut Family, PhantomData<T>);

impl<T: Into<Value>> Series<'_, T> {
    /// Sets the only series, which has no labels.
    pub(crate) fn set(mut self, value: T) {
        self.add(&[], value);
    }

    pub(crate) fn add(&mut self, labels: &[(&'static str, &str)], value: T) {
        let labels = labels.iter().map(|(name, value)| (*name, (*value).to_owned()));
        self.0.series.push((labels.collect(), value.into()));
    }
}

impl Scrape {
    pub(crate) fn gauge(&mut self, name: &str, help: &'static str) -> Series<'_, u64> {
        self.family(name, help, MetricType::Gauge)
    }

    pub(crate) fn counter(&mut self, name: &str, help: &'static str) -> Series<'_, u64> {
        // The encoder appends the suffix.
        self.family(name.strip_suffix("_total").unwrap_or(name), help, MetricType::Counter)
    }

    pub(crate) fn histogram(&mut self, name: &str, help: &'static str) -> Series<'_, HistogramSnapshot> {
        self.family(name, help, MetricType::Histogram)
    }

    /// Adds one family for each field of a `counters!` struct.
    pub(crate) fn fields(&mut self, prefix: &str, fields: Vec<(&str, &'static str, u64)>) {
        for (field, help, value) in fields {
            let kind = if GAUGE_FIELDS.contains(&field) { MetricType::Gauge } else { MetricType::Counter };
            self.family(&format!("{prefix}_{field}"), help, kind).set(value);
        }
    }

    fn family<T>(&mut self, name: &str, help: &'static str, kind: MetricType) -> Series<'_, T> {
        Series(self.0.push_mut(Family { name: name.to_owned(), help, kind, series: Vec::new() }), PhantomData)
    }

    /// Encodes the text format 0.0.4.
    pub(crate) fn into_text(self) -> String {
        let mut registry = Registry::default();
        let mut text = String::new();
        registry.register_collector(Box::new(self));
        prometheus_text::encode(&mut text, &registry).expect("writing to a string cannot fail");
        text
    }
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for family in self.0.iter().filter(|family| !family.series.is_empty()) {
            let mut encoder = encoder.encode_descriptor(&family.name, family.help, None, family.kind)?;
            for (labels, value) in &family.series {
                let mut encoder = encoder.encode_family(labels)?;
                match (value, family.kind) {
                    (Value::Histogram(histogram), _) => encode_histogram(&mut encoder, histogram),
                    (Value::Number(number), MetricType::Gauge) => encoder.encode_gauge(number),
                    (Value::Number(number), _) => encoder.encode_counter::<NoLabelSet, _, u64>(number, None),
                }?;
            }
        }
        Ok(())
    }
}

fn encode_histogram(encoder: &mut MetricEncoder<'_>, histogram: &HistogramSnapshot) -> fmt::Result {
    // The encoder adds the unbounded bucket.
    let bounds = Histogram::BOUNDS.iter().map(|bound| bound.as_secs_f64());
    let buckets: Vec<_> = bounds.zip(histogram.buckets).collect();
    encoder.encode_histogram::<NoLabelSet>(histogram.sum.as_secs_f64(), histogram.count(), &buckets, None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn numbers_are_integers_and_labels_are_escaped() {
        let mut scrape = Scrape::default();
        scrape.gauge("a", "A gauge.").set(u64::MAX);
        scrape.counter("b_total", "A counter.").add(&[("x", "\"\n\\"), ("y", "2")], 3);
        let _ = scrape.counter("empty_total", "No series.");
        scrape.fields("c", vec![("sent", "Sent.", 4), ("in_flight_max", "Peak.", 5)]);
        let expected = r#"# HELP a A gauge.
# TYPE a gauge
a 18446744073709551615
# HELP b_total A counter.
# TYPE b_total counter
b_total{x="\"\n\\",y="2"} 3
# HELP c_sent_total Sent.
# TYPE c_sent_total counter
c_sent_total 4
# HELP c_in_flight_max Peak.
# TYPE c_in_flight_max gauge
c_in_flight_max 5
"#;
        assert_eq!(scrape.into_text(), expected);
    }

    #[test]
    fn histograms_are_cumulative_and_in_seconds() {
        let histogram = Histogram::default();
        let mut scrape = Scrape::default();
        for millis in [250, 250, 1_000, 60_000] {
            histogram.observe(Duration::from_millis(millis));
        }
        scrape.histogram("d_seconds", "Durations.").add(&[("x", "1")], histogram.snapshot());
        let text = scrape.into_text();
        for line in [
            r#"d_seconds_bucket{x="1",le="0.1"} 0"#,
            r#"d_seconds_bucket{x="1",le="0.25"} 2"#,
            r#"d_seconds_bucket{x="1",le="30"} 3"#,
            r#"d_seconds_bucket{x="1",le="+Inf"} 4"#,
            r#"d_seconds_sum{x="1"} 61.5"#,
            r#"d_seconds_count{x="1"} 4"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is missing:\n{text}");
        }
    }
}
