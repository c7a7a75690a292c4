//! The frontend's shares of the memory limit, and how close the node is to it.

use headwater_node_protocol::limits::{HTTP2_CONNECTION_WINDOW, MAX_BODY, MAX_UPLOADS};

/// The detail of a 503 that memory pressure caused.
pub(crate) const LOW_MEMORY: &str = "the node is low on memory; retry later or raise --memory-limit";

/// The frontend's shares of the memory limit, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryOptions {
    /// Request bodies in flight.
    pub uploads: usize,
    /// Response compressors.
    pub compression: usize,
    /// Connections and live readers, which may exceed it while memory is free. It also sizes the share for responses.
    /// `None` without a limit.
    pub connections: Option<u64>,
    /// What the cluster's stream names may hold beyond 256 bytes each. `None` without a limit.
    pub long_names: Option<u64>,
}

impl Default for MemoryOptions {
    fn default() -> MemoryOptions {
        MemoryOptions { uploads: MAX_UPLOADS, compression: 32 << 20, connections: None, long_names: None }
    }
}

impl MemoryOptions {
    /// The largest request body. One that needed the whole share would fail whenever another is in flight.
    pub(crate) fn max_body(self) -> usize {
        MAX_BODY.min(self.uploads / 2)
    }

    /// The flow control window of an HTTP/2 connection.
    pub(crate) fn http2_window(self) -> u32 {
        let window = self.connections.and_then(|share| u32::try_from(share / 8).ok());
        window.unwrap_or(u32::MAX).min(HTTP2_CONNECTION_WINDOW)
    }
}

/// How close the node is to its memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// Nothing is rejected.
    Normal,
    /// Live readers beyond the share for connections are rejected, and so are other connections beyond it.
    High,
    /// New streams and large bodies are also rejected.
    Critical,
}

impl Pressure {
    /// The pressure when `resident` of `limit` bytes are in use.
    pub fn of(resident: u64, limit: u64) -> Pressure {
        if resident > Pressure::Critical.threshold(limit) {
            Pressure::Critical
        } else if resident > Pressure::High.threshold(limit) {
            Pressure::High
        } else {
            Pressure::Normal
        }
    }

    /// The bytes in use above which a node with this limit has this pressure.
    pub(crate) fn threshold(self, limit: u64) -> u64 {
        match self {
            Pressure::Normal => 0,
            Pressure::High => limit / 4 * 3,
            Pressure::Critical => limit / 8 * 7,
        }
    }
}
