//! Released names and shapes, as conversions to the current ones. The product does not use them.

use crate::wal::WalSettings;
use crate::{Sink, Store, Wal};
use headwater_metadata::Session;
use std::sync::Arc;

/// Settings of a write-ahead log.
#[derive(Clone, Debug)]
pub struct WalOptions {
    /// Maximum uploads in flight. `None` means two on a disk or in PostgreSQL (the second fills the gap between
    /// fsyncs; more only split groups) and four elsewhere, to hide network latency. A file WAL always uses one.
    pub in_flight: Option<usize>,
    /// Records are batched up to this size.
    pub object_bytes: usize,
    /// Memory for records that are not durable yet. A record is never larger than this.
    pub memory_bytes: usize,
}

impl Default for WalOptions {
    fn default() -> WalOptions {
        let WalSettings { in_flight, object_bytes, memory_bytes, .. } = WalSettings::default();
        WalOptions { in_flight, object_bytes, memory_bytes }
    }
}

impl From<WalOptions> for WalSettings {
    fn from(WalOptions { in_flight, object_bytes, memory_bytes }: WalOptions) -> WalSettings {
        WalSettings { in_flight, object_bytes, memory_bytes, reorders: false, ..WalSettings::default() }
    }
}

impl Wal {
    /// Starts a session's WAL at sequence number 0, in the format chosen by [`Store::prepare_log`] (objects
    /// by default). Call once per session.
    pub fn start(
        store: &Store,
        session: Session,
        nonce: u128,
        options: WalOptions,
        sink: Arc<dyn Sink>,
    ) -> Wal {
        Wal::spawn(store, session, nonce, options.into(), sink)
    }
}
