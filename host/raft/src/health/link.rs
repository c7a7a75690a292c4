//! What a node knows about one peer: the results of its probes, and the peer's last report. Pure.
//!
//! All times are on the monitor's clock, except for round trips.

use super::limits::{OUTAGE, REPORT_LIFETIME, SILENCE};
use super::{Outage, Report};
use headwater_node_metadata::Session;
use headwater_node_transport::Peer;
use std::collections::VecDeque;
use std::time::Duration;

/// Round trips that every timeout allows for: a retransmission or two, or a new connection with TLS.
const ALLOWED_ROUND_TRIPS: u32 = 4;
const MAX_ALLOWANCE: Duration = Duration::from_secs(2);
/// The first failure may come from an old connection. The second comes from a new one.
const REFUSALS: u32 = 2;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Probes from which the round trip is estimated.
const RECENT_SAMPLES: usize = 9;
/// Probes from which the loss is estimated.
const MAX_SAMPLES: usize = 100;
/// A probe that takes this much longer than usual was probably retransmitted.
const RETRANSMISSION: Duration = Duration::from_millis(80);
const MIN_DELAYED_PROBES: usize = 4;

/// What is wrong with a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkProblem {
    /// The peer does not respond, although other nodes reach it.
    Broken,
    /// The round trip is longer than the node is configured for.
    Slow {
        /// The recent median.
        round_trip: Duration,
    },
    /// Packets seem to be lost.
    Lossy {
        /// The share of recent probes that were delayed.
        percent: usize,
    },
}

pub(super) struct Link {
    pub peer: Peer,
    /// The longest round trip that the node is configured for.
    max_round_trip: Duration,
    last_probe: Duration,
    is_probing: bool,
    is_urgent: bool,
    /// When the first probe since the last response was sent.
    waiting_since: Option<Duration>,
    /// Consecutive probes that failed without a timeout.
    refusals: u32,
    /// The latest round trips, including the time that either node waited for a CPU.
    recent: VecDeque<Duration>,
    /// Round trips while neither node was busy.
    quiet: VecDeque<Duration>,
    report: Option<Report>,
    last_report: Duration,
}

impl Link {
    pub(crate) fn new(peer: Peer, max_round_trip: Duration, now: Duration) -> Link {
        Link {
            peer,
            max_round_trip,
            last_probe: now,
            is_probing: false,
            is_urgent: true,
            waiting_since: None,
            refusals: 0,
            recent: VecDeque::new(),
            quiet: VecDeque::new(),
            report: None,
            last_report: now,
        }
    }

    /// Requests a probe ahead of schedule. A link that refuses is probed often enough.
    pub(crate) fn hurry(&mut self) {
        self.is_urgent |= self.refusals < REFUSALS;
    }

    /// Starts a probe if one is due, and returns its timeout. One is due every `interval`, and when the peer has
    /// sent nothing for `max_quiet`.
    pub(crate) fn start_probe(
        &mut self,
        now: Duration,
        interval: Duration,
        max_quiet: Duration,
    ) -> Option<Duration> {
        let is_suspect = self.waiting_since.is_some() || now - self.last_report >= max_quiet;
        let interval = if is_suspect { RETRY_INTERVAL } else { interval };
        if self.is_probing || !(self.is_urgent || now >= self.last_probe + interval) {
            return None;
        }
        (self.is_probing, self.is_urgent, self.last_probe) = (true, false, now);
        self.waiting_since.get_or_insert(now);
        Some(SILENCE + self.allowance())
    }

    pub(crate) fn record_response(&mut self, round_trip: Duration, is_busy: bool) {
        (self.is_probing, self.waiting_since, self.refusals) = (false, None, 0);
        push(&mut self.recent, round_trip, RECENT_SAMPLES);
        if !is_busy {
            push(&mut self.quiet, round_trip, MAX_SAMPLES);
        }
    }

    pub(crate) fn record_failure(&mut self, elapsed: Duration) {
        self.is_probing = false;
        self.refusals = if elapsed < OUTAGE { self.refusals.saturating_add(1) } else { 0 };
        self.hurry();
    }

    /// Restarts the wait for a response, which this process could not have received while it was paused.
    pub(crate) fn forgive(&mut self, now: Duration) {
        self.waiting_since = self.waiting_since.map(|_| now);
    }

