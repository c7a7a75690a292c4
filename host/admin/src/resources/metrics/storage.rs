//! Metrics of the stores, the WAL and the metadata archive.

use super::Scrape;
use crate::AdminState;
use headwater_node_store::Store;

pub(crate) fn collect(scrape: &mut Scrape, state: &AdminState) {
    store(scrape, "headwater_store", &state.stores.main);
    if let Some((_, wal_store)) = state.stores.separate() {
        store(scrape, "headwater_wal_store", wal_store);
    }
    wal(scrape, state);
    let help = "Index of the last Raft log entry that this node knows to be archived in the store.";
    scrape.gauge("headwater_archived_index", help).set(state.metadata.archived());
    let help =
        "On the leader, Raft log entries that the archive needs to cover the last client-visible change.";
    scrape.gauge("headwater_archive_lag_entries", help).set(state.metadata.archive_lag());
}

fn store(scrape: &mut Scrape, prefix: &str, store: &Store) {
    scrape.fields(prefix, store.counters().snapshot().described());
    let help = "1 while this node's requests to the store are failing.";
    scrape.gauge(&format!("{prefix}_failing"), help).set(store.is_failing().into());
    let help = "1 while the store rejects this node's writes for lack of space.";
    scrape.gauge(&format!("{prefix}_full"), help).set(store.is_full().into());

    let methods = store.request_stats();
    let help = "Completed requests to the store by method, including retries.";
    let mut requests = scrape.counter(&format!("{prefix}_requests_total"), help);
    methods.iter().for_each(|it| requests.add(&[("method", it.method)], it.latency.count()));
    let help = "Requests to the store that failed or timed out.";
    let mut errors = scrape.counter(&format!("{prefix}_request_errors_total"), help);
    methods.iter().for_each(|it| errors.add(&[("method", it.method)], it.errors));
    let help = "Copies of requests to the store that were slow among recent ones.";
    let mut hedges = scrape.counter(&format!("{prefix}_hedged_requests_total"), help);
    methods.iter().for_each(|it| hedges.add(&[("method", it.method)], it.hedges));
    let help = "Duration of requests to the store, including failed ones.";
    let mut durations = scrape.histogram(&format!("{prefix}_request_duration_seconds"), help);
    methods.iter().for_each(|it| durations.add(&[("method", it.method)], it.latency));
}

fn wal(scrape: &mut Scrape, state: &AdminState) {
    let help = "Time to make one group of WAL records durable, including retries.";
    scrape
        .histogram("headwater_wal_flush_duration_seconds", help)
        .set(state.stores.wal().wal_flush_latency());
    let Some(streams) = state.streams.load_full() else { return };
    scrape.fields("headwater_wal", streams.wal().counters().described());
    let (objects, bytes) = streams.wal().backlog();
    let help = "WAL objects that are not yet rewritten into data objects.";
    scrape.gauge("headwater_wal_backlog_objects", help).set(objects);
    let help = "WAL bytes that are not yet rewritten into data objects.";
    scrape.gauge("headwater_wal_backlog_bytes", help).set(bytes);
}
