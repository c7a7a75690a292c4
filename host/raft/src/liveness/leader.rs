//! Leader side of liveness: grants leases and evicts sessions that miss heartbeats.

use super::clocks::{ClockSkew, Clocks};
use super::ledger::{Ledger, Tick};
use super::moment::Moment;
use super::{
    HeartbeatRequest, HeartbeatResponse, NO_QUORUM, Renewal, STORE_FAILS, UnresponsiveSession,
    heartbeat_interval, lease_length,
};
use crate::consistency::ConsistencyStatus;
use crate::core::{Core, LeaderState};
use crate::types::{LeaderId, Proposal};
use crate::{health, membership};
use headwater_node_env::count;
use headwater_node_env::task::spawn_critical;
use headwater_node_metadata::{Entry, RetiredBy, Session, SessionState, View};
use openraft::impls::ProgressResponder;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A tick is late after this many of the leader's own heartbeat intervals.
const LATE_TICK_FACTOR: u32 = 3;

/// A shorter suspend fits in the margin of any lease.
const MAX_SUSPEND: Duration = Duration::from_millis(20);

/// How long a heartbeat waits for the leader to apply what is committed. A longer wait would use up a bounded lease.
const APPLY_TIMEOUT: Duration = Duration::from_millis(100);

/// Liveness state of the leader. Empty on other members.
#[derive(Default)]
pub(crate) struct Leader {
    term: Mutex<Option<Term>>,
    clocks: Mutex<Clocks>,
}

struct Term {
    number: u64,
    ledger: Ledger,
    /// The last tick.
    tick: Moment,
    /// Monotonic time of the last tick that detected a suspend. Earlier quorum confirmations are void.
    resumed: Duration,
    /// Sessions with an eviction in flight. They get no lease.
    evicting: BTreeSet<Session>,
    /// Sessions that cannot serve. Their heartbeats are ignored.
    condemned: BTreeSet<Session>,
    /// The leader's own links are at fault.
    is_suspect: bool,
    /// Store health as reported by each session.
    stores: BTreeMap<Session, Store>,
    /// Monotonic time since which the store has worked for most other nodes. After a global outage some node
    /// recovers last, and must not be evicted for that.
    majority_healthy: Option<Duration>,
}

/// The shared store as one session sees it.
#[derive(Clone, Copy)]
struct Store {
    fails: Option<Duration>,
    works: bool,
}

impl Leader {
    /// Grants or denies a lease.
    pub(crate) async fn handle_heartbeat(&self, core: &Core, heartbeat: &HeartbeatRequest) -> Renewal {
        // A lease counts from when its heartbeat was sent, so entries that are committed later do not matter.
        let on_arrival = core.leader_state();
        if let Some(leader) = on_arrival.as_ref().filter(|leader| core.published.applied() < leader.committed)
        {
            core.env.timeout(APPLY_TIMEOUT, core.published.wait_applied(leader.committed)).await;
        }

        if let SessionState::Retired(by) = core.published.view().session_state(heartbeat.session) {
            count(&core.counters.heartbeats_refused);
            if by == RetiredBy::Replaced {
                count(&core.counters.duplicates);
                // Each deployment of a single node replaces a process that still runs.
                if !core.settings.single_node {
                    tracing::warn!(
                        session = %heartbeat.session,
                        "heartbeat from a process that was replaced by a later one"
                    );
                }
            }
            return HeartbeatResponse::Ended(by).into();
        }
        let ahead = self.compare(core, heartbeat);
        match self.grant_lease(core, heartbeat, on_arrival) {
            Ok((length, age, try_store)) => {
                count(&core.counters.heartbeats_answered);
                let response = HeartbeatResponse::Granted { length, ahead, try_store };
                Renewal { response, confirmation_age: Some(age), report: None }
            }
            Err(why) => {
                count(&core.counters.heartbeats_refused);
                HeartbeatResponse::Denied { why: why.to_owned(), ahead }.into()
            }
        }
    }

