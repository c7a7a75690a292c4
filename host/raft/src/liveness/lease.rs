//! Node side of liveness: sends heartbeats and tracks the lease.

use super::bound::{self, Demand};
use super::clocks::ClockSkew;
use super::moment::Moment;
use super::{HeartbeatRequest, HeartbeatResponse, RENEW_PATH, Renewal, StoreHealth, heartbeat_interval};
use crate::core::Core;
use crate::propose::Proposer;
use crate::{health, wire};
use headwater_node_env::count;
use headwater_node_metadata::{RetiredBy, Session};
use headwater_node_transport::Lane;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Maximum heartbeat interval while the clock skew is unknown.
const CLOCK_SYNC_INTERVAL: Duration = Duration::from_millis(100);

/// A wall clock that moves this far against the boot clock was stepped.
const CLOCK_STEP_THRESHOLD: Duration = Duration::from_secs(1);

/// The lease of this process's session. Cheap to clone.
#[derive(Clone)]
pub struct Lease {
    pub(super) core: Arc<Core>,
    pub(super) held: Arc<Mutex<Held>>,
    pub(super) demand: Arc<Mutex<Demand>>,
    /// Observed store health and when it last changed.
    store: Arc<Mutex<(StoreHealth, Duration)>>,
    try_store: Arc<AtomicBool>,
    /// Latest skew estimate and when it was taken.
    compared: Arc<Mutex<Option<(ClockSkew, Moment)>>>,
}

#[derive(Default)]
pub(super) struct Held {
    grant: Option<Grant>,
    /// The bound in force, and its session. The leases of other sessions are void.
    pub bound: Option<(Session, Duration)>,
}

#[derive(Clone, Copy)]
struct Grant {
    session: Session,
    sent: Moment,
    length: Duration,
    /// Unknown before cluster version 17.
    confirmation_age: Option<Duration>,
}

impl Lease {
    pub(crate) fn new(core: Arc<Core>) -> Lease {
        let (held, demand, store, try_store, compared) = Default::default();
        Lease { core, held, demand, store, try_store, compared }
    }

    /// Whether the session's lease is valid now. Read the protected data first, then check the lease.
    pub fn holds(&self, session: Session) -> bool {
        let now = Moment::now(&self.core.env);
        let Held { grant, bound } = *self.held.lock();
        let Some(grant) = grant.filter(|grant| grant.session == session) else { return false };
        let elapsed = grant.sent.elapsed(&now);
        let is_within = |(of, bound)| {
            of == session && grant.confirmation_age.is_some_and(|age| age + elapsed < bound::usable(bound))
        };
        elapsed < grant.length && bound.is_none_or(is_within) && self.core.holds_generation(&now)
    }

    /// Records store health, which heartbeats report to the leader.
    pub fn store_seen(&self, seen: StoreHealth) {
        let mut store = self.store.lock();
        if store.0 != seen {
            *store = (seen, self.core.env.clock.boot());
        }
    }

    /// Lower bound of cluster time in Unix milliseconds, used to decide expiry. `None` until the clock has
    /// been compared, and again after it is stepped.
    pub fn earliest_ms(&self) -> Option<u64> {
        self.time_ms(|ahead| ahead.of_earliest_ms)
    }

    /// Upper bound of cluster time, used to record last access. Usually equals the lower bound.
    pub fn latest_ms(&self) -> Option<u64> {
        self.time_ms(|ahead| ahead.of_latest_ms)
    }

    fn time_ms(&self, ahead_ms: impl Fn(ClockSkew) -> i64) -> Option<u64> {
        let now = Moment::now(&self.core.env);
        let (ahead, _) =
            self.compared.lock().filter(|(_, then)| then.wall_step(&now) < CLOCK_STEP_THRESHOLD)?;
        Some(now.wall_ms().saturating_add_signed(ahead_ms(ahead).saturating_neg()))
    }

    fn compare(&self, ahead: ClockSkew, sent: Moment) {
        let mut compared = self.compared.lock();
        let before = compared
            .filter(|(_, then)| then.wall_step(&sent) < CLOCK_STEP_THRESHOLD)
            .map(|(before, _)| before);
        // Keep the better estimate: with a node down or a new leader, the remaining clocks may be the wrong
        // ones.
        if before.is_some_and(|before| before.samples > ahead.samples) {
            return;
        }
        *compared = Some((ahead, sent));
        let differs = |ahead: ClockSkew| (ahead.of_earliest_ms, ahead.of_latest_ms) != (0, 0);
        if differs(ahead) && !before.is_some_and(differs) {
            count(&self.core.counters.clocks_wrong);
            tracing::warn!(
                ?ahead,
                "clock skew detected: synchronize the nodes' wall clocks, or streams may expire late"
            );
        }
    }

    /// Whether the leader asks idle nodes to probe the store.
    pub fn shall_try_store(&self) -> bool {
        self.try_store.load(Ordering::Relaxed)
    }

