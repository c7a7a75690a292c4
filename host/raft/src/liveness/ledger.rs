//! Failure detector: time since each session's last heartbeat, counted in on-time leader ticks. Pure.
//!
//! Each session uses the eviction timeout that it registered with, because its lease duration L derives from
//! that. A tick counts as one interval however long it took.
//!
//! An unconfirmed tick means that the leader is partitioned or deposed, and a late tick that it was suspended
//! or starved. Neither counts, and afterwards every session has 2 L to send a heartbeat. A leader that is
//! late in three of ten ticks transfers leadership. If late ticks are rarer but less than 2 L apart, a
//! session is evicted once its on-time ticks add up to twice its timeout.

use super::{heartbeat_interval, lease_length};
use headwater_node_metadata::Session;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A session is evicted after this many timeouts, regardless of late ticks in between.
const HARD_TIMEOUT_FACTOR: u32 = 2;

/// Whether a tick counts towards eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tick {
    /// Counts.
    OnTime,
    /// Ignored: the leader was suspended or starved.
    Late,
    /// Ignored: no quorum has confirmed the leader recently.
    Unconfirmed,
}

/// Missed heartbeats in the current term.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    silent: BTreeMap<Session, Missed>,
    late: VecDeque<bool>,
}

/// Time in on-time ticks since a session's last heartbeat.
#[derive(Clone, Copy, Debug, Default)]
struct Missed {
    /// The session's eviction timeout.
    timeout: Duration,
    /// Time that counts towards eviction. A late tick reduces it.
    counted: Duration,
    /// Total time, never reduced.
    total: Duration,
}

impl Ledger {
    /// Records a heartbeat.
    pub(crate) fn record(&mut self, session: Session) {
        if let Some(missed) = self.silent.get_mut(&session) {
            *missed = Missed { timeout: missed.timeout, ..Missed::default() };
        }
    }

    /// Advances by `interval`. `registered` lists the current sessions with their timeouts; new ones start at
    /// zero.
    pub(crate) fn tick(
        &mut self,
        tick: Tick,
        interval: Duration,
        registered: impl IntoIterator<Item = (Session, Duration)>,
    ) {
        let before = std::mem::take(&mut self.silent);
        for (session, timeout) in registered {
            let missed = match before.get(&session) {
                None => Missed { timeout, ..Missed::default() },
                Some(it) if tick == Tick::OnTime => {
                    Missed { counted: it.counted + interval, total: it.total + interval, ..*it }
                }
                // Leave a grace period of two leases.
                Some(it) => Missed { counted: it.counted.min(lease_length(timeout)), ..*it },
            };
            self.silent.insert(session, missed);
        }
        self.late.push_back(tick == Tick::Late);
        if self.late.len() > 10 {
            self.late.pop_front();
        }
    }

    /// Sessions whose eviction timeout has passed.
    pub(crate) fn due(&self) -> Vec<Session> {
        let due = |it: &Missed| it.counted > it.timeout || it.total > it.timeout * HARD_TIMEOUT_FACTOR;
        self.silent.iter().filter(|(_, it)| due(it)).map(|(session, _)| *session).collect()
    }

    /// Sessions that have missed more than one heartbeat, and for how long.
    pub(crate) fn silent(&self) -> impl Iterator<Item = (Session, Duration)> + '_ {
        let silent = self.silent.iter().filter(|(_, it)| it.counted > heartbeat_interval(it.timeout));
        silent.map(|(session, it)| (*session, it.counted))
    }

    /// Whether the leader is late too often to detect failures.
    pub(crate) fn starved(&self) -> bool {
        self.late.iter().filter(|late| **late).count() >= 3
    }
}

#[cfg(test)]
mod tests {
    use super::super::{HEARTBEATS_PER_LEASE, LEASES_PER_TIMEOUT};
    use super::*;
    use headwater_node_metadata::{Epoch, NodeId};

    fn session(node: u64) -> Session {
        Session { node: NodeId(node), epoch: Epoch(1) }
    }

    const EVICT_AFTER: Duration = Duration::from_secs(5);
    /// Ticks per eviction timeout.
    const EVICT_TICKS: u32 = HEARTBEATS_PER_LEASE * LEASES_PER_TIMEOUT;
    /// Ticks per two leases.
    const GRACE_TICKS: u32 = HEARTBEATS_PER_LEASE * 2;

    fn tick(ledger: &mut Ledger, tick: Tick, sessions: &[Session]) {
        ledger.tick(
            tick,
            heartbeat_interval(EVICT_AFTER),
            sessions.iter().map(|session| (*session, EVICT_AFTER)),
        );
    }

