//! Frontend counters. Field names are metric names.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

headwater_node_env::counters! {
    /// Counters of the frontend.
    Counters, CounterSnapshot {
        /// Open client connections.
        connections,
        /// Client connections accepted.
        accepted,
        /// Times that a connection could not be accepted.
        accept_errors,
        /// Connections rejected with 503 at the connection or memory limit.
        turned_away,
        /// Connections closed by the idle timeout.
        quiet_connections,
        /// Connections closed by the write timeout.
        stuck_connections,
        /// Requests rejected for an ambiguous host or transfer encoding.
        ambiguous_heads,
        /// Requests with malformed or oversized headers.
        unreadable_heads,
        /// Requests from clients, including those that were redirected or forwarded.
        requests,
        /// Requests that another node forwarded here.
        relayed_here,
        /// Attempts to serve a stream request on this node, without a redirect or forward.
        served,
        /// Requests redirected to the stream's owner.
        redirects,
        /// Requests forwarded to another node.
        forwards,
        /// Requests forwarded because the client could not safely follow a redirect.
        forwards_for_safety,
        /// Invalid policy routes replaced by the native rule.
        overruled,
        /// Requests routed again because the stream had moved or its owner had failed.
        moved,
        /// Times that this node told the owner its applied log index before a redirect or forward.
        told_first,
        /// Requests that waited for this node's metadata to catch up with a peer's.
        caught_up,
        /// Requests that exceeded their deadline.
        late,
        /// Forwarded requests rejected because this node does not own the stream.
        relays_refused,
        /// Responses with status 400 or above, to clients and to forwarding nodes.
        refused,
        /// Responses with status 500 or above except 507, to clients and to forwarding nodes.
        failed,
        /// Responses to clients with a 5xx status. Compare with headwater_http_requests_total.
        server_errors,
        /// Request body bytes received.
        uploaded_bytes,
        /// Request bodies rejected at the upload memory limit.
        refused_uploads,
        /// Long-polls and SSE reads in progress.
        live_readers,
        /// Long-polls started.
        long_polls,
        /// SSE responses started.
        sse_streams,
        /// SSE responses ended early so that the reader reconnects, for example when a stream has no owner.
        sent_away,
        /// Browser EventSource requests told to reconnect instead of receiving an error.
        put_off,
        /// SSE responses ended cleanly because the stream's owner stayed unavailable.
        mended,
    }
}

/// Increments a gauge until dropped.
pub(crate) struct Gauge(Arc<Counters>, fn(&Counters) -> &AtomicU64);

impl Gauge {
    /// Increments the selected gauge.
    pub(crate) fn new(counters: &Arc<Counters>, which: fn(&Counters) -> &AtomicU64) -> Gauge {
        which(counters).fetch_add(1, Relaxed);
        Gauge(counters.clone(), which)
    }
}

impl Drop for Gauge {
    fn drop(&mut self) {
        self.1(&self.0).fetch_sub(1, Relaxed);
    }
}
