//! Admits a request as soon as its head has arrived.
//!
//! HTTP/2 connections and other nodes can bring any number of requests at once, and each may wait for seconds.

use super::Capacity;
use super::ledger::{Charge, Ledger, Use};
use super::memory::{LOW_MEMORY, Pressure};
use super::overload::ClientConnection;
use crate::error::{Problem, RETRY_AFTER};
use headwater_node_env::count;
use http::{Request, Version};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// What a connection or a live reader may use without a further reservation: an ordinary head, or a small response.
pub(crate) const ALLOWANCE: usize = 8 << 10;
/// The approximate memory of a request with an ordinary head and a small body.
const REQUEST_BYTES: usize = 8 << 10;
/// The same for a header, without its name and value.
const HEADER_OVERHEAD: usize = 112;
/// The requests that an accepted connection can always have, whatever others do.
const REQUESTS_PER_CONNECTION: usize = 4;
/// HTTP/2 connections are not read while more requests than this wait for their first turn.
const MAX_UNSTARTED: usize = 1_000;

/// The memory of one request.
pub(crate) struct RequestCharge {
    base: Charge,
    large_head: Option<Charge>,
    /// `None` for another node.
    connection: Option<Arc<ClientConnection>>,
    is_unstarted: bool,
    /// Whether the request may run. A refusal takes memory too, until it is sent.
    is_admitted: bool,
}

impl Capacity {
    /// Charges a request of a client's `connection`, or of another node. Returns `None` without a memory limit.
    pub(crate) fn admit_request<B>(
        &self,
        request: &Request<B>,
        connection: Option<&Arc<ClientConnection>>,
    ) -> Option<Box<RequestCharge>> {
        let ledger = &self.ledger;
        if !ledger.is_limited() {
            return None;
        }

        let excess = head_size(request).saturating_sub(ALLOWANCE);
        let large_head = (excess > 0).then(|| ledger.charge(Use::LargeHead, excess));
        let base = ledger.charge(Use::Request, REQUEST_BYTES);

        let mut earlier = 0;
        if let Some(connection) = connection {
            earlier = connection.requests.fetch_add(1, Relaxed);
            connection.unparsed.store(0, Relaxed);
        }
        let is_unstarted = connection.is_some() && request.version() >= Version::HTTP_2;
        if is_unstarted {
            ledger.unstarted.fetch_add(1, Relaxed);
        }

        let is_own_request = connection.is_some() && earlier < REQUESTS_PER_CONNECTION;
        let is_admitted = (large_head.is_none() || ledger.is_affordable(Use::LargeHead))
            && (is_own_request || self.has_memory_for_request());
        let connection = connection.cloned();
        Some(Box::new(RequestCharge { base, large_head, connection, is_unstarted, is_admitted }))
    }

    /// Live readers have their own admission, and must not use up what is guaranteed to writers.
    pub(crate) fn has_memory_for_request(&self) -> bool {
        let ledger = &self.ledger;
        if ledger.pressure() == Pressure::Normal {
            return true;
        }
        let readers = self.http_counters.live_readers.load(Relaxed) as usize * REQUEST_BYTES;
        ledger.charged(Use::Request).saturating_sub(readers) <= ledger.guaranteed()
    }

    /// The 503 for a request that was not admitted.
    pub(crate) fn refuse_request(&self) -> Problem {
        count(&self.counters.refused_requests);
        Problem::unavailable(LOW_MEMORY, RETRY_AFTER)
    }
}

fn head_size<B>(request: &Request<B>) -> usize {
    let mut size = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    for (name, value) in request.headers() {
        size += HEADER_OVERHEAD + name.as_str().len() + value.len();
    }
    size
}

impl Ledger {
    /// Whether requests arrive faster than they are started, and so faster than they can be refused.
    pub(crate) fn has_backlog(&self) -> bool {
        self.unstarted.load(Relaxed) > MAX_UNSTARTED
    }
}

impl RequestCharge {
    /// Records that the request's task has run. Returns whether the request is admitted.
    pub(crate) fn start(&mut self) -> bool {
        if std::mem::take(&mut self.is_unstarted) {
            self.base.ledger.unstarted.fetch_sub(1, Relaxed);
        }
        self.is_admitted
    }

    /// The charge for the response, which does not keep the request's head.
    pub(crate) fn for_response(mut self: Box<Self>) -> Box<RequestCharge> {
        self.large_head = None;
        self
    }
}

impl Drop for RequestCharge {
    fn drop(&mut self) {
        self.start();
        if let Some(connection) = &self.connection {
            connection.requests.fetch_sub(1, Relaxed);
        }
    }
}
