//! A sample of the requests that this node admitted, for rehearsing another policy. In memory only.

use super::{Operation, Ownership, RequestData, RequestSource};
use headwater_metadata::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const SLOTS: usize = 512;
/// A slot is rewritten at most this often, so most requests cost only a hash.
const KEEP_SECONDS: u64 = 10;
const MAX_AGE_SECONDS: u64 = 3600;
/// Larger requests are left out, so that the sample fits in one RPC response.
const MAX_REQUEST_BYTES: usize = 2 << 10;

/// A request that was not rejected. Sent between nodes, so the field order is fixed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SampledRequest {
    pub(super) operation: Operation,
    pub(super) ownership: Ownership,
    pub(super) data: RequestData,
    /// The headers that were looked up. Any other may hold a secret, and is unknown.
    pub(super) known_headers: Vec<String>,
}

impl SampledRequest {
    /// A copy without the header `name`, if the request has it.
    pub fn without_header(&self, name: &str) -> Option<SampledRequest> {
        let mut copy = self.clone();
        copy.data.headers.remove(name)?;
        Some(copy)
    }

    /// A copy whose stream has this state.
    pub fn in_state(&self, ownership: Ownership) -> SampledRequest {
        SampledRequest { ownership, ..self.clone() }
    }

    /// Whether the state of its stream names `node`.
    pub fn names_node(&self, node: NodeId) -> bool {
        match self.ownership {
            Ownership::Unregistered | Ownership::Unplaced => false,
            Ownership::Placed(owner) | Ownership::Opened(owner) | Ownership::Closed(owner) => owner == node,
            Ownership::Transferring { source, target } => source == node || target == node,
        }
    }
}

impl std::fmt::Display for SampledRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", format!("{:?}", self.operation).to_lowercase(), self.data.path)?;
        self.data.client.map_or(Ok(()), |client| write!(f, " from {client}"))
    }
}

#[derive(Default)]
struct Slot {
    /// In seconds of the monotonic clock.
    keep_until: AtomicU64,
    request: Mutex<Option<Box<SampledRequest>>>,
}

/// Equal requests share a slot, so a busy stream does not displace the others.
pub(crate) struct RequestSample(Box<[Slot]>);

impl RequestSample {
    pub(crate) fn new() -> RequestSample {
        RequestSample(std::iter::repeat_with(Slot::default).take(SLOTS).collect())
    }

    /// Copies the request with the named `headers`, if its slot is due.
    pub(super) fn offer(
        &self,
        now: Duration,
        operation: Operation,
        ownership: Ownership,
        request: &dyn RequestSource,
        headers: impl FnOnce() -> Vec<String>,
    ) {
        let path = request.path();
        let client = request.client();
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((path, operation as u8, client));
        let slot = &self.0[hash as usize % SLOTS];
        if now.as_secs() < slot.keep_until.load(Relaxed) {
            return;
        }
        slot.keep_until.store(now.as_secs() + KEEP_SECONDS, Relaxed);
        let known_headers = headers();
        let fits = path.len() + super::request::header_bytes(request, &known_headers) <= MAX_REQUEST_BYTES;
        *slot.request.lock() = fits.then(|| {
            let data = RequestData::copy(request, &known_headers);
            Box::new(SampledRequest { operation, ownership, data, known_headers })
        });
    }

    pub(crate) fn requests(&self, now: Duration) -> Vec<SampledRequest> {
        let recent = self.0.iter().filter(|it| now.as_secs() < it.keep_until.load(Relaxed) + MAX_AGE_SECONDS);
        recent.filter_map(|slot| slot.request.lock().as_deref().cloned()).collect()
    }
}
