//! Frontend counters. Field names are metric names.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

headwater_env::counters! {
    /// Counters of the frontend.
    Counters, CounterSnapshot {
        /// Connections open now.
        connections,
        /// Connections accepted.
        accepted,
        /// Times that a connection could not be accepted.
        accept_errors,
        /// Connections rejected with 503 at the connection limit.
        turned_away,
        /// Connections closed by the idle timeout.
        quiet_connections,
        /// Connections closed by the write timeout.
        stuck_connections,
        /// Requests rejected for having both a length and a transfer encoding.
        ambiguous_heads,
        /// Requests with malformed, ambiguous or oversized headers.
        unreadable_heads,
        /// Requests that came from clients.
        requests,
        /// Requests that another node forwarded here.
        relayed_here,
        /// Requests served here.
        served,
        /// Redirects sent.
        redirects,
        /// Requests forwarded to another node.
        forwards,
        /// Requests forwarded because the client could not safely follow a redirect.
        forwards_for_safety,
        /// Invalid policy routes replaced by the native rule.
        overruled,
        /// Requests routed again because the stream had moved.
        moved,
        /// Applied-index announcements sent before a redirect or forward.
        told_first,
        /// Requests that waited for the local view to catch up with a peer.
        caught_up,
        /// Requests that exceeded their deadline.
        late,
        /// Forwarded requests rejected because the stream is not here.
        relays_refused,
        /// Responses with status 400 or above.
        refused,
        /// Responses with status 500 or above.
        failed,
        /// Request body bytes received.
        uploaded_bytes,
        /// Request bodies rejected at the upload memory limit.
        refused_uploads,
        /// Live reads that wait now.
        live_readers,
        /// Long-polls begun.
        long_polls,
        /// SSE streams begun.
        sse_streams,
        /// SSE readers disconnected early.
        sent_away,
        /// Event sources told to reconnect instead of receiving an error.
        put_off,
        /// Forwarded SSE responses ended cleanly after the owner disappeared.
        mended,
    }
}

/// Increments a gauge until dropped.
pub struct Gauge(Arc<Counters>, fn(&Counters) -> &AtomicU64);

impl Gauge {
    /// Increments the selected gauge.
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