    /// The sender's clock skew. Reported even if the lease is denied.
    fn compare(&self, core: &Core, heartbeat: &HeartbeatRequest) -> Option<ClockSkew> {
        core.leader_state()?;
        let view = core.published.view();
        let registered: BTreeSet<Session> = view.sessions().map(|live| live.session).collect();
        let now_ms = u64::try_from(core.env.clock.boot().as_millis()).unwrap_or(u64::MAX);
        let mut clocks = self.clocks.lock();
        clocks.record(heartbeat.session, heartbeat.wall_ms, now_ms);
        clocks.retain(&registered);
        // Count nodes without a session too, or the leader's clock alone would be a majority.
        let voters = core.members().voters;
        clocks.ahead(heartbeat.session, registered.len().max(voters.len()))
    }

    /// Returns the lease duration, the age of the quorum's confirmation and whether the sender should probe the
    /// store, or the reason for denial.
    fn grant_lease(
        &self,
        core: &Core,
        heartbeat: &HeartbeatRequest,
        on_arrival: Option<LeaderState>,
    ) -> Result<(Duration, Duration, bool), &'static str> {
        let now = Moment::now(&core.env);
        let mut term = self.term.lock();
        let term = term.as_mut().ok_or("not the leader, or only just elected")?;
        let leader = core.leader_state().ok_or("not the leader")?;
        let on_arrival =
            on_arrival.filter(|earlier| earlier.term == term.number && leader.term == term.number);
        let on_arrival = on_arrival.ok_or("the leader was only just elected")?;

        let evict_after = eviction_timeout(&core.published.view(), heartbeat.session);
        let length = lease_length(evict_after.ok_or("the session is not registered")?);
        let fails = heartbeat.store_fails_ms.map(Duration::from_millis);
        term.stores.insert(heartbeat.session, Store { fails, works: heartbeat.store_works });
        if term.condemned.contains(&heartbeat.session) {
            return Err("this node cannot serve its streams");
        }

        // Record the heartbeat even if the lease is denied: a lost quorum is not the session's fault. No
        // lease is granted without this record.
        term.ledger.record(heartbeat.session);

        if core.consistency.status() != ConsistencyStatus::Sound {
            return Err("metadata state has diverged");
        }
        // The leader must have applied all entries that were committed on arrival, including one of its own term.
        if !on_arrival.own_term_committed || core.published.applied() < on_arrival.committed {
            return Err("the leader has not applied all committed entries");
        }
        // Resumed from suspend and not ticked yet, so any confirmation is stale.
        if term.tick.suspended_for(&now) > length / 4 {
            return Err("the leader was suspended");
        }
        if !term.is_confirmed(&leader, &now, length) {
            return Err(NO_QUORUM);
        }

        // Check again against the latest view.
        if eviction_timeout(&core.published.view(), heartbeat.session).is_none() {
            return Err("the session is not registered");
        }
        if term.evicting.contains(&heartbeat.session) {
            return Err("the session is being evicted");
        }

