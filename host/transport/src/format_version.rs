//! The cluster version in which this process writes log entries and peer messages.
//!
//! It can be ahead of the applied state, because a lagging member stores and relays entries that follow the
//! upgrade. It is raised before any such data enters the process: by the log's stamp, by a state that is
//! loaded or applied, and by a peer request in a newer protocol.

use headwater_node_metadata::version::{LATEST, V14};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A shared version that only increases.
#[derive(Clone)]
pub struct FormatVersion {
    current: Arc<AtomicU32>,
    max: u32,
}

impl Default for FormatVersion {
    fn default() -> FormatVersion {
        FormatVersion::up_to(LATEST)
    }
}

impl FormatVersion {
    /// Starts at version 14 and supports versions up to `max`.
    pub(crate) fn up_to(max: u32) -> FormatVersion {
        FormatVersion { current: Arc::new(AtomicU32::new(V14)), max }
    }

    /// The version to write in.
    pub fn current(&self) -> u32 {
        self.current.load(Ordering::Acquire)
    }

    /// The newest supported version.
    pub fn max(&self) -> u32 {
        self.max
    }

    /// Whether this process can read `version`.
    pub fn supports(&self, version: u32) -> bool {
        (V14..=self.max).contains(&version)
    }

    /// Records that the cluster has irrevocably reached `version`.
    pub fn raise(&self, version: u32) {
        self.current.fetch_max(version, Ordering::AcqRel);
    }
}