    /// Keeps the peer's newest report, and returns the sessions whose outage is new or has changed.
    pub(crate) fn receive(&mut self, report: Report, now: Duration) -> Vec<Session> {
        let last = self.report.as_ref();
        if last.is_some_and(|last| last.number > report.number) {
            return Vec::new();
        }
        let kind = |report: &Report, session| report.outages.get(&session).map(|outage| outage.is_refused);
        let is_new =
            |session: &Session| last.and_then(|last| kind(last, *session)) != kind(&report, *session);
        let news = report.outages.keys().copied().filter(is_new).collect();
        (self.report, self.last_report) = (Some(report), now);
        news
    }

    /// The peer's last report, unless it is outdated.
    pub(crate) fn report(&self, now: Duration) -> Option<&Report> {
        self.report.as_ref().filter(|_| now < self.last_report + REPORT_LIFETIME)
    }

    pub(crate) fn outage(&self, now: Duration) -> Option<Outage> {
        let lasted = (now - self.waiting_since?).saturating_sub(self.allowance());
        let is_refused = self.refusals >= REFUSALS;
        (is_refused || lasted >= OUTAGE).then_some(Outage { lasted, is_refused })
    }

    fn allowance(&self) -> Duration {
        (median(&self.recent).unwrap_or(self.max_round_trip) * ALLOWED_ROUND_TRIPS).min(MAX_ALLOWANCE)
    }

    /// Whether the link is slow or lossy.
    pub(crate) fn problem(&self) -> Option<LinkProblem> {
        let round_trip = median(self.quiet.range(self.quiet.len().checked_sub(RECENT_SAMPLES)?..))?;
        if round_trip > self.max_round_trip + RETRANSMISSION {
            return Some(LinkProblem::Slow { round_trip });
        }
        // Counting steps leaves out a period in which the link was slow.
        let steps = self.quiet.iter().zip(self.quiet.range(1..));
        let delayed = steps.filter(|(before, after)| **after > **before + RETRANSMISSION).count();
        (delayed >= MIN_DELAYED_PROBES)
            .then(|| LinkProblem::Lossy { percent: delayed * 100 / self.quiet.len() })
    }
}

fn push(samples: &mut VecDeque<Duration>, sample: Duration, limit: usize) {
    if samples.len() == limit {
        samples.pop_front();
    }
    samples.push_back(sample);
}

/// The middle value, or the higher of the two.
pub(super) fn median<'a, T: Copy + Ord + 'a>(values: impl IntoIterator<Item = &'a T>) -> Option<T> {
    let mut values: Vec<T> = values.into_iter().copied().collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::NodeId;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// A link with these round trips, whose next probe was sent at time zero.
    fn link(round_trips: &[u64], is_busy: bool) -> Link {
        let peer = Peer { member: 2, node: NodeId(2), epoch: 1, address: String::new() };
        let mut link = Link::new(peer, ms(150), ms(0));
        round_trips.iter().for_each(|millis| link.record_response(ms(*millis), is_busy));
        link.start_probe(ms(0), ms(500), Duration::MAX).unwrap();
        link
    }

    #[test]
    fn only_a_refused_reconnect_is_an_outage_at_once() {
        let mut link = link(&[1], false);
        link.record_failure(ms(1));
        assert_eq!(link.outage(ms(0)), None);
        assert!(link.start_probe(ms(0), ms(500), Duration::MAX).is_some(), "it reconnects without delay");
        link.record_failure(ms(1));
        assert!(link.outage(ms(0)).unwrap().is_refused);
        assert_eq!(link.start_probe(ms(0), ms(500), Duration::MAX), None, "later probes are paced");
    }

    #[test]
    fn the_timeout_follows_the_round_trip() {
        for (round_trip, timeout) in [(0, 750), (150, 1_350), (900, 2_750)] {
            let link = link(&[round_trip; 3], true);
            assert_eq!(link.outage(ms(timeout - 1)), None);
            assert_eq!(link.outage(ms(timeout)), Some(Outage { lasted: OUTAGE, is_refused: false }));
        }
    }

    #[test]
    fn slow_and_lossy_links_differ_from_busy_nodes() {
        let lossy = [1, 1, 1, 1, 1, 1, 1, 1, 1, 210].repeat(5);
        assert_eq!(link(&lossy, false).problem(), Some(LinkProblem::Lossy { percent: 10 }));
        assert_eq!(link(&lossy, true).problem(), None);
        assert_eq!(link(&[300; 9], false).problem(), Some(LinkProblem::Slow { round_trip: ms(300) }));
        assert_eq!(link(&[[1; 9], [300; 9], [150; 9]].concat(), false).problem(), None);
    }
}
