//! The rules for the only node of a cluster, which a later process may restore at any time. See
//! `docs/design/auto-restore.md`.

use crate::Metadata;
use crate::core::Core;
use crate::error::{Fatal, Unavailable};
use crate::liveness::moment::Moment;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

/// How long the nodes of a cluster may still respond after a restore has marked it as superseded.
pub const SURVIVOR_GRACE: Duration = Duration::from_secs(5);
/// The rest of the grace period allows for clock rates.
const LEASE_LENGTH: Duration = SURVIVOR_GRACE.saturating_sub(Duration::from_millis(500));

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Checks are counted instead of time, so that a pause of this process does not count.
const MAX_CHECKS_WITHOUT_QUORUM: u32 = 12;

/// When the store was last asked, and knew of no restore. A sole voter is its own quorum, so nothing else tells it
/// that its state is still the newest.
#[derive(Default)]
pub(crate) struct GenerationLease(watch::Sender<Option<Moment>>);

impl Core {
    /// Whether no restored cluster can be serving yet. Only a single node keeps track.
    pub(crate) fn holds_generation(&self, now: &Moment) -> bool {
        let is_recent = |asked: Moment| asked.elapsed(now) < LEASE_LENGTH;
        !self.settings.single_node || self.generation_lease.0.borrow().is_some_and(is_recent)
    }

    pub(crate) async fn wait_for_generation(&self, timeout: Duration) -> Result<(), Unavailable> {
        if !self.settings.single_node {
            return Ok(());
        }
        let mut renewals = self.generation_lease.0.subscribe();
        let renewed = async {
            while !self.holds_generation(&Moment::now(&self.env)) {
                // The sender lives in `self`, so this cannot fail.
                let _ = renewals.changed().await;
            }
        };
        let cause = "cannot confirm that no other process has replaced this one: the store is not responding";
        self.env.timeout(timeout, renewed).await.ok_or_else(|| Unavailable(cause.to_owned()))
    }
}

impl Metadata {
    /// Whether this is the only node, which a later process may restore at any time.
    pub fn is_single_node(&self) -> bool {
        self.core.settings.single_node
    }

    /// Whether this member is its own quorum.
    pub fn is_sole_voter(&self) -> bool {
        is_sole_voter(&self.core)
    }

    /// Records that this member cannot continue with its data directory.
    pub fn require_restore(&self) {
        self.core.needs_restore.store(true, Ordering::Relaxed);
    }

    /// Whether this member has stopped because it cannot continue with its data directory.
    pub fn needs_restore(&self) -> bool {
        self.core.needs_restore.load(Ordering::Relaxed)
    }

    /// Call this before asking the store for a restore, and call the result if there was none.
    pub fn begin_generation_check(&self) -> impl FnOnce() + Send + '_ {
        let asked = Moment::now(&self.core.env);
        move || {
            self.core.generation_lease.0.send_replace(Some(asked));
        }
    }

    /// Whether no other process can be serving in place of a single node. Always true for other nodes.
    pub fn holds_generation(&self) -> bool {
        self.core.holds_generation(&Moment::now(&self.core.env))
    }

    /// Whether the cluster has had no other member since the entry at `index`.
    pub fn is_alone_since(&self, index: u64) -> bool {
        let config = self.core.metrics().membership_config;
        config.membership().nodes().count() == 1 && config.log_id().is_some_and(|id| id.index <= index)
    }
}

fn is_sole_voter(core: &Core) -> bool {
    core.members().voters == BTreeSet::from([core.me.member])
}

/// Stops this member once only a restore can give it a quorum.
pub(crate) async fn watch(core: Arc<Core>) {
    let mut failed_checks = 0;
    while failed_checks < MAX_CHECKS_WITHOUT_QUORUM {
        core.env.clock.sleep(CHECK_INTERVAL).await;
        if *core.stop.borrow() {
            return;
        }
        let needs_no_other = is_sole_voter(&core) && core.behind().is_none();
        failed_checks = if needs_no_other || core.has_quorum() { 0 } else { failed_checks + 1 };
    }
    let cause = match core.behind() {
        Some(_) => "another process has continued the cluster since this data directory was last used",
        None => "the previous process disappeared before it had handed over its vote",
    };
    core.needs_restore.store(true, Ordering::Relaxed);
    core.fatal.report(Fatal::Raft(cause.to_owned()));
}