        // Raft's clock does not count a suspend.
        let age =
            leader.quorum_acked.filter(|_| !leader.alone).map(|age| age + term.tick.suspended_for(&now));
        Ok((length, age.unwrap_or_default(), term.stores.values().any(|store| store.fails.is_some())))
    }

    /// Sessions that had missed heartbeats at the last tick.
    pub(crate) fn silent(&self) -> Vec<UnresponsiveSession> {
        let term = self.term.lock();
        let silent = term.iter().flat_map(|term| term.ledger.silent());
        silent.map(|(session, silent)| UnresponsiveSession { session, silent }).collect()
    }

    /// Advances by `interval` and returns the actions due. Returns `None` unless this member is a leader with
    /// a recently confirmed quorum.
    fn tick(&self, core: &Core, interval: Duration, evicts: bool) -> Option<Due> {
        let mut term = self.term.lock();
        let Some(leader) = core.leader_state() else {
            *term = None;
            *self.clocks.lock() = Clocks::default();
            return None;
        };

        let now = Moment::now(&core.env);
        if term.as_ref().is_none_or(|term| term.number != leader.term) {
            *term = Some(Term {
                number: leader.term,
                ledger: Ledger::default(),
                tick: now,
                resumed: Duration::ZERO,
                evicting: BTreeSet::new(),
                condemned: BTreeSet::new(),
                is_suspect: false,
                stores: BTreeMap::new(),
                majority_healthy: None,
            });
        }
        let term = term.as_mut()?;

        let view = core.published.view();
        // A session with a shorter timeout may have registered meanwhile.
        let shortest = shortest(core, &view);
        let interval = interval.min(heartbeat_interval(shortest));
        if term.tick.suspended_for(&now) > MAX_SUSPEND {
            term.resumed = now.monotonic();
        }

        // A tick counts as one interval however long it took. Lateness protects sessions whose heartbeats the
        // leader could not process, and a brief stall should not restart the count. It is measured against
        // the leader's own eviction timeout, not the shortest one.
        let late = term.tick.elapsed(&now) > heartbeat_interval(core.settings.evict_after) * LATE_TICK_FACTOR;
        if late {
            count(&core.counters.ticks_late);
        }
        term.tick = now;

        let registered: BTreeMap<Session, Duration> =
            view.sessions().map(|live| (live.session, live.info.evict_after)).collect();
        term.stores.retain(|session, _| registered.contains_key(session));
        if !health::is_enabled(core) {
            term.condemned = term.failing_stores(now.monotonic());
        }
        if term.is_suspect || !term.is_confirmed(&leader, &now, lease_length(shortest)) {
            count(&core.counters.ticks_unconfirmed);
            term.ledger.tick(Tick::Unconfirmed, interval, registered);
            return None;
        }

        term.ledger.tick(if late { Tick::Late } else { Tick::OnTime }, interval, registered);
        let due = term.ledger.due();
        let due: Vec<Session> = due
            .into_iter()
            .filter(|session| session.node != core.me.node || term.condemned.contains(session))
            .filter(|session| !term.evicting.contains(session))
            .collect();
        if evicts {
            term.evicting.extend(&due);
        }
        Some(Due { term: term.number, sessions: due, starved: term.ledger.starved() })
    }

    /// Sets the sessions that cannot serve. Those with a lease bound are evicted now, and the others after their
    /// eviction timeout. While the leader `is_suspect`, missed heartbeats do not count.
    pub(crate) fn condemn(
        &self,
        core: &Arc<Core>,
        number: u64,
        sessions: BTreeSet<Session>,
        is_suspect: bool,
    ) {
        let mut term = self.term.lock();
        let Some(term) = term.as_mut().filter(|term| term.number == number) else { return };
        let view = core.published.view();
        for &session in &sessions {
            let is_registered = view.session_of(session.node) == Some(session);
            if is_registered && view.lease_bound(session).is_some() && term.evicting.insert(session) {
                count(&core.counters.evictions_proposed);
                tracing::warn!(%session, "evicting session that is unreachable or cannot hand its streams over");
                spawn_critical("eviction", evict(core.clone(), number, session));
            }
        }
        (term.condemned, term.is_suspect) = (sessions, is_suspect);
    }

    /// Records that an eviction decided in this term has completed.
    fn finish_eviction(&self, number: u64, session: Session) {
        if let Some(term) = self.term.lock().as_mut().filter(|term| term.number == number) {
            term.evicting.remove(&session);
        }
    }
}

/// The eviction timeout that a session registered with.
fn eviction_timeout(view: &View, session: Session) -> Option<Duration> {
    view.sessions().find(|live| live.session == session).map(|live| live.info.evict_after)
}

