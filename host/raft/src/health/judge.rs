//! Grades each node by its recent faults, and limits how many are set aside. Pure.

use super::faults::{Facts, NodeFacts};
use super::link::{OUTAGE, median};
use headwater_metadata::health::{Evidence, Grade};
use headwater_metadata::{NodeId, Session};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// How long an outage of a link lasts until the node is doubtful, and until it is unfit.
const LINK_LIMITS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(1_500));
/// The same for a node that sends but cannot be reached. The last report of a dead node expires sooner.
const UNREACHABLE_LIMIT: Duration = Duration::from_secs(2);
/// The same for a node that is slow.
const SPEED_LIMITS: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(6));
/// A node lags if it lacks an entry this long after most nodes have applied it.
const MAX_LAG: Duration = Duration::from_secs(5);
/// A node that is still at fault has this long to hand its streams over.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(8);
/// A node is unfit if its faults within [`HISTORY`] add up to this.
const FLAPPING: Duration = Duration::from_secs(3);
const HISTORY: Duration = Duration::from_secs(30);
/// One fault counts for at most this, so that it cannot pass for flapping.
const MAX_WEIGHT: Duration = Duration::from_secs(2);

/// What the leader should do now.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    /// Sessions to evict.
    pub condemned: BTreeSet<Session>,
    /// One change at a time, so that the next is checked against its result.
    pub change: Option<(Session, Grade, Evidence)>,
    /// The leader's own links are at fault, so missed heartbeats say nothing about the others.
    pub is_leader_suspect: bool,
    pub should_resign: bool,
}

/// The history of each node under the current leader.
#[derive(Default)]
pub(super) struct Judge {
    histories: BTreeMap<NodeId, History>,
}

#[derive(Default)]
struct History {
    nonce: u128,
    /// Recent faults, oldest first.
    episodes: VecDeque<Episode>,
    /// The current kind of fault, and when it began.
    current: Option<(Kind, Duration)>,
    steady_since: Duration,
    unfit_since: Option<Duration>,
    /// The log index that the node is expected to reach, and since when.
    target: (u64, Duration),
    is_condemned: bool,
}

/// An uninterrupted period with faults.
struct Episode {
    start: Duration,
    end: Duration,
    weight: Duration,
    evidence: Evidence,
}

/// Faults that are timed separately. The links of a node that was silent do not all return at once.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Silence,
    Link,
    Speed,
}

impl Judge {
    /// With `sets_aside` off, only nodes that are entirely gone are condemned.
    pub fn step(&mut self, facts: &Facts, now: Duration, sets_aside: bool) -> Verdict {
        let faults = self.record(facts, now);
        let is_minority = |count: usize| count * 2 < facts.nodes.len();
        let aside = facts.nodes.values().filter(|node| node.set_aside.is_some()).count();
        let takers = facts.nodes.values().filter(|node| node.takes_streams).count();
        let responds = sets_aside && is_minority(faults.len());
        // A half-working node is better than none.
        let needs_all = !sets_aside || takers == 0 || aside * 2 > facts.nodes.len();
        let mut verdict = Verdict::default();
        for (&session, node) in &facts.nodes {
            let history = self.histories.entry(session.node).or_default();
            let (fault, lasted) = (faults.get(&session).copied(), history.lasted(now));
            if session == facts.leader && matches!(fault, Some(Evidence::BrokenLink { .. })) {
                (verdict.is_leader_suspect, verdict.should_resign) = (true, lasted >= LINK_LIMITS.0);
                continue;
            }
            history.is_condemned = match fault {
                None => false,
                Some(Evidence::Unreachable) => {
                    facts.is_gone(session) && (sets_aside || node.report.is_none())
                }
                // Without the leader, it can hand nothing over.
                Some(Evidence::BrokenLink { peer }) if peer == facts.leader.node => {
                    responds && lasted >= LINK_LIMITS.1
                }
                Some(evidence) => responds && history.has_failed_handover(node, evidence, now),
            };
            if history.is_condemned {
                history.episodes.back_mut().expect("a fault is in an episode").weight = MAX_WEIGHT;
                verdict.condemned.insert(session);
            }
            let has_room = is_minority(aside + 1) && takers > usize::from(node.takes_streams);
            let deserved = history.deserved(node, now).filter(|_| responds);
            let change = match node.set_aside {
                None => deserved.filter(|_| has_room),
                Some(health) if needs_all || now >= history.steady_since + health.steady_period() => {
                    history.episodes.retain(|episode| episode.end == now);
                    Some((Grade::Healthy, health.evidence))
                }
                Some(health) => deserved.filter(|(grade, _)| *grade > health.grade),
            };
            verdict.change = verdict.change.or(change.map(|(grade, evidence)| (session, grade, evidence)));
        }
        verdict
    }

