//! How much memory a client's batch takes, from its entries to its results. Pure.

use crate::error::Problem;
use headwater_node_protocol::appends::Entry;
use headwater_node_protocol::limits::MAX_BATCH_ENTRIES;
use http::{HeaderMap, HeaderValue, StatusCode};

/// The approximate memory of a parsed entry and of its result, without its name, headers and body.
const ENTRY_OVERHEAD: usize = 1 << 10;
/// What it takes in addition while it runs, without the batch's headers.
const RUNNING_OVERHEAD: usize = 4 << 10;
/// The approximate memory of a header, without its value.
const HEADER_OVERHEAD: usize = 128;
/// A producer's entry has three headers and a content type.
const USUAL_HEADERS: usize = 5;

/// What is known of a batch's memory from its head.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    /// What an entry takes in addition while it runs.
    running: usize,
    /// The most that one batch may have.
    limit: usize,
}

/// The memory of a parsed batch.
pub(crate) struct Plan {
    pub bytes: usize,
    /// How many entries may run at once. Fewer than all only if they would exceed the limit together.
    pub max_running: usize,
}

impl Sizes {
    /// `headers` are those that every entry gets.
    pub(crate) fn new(headers: &HeaderMap, limit: usize) -> Sizes {
        Sizes { running: RUNNING_OVERHEAD + headers.values().map(header_size).sum::<usize>(), limit }
    }

    /// What an ordinary batch takes at most, without the cost of parsing it.
    pub(crate) fn estimate(self, root: &str, body: &[u8]) -> usize {
        let lines = memchr::memchr_iter(b'\n', body.trim_ascii()).take(MAX_BATCH_ENTRIES - 1).count() + 1;
        let entry = ENTRY_OVERHEAD + self.running + 2 * root.len() + USUAL_HEADERS * HEADER_OVERHEAD;
        (lines * entry + 2 * body.len()).min(self.limit)
    }

    /// Fails if not even one entry could run.
    pub(crate) fn plan(self, entries: &[Entry]) -> Result<Plan, Problem> {
        let mut parsed = 0;
        for entry in entries {
            parsed += ENTRY_OVERHEAD + entry.name.len() + entry.path.as_str().len() + entry.body.len();
            parsed += entry.headers.iter().map(|(_, value)| header_size(value)).sum::<usize>();
        }

        let max_running = entries.len().min(self.limit.saturating_sub(parsed) / self.running);
        if max_running == 0 {
            let detail =
                "the batch needs more memory than --memory-limit allows; nothing was stored, so split it";
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail));
        }
        Ok(Plan { bytes: parsed + max_running * self.running, max_running })
    }
}

fn header_size(value: &HeaderValue) -> usize {
    HEADER_OVERHEAD + value.len()
}
