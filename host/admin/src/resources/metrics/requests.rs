//! Metrics of client requests and of the streams that serve them.

use super::Scrape;
use crate::AdminState;

pub(crate) fn collect(scrape: &mut Scrape, state: &AdminState) {
    let frontend = &state.frontend;
    scrape.fields("headwater_http", frontend.counters().described());
    let help = "Time from the request headers to the response headers, which for a long-poll includes its wait. \
                A forwarded request is also counted as local by the node that serves it.";
    let mut durations = scrape.histogram("headwater_http_request_duration_seconds", help);
    for series in frontend.latencies() {
        durations.add(&[("operation", series.operation), ("handling", series.handling)], series.latency);
    }
    scrape.fields("headwater_fanout", frontend.fanout_counters().described());
    scrape.fields("headwater_memory", frontend.capacity_counters().described());
    scrape.fields("headwater_auth", frontend.auth_counters().described());
    scrape.fields("headwater_subscriptions", state.subscriptions.counters().described());
    if let Some(streams) = state.streams.load_full() {
        scrape.gauge("headwater_open_streams", "Streams open on this node.").set(streams.open_count() as u64);
        scrape.fields("headwater_stream", streams.counters().described());
        let help =
            "Streams that this node closed because their time limit passed without an append or a renewal.";
        scrape.counter("headwater_streams_abandoned_total", help).set(streams.abandoned_count());
    }
}