    /// Adds the current faults to the histories, and returns them.
    fn record(&mut self, facts: &Facts, now: Duration) -> BTreeMap<Session, Evidence> {
        let mut faults = facts.faults();
        let applied = median(facts.reports().map(|(_, report)| &report.applied)).unwrap_or_default();
        for (id, history) in &mut self.histories {
            if !facts.nodes.keys().any(|session| session.node == *id) {
                (history.current, history.steady_since, history.target) = (None, now, (0, now));
            }
        }
        for (&session, node) in &facts.nodes {
            let new = || History { nonce: node.nonce, steady_since: now, ..History::default() };
            let history = self.histories.entry(session.node).or_insert_with(new);
            if history.nonce != node.nonce {
                *history = new();
            }
            if node.report.as_ref().is_none_or(|report| report.applied >= history.target.0) {
                history.target = (applied, now);
            } else if now >= history.target.1 + MAX_LAG {
                faults.entry(session).or_insert(Evidence::LaggingLog);
            }
            history.record(node, faults.get(&session).copied(), now);
        }
        faults
    }
}

impl History {
    fn record(&mut self, node: &NodeFacts, fault: Option<Evidence>, now: Duration) {
        let is_unfit = node.set_aside.is_some_and(|health| health.grade == Grade::Unfit);
        self.unfit_since = is_unfit.then(|| self.unfit_since.unwrap_or(now));
        self.episodes.retain(|episode| now < episode.end + HISTORY);
        let before = self.current.take();
        let Some(evidence) = fault else { return };
        let kind = match evidence {
            Evidence::Unreachable if node.report.is_none() => Kind::Silence,
            Evidence::Unreachable | Evidence::BrokenLink { .. } => Kind::Link,
            _ => Kind::Speed,
        };
        self.current = before.filter(|(before, _)| *before == kind).or(Some((kind, now)));
        self.steady_since = now;
        let start = before.and_then(|_| self.episodes.pop_back()).map_or(now, |episode| episode.start);
        // An outage began before it was reported.
        let unreported = if kind == Kind::Speed { Duration::ZERO } else { OUTAGE };
        let weight = (now - start + unreported).min(MAX_WEIGHT);
        self.episodes.push_back(Episode { start, end: now, weight, evidence });
    }

    fn lasted(&self, now: Duration) -> Duration {
        self.current.map_or(Duration::ZERO, |(_, since)| now - since)
    }

    /// The grade that the history calls for, unless it is healthy.
    fn deserved(&self, node: &NodeFacts, now: Duration) -> Option<(Grade, Evidence)> {
        let evidence = self.episodes.back()?.evidence;
        if self.episodes.iter().map(|episode| episode.weight).sum::<Duration>() >= FLAPPING {
            return Some((Grade::Unfit, evidence));
        }
        let (doubtful, unfit) = match self.current?.0 {
            Kind::Link if evidence == Evidence::Unreachable => (UNREACHABLE_LIMIT, UNREACHABLE_LIMIT),
            Kind::Link if node.report.is_some() => LINK_LIMITS,
            Kind::Speed if evidence == Evidence::FailingStore => (SPEED_LIMITS.0, SPEED_LIMITS.0),
            Kind::Speed => SPEED_LIMITS,
            // One silence is a matter for eviction, which an operator may have delayed on purpose.
            Kind::Link | Kind::Silence => return None,
        };
        let lasted = self.lasted(now);
        (lasted >= doubtful)
            .then_some((if lasted >= unfit { Grade::Unfit } else { Grade::Doubtful }, evidence))
    }

    /// Whether an unfit node cannot give up its streams by itself. Those that the policy keeps on it do not count.
    fn has_failed_handover(&self, node: &NodeFacts, evidence: Evidence, now: Duration) -> bool {
        let Some(since) = self.unfit_since.filter(|_| node.has_streams) else { return false };
        // A node that lags may not even know that it is unfit.
        let is_unfinished = node.is_handing_over || self.is_condemned || evidence == Evidence::LaggingLog;
        is_unfinished && (evidence == Evidence::FailingStore || now >= since + HANDOVER_TIMEOUT)
    }
}

#[cfg(test)]
#[path = "judge_test.rs"]
mod tests;
