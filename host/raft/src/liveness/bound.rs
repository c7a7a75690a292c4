//! A session's promise that its lease ends soon after its retirement, whoever decides that and why.
//!
//! The session enforces the bound itself. It applies a lower one before declaring it, and a higher one afterwards,
//! so the bound in force never exceeds the replicated one.

use super::Lease;
use crate::health;
use crate::propose::Proposer;
use headwater_node_metadata::{Command, Outcome};
use std::collections::VecDeque;
use std::time::Duration;

/// The heartbeat interval of a session with a bound.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
const SHORTEST: Duration = Duration::from_millis(500);
const LONGEST: Duration = Duration::from_secs(2);
const SAMPLES: usize = 25;
const MIN_SAMPLES: usize = 5;

/// The part of a bound that a lease may use. The rest allows for clocks that run at different rates.
pub(super) fn usable(bound: Duration) -> Duration {
    bound / 8 * 7
}

/// The bounds under which recent heartbeats would have renewed the lease without a gap.
#[derive(Default)]
pub(super) struct Demand(VecDeque<Duration>);

impl Demand {
    pub(crate) fn record(&mut self, round_trip: Duration, confirmation_age: Duration) {
        let needed = confirmation_age + round_trip * 2 + HEARTBEAT_INTERVAL;
        let bound = [SHORTEST, SHORTEST * 2].into_iter().find(|bound| usable(*bound) >= needed);
        self.0.push_front(bound.unwrap_or(LONGEST));
        self.0.truncate(SAMPLES);
    }

    /// Raises the bound if a third of the heartbeats needed more, and lowers it if all needed less.
    fn next_bound(&self, current: Duration) -> Duration {
        if self.0.len() < MIN_SAMPLES {
            current
        } else if self.0.iter().filter(|needed| **needed > current).count() * 3 > self.0.len() {
            current * 2
        } else if self.0.iter().all(|needed| *needed < current) {
            current / 2
        } else {
            current
        }
    }
}

impl Lease {
    /// Declares a bound for each session of this process, and adapts it to the round trip.
    pub(crate) async fn bound_loop(self, proposer: Proposer) {
        let mut sessions = proposer.session();
        let mut stop = self.core.stop.subscribe();
        let mut bound = SHORTEST;
        let mut declared = None;
        loop {
            let session = *sessions.borrow_and_update();
            bound = self.demand.lock().next_bound(bound);
            if let Some(session) = session
                && declared != Some((session, bound))
                && health::is_enabled(&self.core)
            {
                let in_force = self.held.lock().bound.map_or(bound, |(_, last)| last.min(bound));
                self.held.lock().bound = Some((session, in_force));
                let outcome = proposer.propose(Some(session), Command::BoundLease { bound }).await;
                declared = matches!(outcome, Ok(Outcome::Applied(_) | Outcome::Redundant(_)))
                    .then_some((session, bound));
                if declared.is_some() {
                    self.held.lock().bound = declared;
                }
            }
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                changed = sessions.changed() => if changed.is_err() { return },
                () = self.core.env.clock.sleep(SHORTEST) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_follows_the_round_trip() {
        let ms = Duration::from_millis;
        let mut demand = Demand::default();
        let mut bound = SHORTEST;
        for (round_trip, heartbeats, expected) in
            [(1, 30, 500), (900, 3, 500), (150, 30, 1_000), (900, 30, 2_000), (1, 30, 500)]
        {
            for _ in 0..heartbeats {
                demand.record(ms(round_trip), ms(round_trip + 100));
                bound = demand.next_bound(bound);
            }
            assert_eq!(bound, ms(expected), "{heartbeats} heartbeats of {round_trip} ms");
        }
    }
}
