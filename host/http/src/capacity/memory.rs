//! How close the node is to its memory limit.

/// The detail of a 503 that memory pressure caused.
pub(crate) const LOW_MEMORY: &str = "the node is low on memory; retry later or raise --memory-limit";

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
