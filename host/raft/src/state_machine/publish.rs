//! Publishes the latest view and applied index to readers.

use arc_swap::ArcSwap;
use headwater_node_env::{Env, invariant};
use headwater_node_metadata::{Digest, LogPoint, Policy, State, View};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, watch};

use super::creations::Creations;
use super::recent::Recent;
use crate::callbacks::Callbacks;
use crate::types::{LogId, point};

/// The published view. Readers load it once per request.
pub(crate) struct Published {
    view: ArcSwap<View>,
    /// The index of `view`, or of the one that is about to replace it.
    newest_index: AtomicU64,
    /// The last entry that was applied.
    last: Mutex<Option<LogId>>,
    applied: watch::Sender<u64>,
    policies: Notify,
    /// A snapshot should cover this index, because replaying up to it may be slow.
    pub(crate) snapshot_due: watch::Sender<u64>,
    /// All calls to previously active policies are at or below this index.
    superseded: AtomicU64,
    /// All changes that a client could observe are at or below this index.
    observable: AtomicU64,
    /// Digests after the last entries.
    pub(crate) recent: Recent,
    pub(crate) creations: Creations,
}

impl Published {
    pub(crate) fn new(state: &State, last: Option<LogId>) -> Published {
        let recent = Recent::default();
        recent.record(state);
        let creations = Creations::default();
        creations.record(state);
        Published {
            recent,
            creations,
            view: ArcSwap::from_pointee(state.view()),
            newest_index: AtomicU64::new(state.index()),
            last: Mutex::new(last),
            applied: watch::Sender::new(last.map_or(0, |id| id.index)),
            policies: Notify::new(),
            snapshot_due: watch::Sender::new(0),
            superseded: AtomicU64::new(0),
            observable: AtomicU64::new(state.index()),
        }
    }

    /// The newest view.
    pub(crate) fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    pub(crate) fn newest_index(&self) -> u64 {
        self.newest_index.load(Ordering::Acquire)
    }

    /// Called before a policy change is published. The snapshot already requested covers the old policy's
    /// decisions.
    pub(super) fn policy_changed(&self) {
        self.superseded.store(*self.snapshot_due.borrow(), Ordering::Release);
    }

    /// A restart from a snapshot that covers this index calls only the active policy.
    pub(crate) fn superseded(&self) -> u64 {
        self.superseded.load(Ordering::Acquire)
    }

    /// Called before an observable change is published.
    pub(super) fn record_observable(&self, state: &State) {
        self.creations.record(state);
        self.observable.fetch_max(state.index(), Ordering::AcqRel);
    }

    /// The index of the last observable change. May be slightly ahead of the view.
    pub(crate) fn observable(&self) -> u64 {
        self.observable.load(Ordering::Acquire)
    }

    /// Index of the last log entry in the view.
    pub(crate) fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    /// The last entry in the newest view; `None` while the view is ahead of the local log.
    pub(crate) fn reached(&self) -> Option<LogPoint> {
        let view = self.view();
        let last = *self.last.lock();
        last.map(point).filter(|last| last.index >= view.index())
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Waits until the view contains the entry at `index`.
    pub(crate) async fn wait_applied(&self, index: u64) {
        // The sender lives in `self`, so this cannot fail.
        let _ = self.applied.subscribe().wait_for(|applied| *applied >= index).await;
    }

    pub(super) fn publish(&self, state: &State, last: Option<LogId>, policies_changed: bool) {
        // Record the entry first, so that any reader of the view finds it.
        let previous = std::mem::replace(&mut *self.last.lock(), last);
        invariant!(
            previous.map(|id| id.index) <= last.map(|id| id.index),
            "the last applied entry has gone back from {previous:?} to {last:?}"
        );

        let applied = last.map_or(0, |id| id.index).max(state.index());
        // First, so that it is never behind a view that somebody has seen.
        self.newest_index.store(state.index(), Ordering::Release);
        self.view.store(Arc::new(state.view()));
        self.applied.send_replace(applied);
        if policies_changed {
            self.policies.notify_one();
        }
    }

    /// Announces each policy in the view to the callbacks once per upload, in log order. Never runs from
    /// apply, which may be waiting for the announcement.
    pub(crate) async fn announce_policies(
        self: Arc<Self>,
        env: Env,
        callbacks: Arc<dyn Callbacks>,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut seen: BTreeSet<(u64, Digest)> = BTreeSet::new();
        loop {
            let view = self.view();
            let put = |policy: &Policy| (policy.put_index, policy.digest);
            let mut fresh: Vec<_> = view.policies().filter(|policy| !seen.contains(&put(policy))).collect();
            fresh.sort_by_key(|policy| policy.put_index);
            for policy in fresh {
                let callbacks = callbacks.clone();
                let digest = policy.digest;
                let component = policy.component.clone();
                env.blocking(move || callbacks.policy_arrived(digest, &component)).await;
            }
            seen = view.policies().map(put).collect();
            // The wait is unbounded, and an old view keeps a whole state alive.
            drop(view);
            tokio::select! {
                biased;
                () = self.policies.notified() => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
        }
    }
}
