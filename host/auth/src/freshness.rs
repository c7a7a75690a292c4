//! Confirms that the local view is recent, with read barriers that all requests share.
//!
//! One task runs them, once a second and on demand. So a node that is cut off from the leader notices, and no
//! number of unknown tokens causes more than 20 barriers per second.

use crate::grant::Denial;
use headwater_node_env::{Env, count};
use headwater_node_raft::Log;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tokio::sync::{Notify, watch};

const INTERVAL: Duration = Duration::from_secs(1);
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// How long a request waits for a barrier. Covers an election.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

const NO_LEADER: &str =
    "cannot check the token: this node cannot reach the metadata leader; retry, or use another node";
const MAYBE_REPLACED: &str = "cannot check the token: this process cannot confirm with the store that no other has replaced it; retry later";
const STALE_WITHOUT_LEADER: &str = "cannot check the token: this node has not reached the metadata leader within \
    --auth-max-staleness; retry, or use another node. A higher value keeps open streams available for longer, but a \
    node that is cut off then accepts a revoked token for as long";
const STALE_WITHOUT_STORE: &str = "cannot check the token: within --auth-max-staleness, this process could not \
    confirm with the store that no other has replaced it; retry later. With a higher value it serves for longer, but a \
    replaced process then accepts a revoked token for as long";

pub(crate) struct Freshness {
    env: Env,
    max_staleness: Duration,
    is_single_node: bool,
    /// In milliseconds of the boot clock, which counts time spent suspended.
    fresh_until: AtomicU64,
    /// The number of the last barrier that started.
    started: AtomicU64,
    /// The number of the last barrier that succeeded.
    confirmed: watch::Sender<u64>,
    wanted: Notify,
}

impl Freshness {
    pub(crate) fn new(env: Env, max_staleness: Duration, is_single_node: bool) -> Freshness {
        Freshness {
            env,
            max_staleness,
            is_single_node,
            fresh_until: AtomicU64::new(0),
            started: AtomicU64::new(0),
            confirmed: watch::Sender::new(0),
            wanted: Notify::new(),
        }
    }

    /// The denial for a view that is not fresh.
    pub(crate) fn stale(&self) -> Denial {
        Denial::Unavailable(if self.is_single_node { STALE_WITHOUT_STORE } else { STALE_WITHOUT_LEADER })
    }

    /// The denial after a barrier has timed out. A higher maximum staleness does not help a view that is still fresh.
    fn unconfirmed(&self) -> Denial {
        if !self.is_fresh() {
            return self.stale();
        }
        Denial::Unavailable(if self.is_single_node { MAYBE_REPLACED } else { NO_LEADER })
    }

    /// Whether views from now on have every revocation that is older than the maximum staleness.
    pub(crate) fn is_fresh(&self) -> bool {
        millis(self.env.clock.boot()) < self.fresh_until.load(SeqCst)
    }

    /// Waits until the local view has everything that was committed before the call.
    pub(crate) async fn confirm(&self) -> Result<(), Denial> {
        let next = self.started.load(SeqCst) + 1;
        let mut confirmed = self.confirmed.subscribe();
        self.wanted.notify_one();
        let wait = async { confirmed.wait_for(|number| *number >= next).await.is_ok() };
        if self.env.timeout(CONFIRM_TIMEOUT, wait).await == Some(true) {
            Ok(())
        } else {
            Err(self.unconfirmed())
        }
    }

    pub(crate) async fn confirm_if_stale(&self) -> Result<(), Denial> {
        if self.is_fresh() { Ok(()) } else { self.confirm().await }
    }

    pub(crate) async fn run(&self, log: &dyn Log, confirmations: &AtomicU64) {
        let clock = &self.env.clock;
        loop {
            let number = self.started.fetch_add(1, SeqCst) + 1;
            let start = clock.boot();
            let is_confirmed = log.barrier().await.is_ok();
            if is_confirmed {
                count(confirmations);
                self.fresh_until.store(millis(start.saturating_add(self.max_staleness)), SeqCst);
                self.confirmed.send_replace(number);
            }
            clock.sleep(MIN_PAUSE).await;
            if is_confirmed {
                self.env
                    .timeout((start + INTERVAL).saturating_sub(clock.boot()), self.wanted.notified())
                    .await;
            }
        }
    }
}

fn millis(duration: Duration) -> u64 {
    duration.as_secs().saturating_mul(1000).saturating_add(duration.subsec_millis().into())
}
