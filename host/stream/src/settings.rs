//! Stream engine settings.

use headwater_node_protocol::limits::{MAX_UNCOMMITTED, REQUEST_TIMEOUT};
use headwater_node_store::wal::WalSettings;
use std::time::Duration;

/// Settings of the streams of a node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Idle time after which a stream is flushed and released.
    pub idle_close: Duration,
    /// The same for a stream that is closed for appends, once that is committed.
    pub finished_close: Duration,
    /// Maximum open streams. The least recently used idle streams are released first.
    pub max_open: usize,
    /// How long a request waits for a transfer, a recovery, memory or an open slot before it fails with a
    /// retryable error.
    pub wait: Duration,
    /// Timeout for confirming ownership through the store.
    pub proof_wait: Duration,
    /// Number of WAL objects that triggers a commit.
    pub commit_objects: u64,
    /// Age of the oldest uncommitted record that triggers a commit.
    pub commit_age: Duration,
    /// Interval between compaction passes.
    pub compact_every: Duration,
    /// Target run size. Size-limited reads end at run boundaries.
    pub run_bytes: u64,
    /// Maximum uncommitted bytes. Further appends wait.
    pub uncommitted_bytes: usize,
    /// Committed bytes that are kept in memory for readers near the tail.
    pub tail_bytes: u64,
    /// Whether to keep rates per stream.
    pub traffic_stats: bool,
    /// WAL settings.
    pub wal: WalSettings,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            idle_close: Duration::from_secs(600),
            finished_close: Duration::from_secs(8),
            max_open: 10_000,
            wait: REQUEST_TIMEOUT,
            proof_wait: Duration::from_secs(2),
            commit_objects: 256,
            commit_age: Duration::from_secs(10),
            compact_every: Duration::from_secs(30),
            run_bytes: 4 << 20,
            uncommitted_bytes: MAX_UNCOMMITTED,
            tail_bytes: 64 << 20,
            traffic_stats: true,
            wal: WalSettings::default(),
        }
    }
}
