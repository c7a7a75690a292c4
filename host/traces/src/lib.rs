//! OpenTelemetry traces: one server span per request, exported over OTLP/HTTP.
//!
//! A [`Tracer`] starts spans and queues them when they end. Its [`Exporter`] sends the queue to the collector in
//! the background, so a request never waits for the collector.

#![warn(unreachable_pub)]

mod collector;
mod exporter;
mod queue;
mod span;
#[cfg(test)]
mod tests;
mod tracer;
mod variables;

pub use collector::Endpoint;
pub use exporter::Exporter;
pub use span::RequestSpan;
pub use tracer::Tracer;

headwater_node_env::counters! {
    /// Trace counters of a node. Field names are metric names.
    Counters, CounterSnapshot {
        /// Spans that the trace collector accepted.
        exported_spans,
        /// Spans lost because the trace collector failed or rejected them, or the export queue was full.
        dropped_spans,
    }
}
