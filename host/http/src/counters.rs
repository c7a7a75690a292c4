//! What the front end did. Numbers of a node since it started.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

headwater_env::counters! {
    /// Counters of the front end.
    Counters, CounterSnapshot {
        /// Connections open now.
        connections,
        /// Connections accepted.
        accepted,
        /// Times that a connection could not be accepted.
        accept_errors,
        /// Connections beyond the limit, answered 503.
        turned_away,
        /// Connections closed because nothing was asked on them.
        quiet_connections,
        /// Connections closed because the client took nothing of its answer.
        stuck_connections,
        /// Heads refused because they named a length and a transfer encoding.
        ambiguous_heads,
        /// Heads that could not be read, or were too large, those included.
        unreadable_heads,
        /// Requests that came from clients.
        requests,
        /// Requests that another node relayed here.
        relayed_here,
        /// Requests served here.
        served,
        /// Redirects answered.
        redirects,
        /// Requests relayed to another node.
        forwards,
        /// Requests relayed although the route was a redirect, because following it could lose the body, or
        /// the events of a reader that never comes back from where it was sent.
        forwards_for_safety,
        /// Routes of a policy that were overruled because they led nowhere.
        overruled,
        /// Requests that a stream sent on: it was elsewhere after all.
        moved,
        /// Nodes told how far the metadata log is before a client was sent there.
        told_first,
        /// Requests that waited for the own view, because another node was known to be ahead.
        caught_up,
        /// Requests given up because what they waited for did not come in their time.
        late,
        /// Relayed requests refused because the stream is not here.
        relays_refused,
        /// Answers with a status of 400 or above.
        refused,
        /// Answers with a status of 500 or above.
        failed,
        /// Bytes taken in from bodies.
        uploaded_bytes,
        /// Bodies refused because too many others were on their way.
        refused_uploads,
        /// Live reads that wait now.
        live_readers,
        /// Long-polls begun.
        long_polls,
        /// SSE streams begun.
        sse_streams,
        /// SSE readers sent away before their time, each after a pause of its own.
        sent_away,
        /// Event sources told to come again instead of being refused.
        put_off,
        /// SSE streams ended whole although the node that they were relayed from was gone.
        mended,
    }
}

/// Counts one while it lives.
pub struct Gauge(Arc<Counters>, fn(&Counters) -> &AtomicU64);

impl Gauge {
    /// Counts one in.
    pub fn new(counters: &Arc<Counters>, which: fn(&Counters) -> &AtomicU64) -> Gauge {
        which(counters).fetch_add(1, Relaxed);
        Gauge(counters.clone(), which)
    }
}

impl Drop for Gauge {
    fn drop(&mut self) {
        self.1(&self.0).fetch_sub(1, Relaxed);
    }
}