    fn ticks(ledger: &mut Ledger, n: u32, kind: Tick) {
        for _ in 0..n {
            tick(ledger, kind, &[session(1), session(2)]);
        }
    }

    /// The shortest timeout sets the tick rate.
    #[test]
    fn each_session_uses_its_own_timeout() {
        let mut ledger = Ledger::default();
        let long = EVICT_AFTER * 6;
        let mut tick = || {
            ledger.tick(
                Tick::OnTime,
                heartbeat_interval(EVICT_AFTER),
                [(session(1), EVICT_AFTER), (session(2), long)],
            );
            ledger.due()
        };
        for n in 0..=EVICT_TICKS * 6 {
            let due = if n > EVICT_TICKS { vec![session(1)] } else { vec![] };
            assert_eq!(tick(), due, "{n}");
        }
        assert_eq!(tick(), [session(1), session(2)]);
    }

    #[test]
    fn timeout_starts_at_last_heartbeat_or_election() {
        let mut ledger = Ledger::default();
        ticks(&mut ledger, EVICT_TICKS + 1, Tick::OnTime);
        // The first tick only adds the sessions.
        assert_eq!(ledger.due(), []);
        ledger.record(session(1));
        ticks(&mut ledger, 1, Tick::OnTime);
        assert_eq!(ledger.due(), [session(2)]);
        ticks(&mut ledger, EVICT_TICKS - 1, Tick::OnTime);
        assert_eq!(ledger.due(), [session(2)]);
        ticks(&mut ledger, 1, Tick::OnTime);
        assert_eq!(ledger.due(), [session(1), session(2)]);
    }

    #[test]
    fn ignored_tick_grants_two_leases_of_grace() {
        for worthless in [Tick::Late, Tick::Unconfirmed] {
            let mut ledger = Ledger::default();
            ticks(&mut ledger, EVICT_TICKS + 1, Tick::OnTime);
            ticks(&mut ledger, 1, worthless);
            ticks(&mut ledger, GRACE_TICKS, Tick::OnTime);
            assert_eq!(ledger.due(), []);
            ticks(&mut ledger, 1, Tick::OnTime);
            assert_eq!(ledger.due().len(), 2);
        }
    }

    #[test]
    fn partitioned_leader_is_not_starved() {
        let mut ledger = Ledger::default();
        ticks(&mut ledger, 10, Tick::Unconfirmed);
        assert!(!ledger.starved());
    }

    /// Cases: ATT-24c.
    #[test]
    fn three_late_ticks_in_ten_mean_starvation() {
        let mut ledger = Ledger::default();
        ticks(&mut ledger, 2, Tick::Late);
        ticks(&mut ledger, 8, Tick::OnTime);
        assert!(!ledger.starved());
        let mut ledger = Ledger::default();
        ticks(&mut ledger, 2, Tick::Late);
        ticks(&mut ledger, 7, Tick::OnTime);
        ticks(&mut ledger, 1, Tick::Late);
        assert!(ledger.starved());
        ticks(&mut ledger, 3, Tick::OnTime);
        assert!(!ledger.starved());
    }

    /// Late ticks are too rare for a leadership transfer, but less than 2 L apart.
    ///
    /// Cases: ATT-24c.
    #[test]
    fn occasionally_late_leader_evicts_or_steps_down() {
        for every in 2..=20 {
            let mut ledger = Ledger::default();
            let mut starved = false;
            let mut needed = None;
            for tick in 1..=100 {
                ledger.record(session(1));
                let late = if tick % every == 0 { Tick::Late } else { Tick::OnTime };
                self::tick(&mut ledger, late, &[session(1), session(2)]);
                starved |= ledger.starved();
                if needed.is_none() && ledger.due() == [session(2)] {
                    needed = Some(tick);
                }
                assert!(!ledger.due().contains(&session(1)), "it was heard");
            }
            let needed = needed.expect("the silent one is evicted in the end");
            assert!(needed <= 51, "late in one of {every}: evicted after {needed} ticks");
            assert_eq!(starved, every <= 4, "late in one of {every}");
        }
    }

    #[test]
    fn new_session_starts_at_zero() {
        let mut ledger = Ledger::default();
        ticks(&mut ledger, EVICT_TICKS + 2, Tick::OnTime);
        assert_eq!(ledger.due().len(), 2);
        let later = Session { node: NodeId(2), epoch: Epoch(9) };
        tick(&mut ledger, Tick::OnTime, &[session(1), later]);
        assert_eq!(ledger.due(), [session(1)]);
    }
}