    fn heartbeat(&self, session: Session) -> HeartbeatRequest {
        let (seen, since) = *self.store.lock();
        let lasts = self.core.env.clock.boot().saturating_sub(since).as_millis();
        HeartbeatRequest {
            session,
            store_fails_ms: (seen == StoreHealth::Fails).then(|| u64::try_from(lasts).unwrap_or(u64::MAX)),
            store_works: seen == StoreHealth::Works,
            wall_ms: self.core.env.now_ms(),
        }
    }

    /// Sends heartbeats while there is a session.
    pub(crate) async fn renew_loop(self, proposer: Proposer) {
        let mut sessions = proposer.session();
        let interval = heartbeat_interval(self.core.settings.evict_after);
        let mut stop = self.core.stop.subscribe();
        let mut quorum = self.core.env.clock.monotonic();
        let mut warned = false;

        loop {
            let session = *sessions.borrow_and_update();
            let leader = self.core.leader();
            if let Some(session) = session
                && let Some(by) = self.send_heartbeat(session, interval).await
            {
                proposer.ended(session, by);
            }

            let now = self.core.env.clock.monotonic();
            if self.core.has_quorum() {
                quorum = now;
                if std::mem::take(&mut warned) {
                    tracing::warn!("quorum restored");
                }
            } else if !warned && now.saturating_sub(quorum) >= self.core.settings.evict_after {
                warned = true;
                let why = "a majority of voters is unreachable: start the missing nodes".to_owned();
                tracing::warn!(
                    why = self.core.root_cause_or(why),
                    "quorum lost: streams cannot be created, placed or transferred; open streams continue"
                );
            }

            let is_bounded = self.held.lock().bound.is_some();
            let interval = if is_bounded { bound::HEARTBEAT_INTERVAL } else { interval };
            let pause =
                if self.earliest_ms().is_some() { interval } else { interval.min(CLOCK_SYNC_INTERVAL) };
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                changed = sessions.changed() => if changed.is_err() { return },
                () = self.core.env.clock.sleep(pause) => {}
                () = self.core.leader_changes(leader), if leader != Some(self.core.me.member) => {}
            }
        }
    }

    async fn request(
        &self,
        leader: u64,
        heartbeat: HeartbeatRequest,
        timeout: Duration,
    ) -> Result<Renewal, String> {
        let core = &*self.core;
        let has_report = health::is_enabled(&self.core);
        let (path, message) = match has_report {
            true => (RENEW_PATH, core.client.message(&(heartbeat, health::report(core)))),
            false => ("/heartbeat", core.client.message(&heartbeat)),
        };
        let call = core.client.request(leader, Lane::Control, path, message, timeout);
        let bytes = core
            .while_leading(leader, call)
            .await
            .ok_or("the leader has changed")?
            .map_err(|error| error.to_string())?;
        match has_report {
            true => wire::read_message::<Result<Renewal, String>>(&bytes)?,
            false => wire::read_message::<Result<HeartbeatResponse, String>>(&bytes)?.map(Renewal::from),
        }
    }

    /// Sends one heartbeat, and returns the reason if the session has ended. A replaced member gets no
    /// replication, so this is its only way to find out.
    async fn send_heartbeat(&self, session: Session, interval: Duration) -> Option<RetiredBy> {
        let sent = Moment::now(&self.core.env);
        let leader = self.core.leader()?;
        let heartbeat = self.heartbeat(session);
        let Renewal { response, confirmation_age, report } = if leader == self.core.me.member {
            self.core.liveness.handle_heartbeat(&self.core, &heartbeat).await
        } else {
            let renewal = self.request(leader, heartbeat, interval * 2).await;
            renewal.unwrap_or_else(|why| HeartbeatResponse::Denied { why, ahead: None }.into())
        };

        if let Some(report) = report {
            self.core.health.receive(report);
        }
        if let HeartbeatResponse::Granted { ahead: Some(ahead), .. }
        | HeartbeatResponse::Denied { ahead: Some(ahead), .. } = &response
        {
            self.compare(*ahead, sent);
        }

        match response {
            HeartbeatResponse::Granted { length, try_store, .. } => {
                self.try_store.store(try_store, Ordering::Relaxed);
                count(&self.core.counters.leases_renewed);
                self.held.lock().grant = Some(Grant { session, sent, length, confirmation_age });
                if let Some(age) = confirmation_age {
                    self.core.record_quorum(sent.monotonic().saturating_sub(age));
                }
                let round_trip = self.core.env.clock.monotonic().saturating_sub(sent.monotonic());
                self.demand.lock().record(round_trip, confirmation_age.unwrap_or_default());
            }
            HeartbeatResponse::Ended(by) => return Some(by),
            HeartbeatResponse::Denied { why, .. } => tracing::debug!(%session, why, "lease not renewed"),
        }
        None
    }
}
