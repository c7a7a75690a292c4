//! Tracks the progress of this node's recoveries, so that no other node repeats one that is still advancing.

use crate::Inner;
use headwater_node_metadata::Session;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

/// The monotonic time at which each running recovery last advanced.
#[derive(Default)]
pub(crate) struct Recoveries(Mutex<BTreeMap<Session, Duration>>);

/// Lists a recovery until it is dropped.
pub(super) struct Running<'a>(&'a Recoveries, Session);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl Inner {
    pub(super) fn track_recovery(&self, retired: Session) -> Running<'_> {
        self.record_progress(retired);
        Running(&self.recoveries, retired)
    }

    pub(super) fn record_progress(&self, retired: Session) {
        self.recoveries.0.lock().insert(retired, self.env.clock.monotonic());
    }

    pub(crate) fn recoveries(&self) -> BTreeMap<Session, Duration> {
        let now = self.env.clock.monotonic();
        self.recoveries.0.lock().iter().map(|(session, at)| (*session, now.saturating_sub(*at))).collect()
    }
}