/// The shortest eviction timeout, which sets the tick rate.
fn shortest(core: &Core, view: &View) -> Duration {
    let registered = view.sessions().map(|live| live.info.evict_after);
    registered.chain([core.settings.evict_after]).min().unwrap_or_default()
}

/// Actions due after a tick.
struct Due {
    term: u64,
    /// Sessions to evict.
    sessions: Vec<Session>,
    /// Whether the leader is late too often to detect failures.
    starved: bool,
}

impl Term {
    /// Whether a quorum confirmed this leader within one lease and since its last suspend. A partitioned Raft
    /// leader does not step down by itself.
    fn is_confirmed(&self, leader: &LeaderState, now: &Moment, length: Duration) -> bool {
        let since_woke = |ago| now.monotonic().saturating_sub(ago) >= self.resumed;
        leader.alone || leader.quorum_acked.is_some_and(|ago| ago < length && since_woke(ago))
    }

    /// The sessions whose store writes have kept failing while most others' succeeded. It stands in for `health/`
    /// before cluster version 17, when heartbeats are the only reports.
    fn failing_stores(&mut self, now: Duration) -> BTreeSet<Session> {
        let works = self.stores.values().filter(|store| store.works).count();
        // A failing node is not counted in `works`, so half of all nodes is a majority of the others.
        let majority_healthy = works > 0 && works * 2 >= self.stores.len();
        self.majority_healthy = majority_healthy.then(|| self.majority_healthy.unwrap_or(now));
        let others_work = self.majority_healthy.is_some_and(|since| now.saturating_sub(since) >= STORE_FAILS);
        let failing = self.stores.iter().filter(|(_, store)| others_work && store.fails >= Some(STORE_FAILS));
        failing.map(|(session, _)| *session).collect()
    }
}

/// Ticks until shutdown, and evicts sessions while this member is the leader.
pub(crate) async fn watch(core: Arc<Core>) {
    let mut stop = core.stop.subscribe();
    loop {
        let interval = heartbeat_interval(shortest(&core, &core.published.view()));
        let leader = core.leader();
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            () = core.env.clock.sleep(interval) => {}
            // The first tick of a term counts no time.
            () = core.leader_changes(leader), if leader != Some(core.me.member) => {}
        }
        headwater_node_env::fail_point!(&format!("raft.tick.{}", core.me.node));
        // Session state cannot be trusted during a divergence.
        let evicts = core.settings.evict && core.consistency.status() == ConsistencyStatus::Sound;
        let Some(due) = core.liveness.tick(&core, interval, evicts).filter(|_| evicts) else { continue };
        if due.starved {
            tracing::warn!("leader ticks are late too often to detect failures; transferring leadership");
            membership::transfer_leadership(&core).await;
        }
        for session in due.sessions {
            count(&core.counters.evictions_proposed);
            tracing::warn!(%session, "evicting session after missed heartbeats");
            spawn_critical("eviction", evict(core.clone(), due.term, session));
        }
    }
}

/// Proposes an eviction, but only in the term that decided it. A later leader may have renewed the lease, so
/// the entry is never retried or forwarded.
async fn evict(core: Arc<Core>, term: u64, session: Session) {
    headwater_node_env::fail_point!(&format!("raft.evict.{}", session.node));
    let leader = LeaderId { term, node_id: core.me.member };
    let (responder, written) = ProgressResponder::complete_only();
    let entry = Proposal(Arc::new(Entry::Silent(session)));
    if let Err(error) = core.raft.write(entry).with_leader(leader).responder(responder).await {
        return tracing::warn!(%session, %error, "eviction failed");
    }
    // The channel closes when Raft stops.
    let Ok(written) = written.await else { return };
    if let Err(error) = written {
        // Not in the log, or the term ended. Either way the session can be evaluated again.
        tracing::warn!(%session, %error, "eviction failed");
    }
    core.liveness.finish_eviction(term, session);
}
