//! Grades each node by its recent faults, and limits how many are set aside. Pure.

use super::faults::{Facts, NodeFacts};
use super::limits::{
    BROKEN_LINK, FAILING_STORE, FAULT_MEMORY, FLAPPING, HANDOVER_TIMEOUT, MAX_LAG, MAX_WEIGHT, OUTAGE,
    SLOW_NODE, STALLED_DISK, UNREACHABLE,
};
use super::link::median;
use crate::liveness::STORE_FAILS;
use headwater_node_metadata::health::{Evidence, Grade};
use headwater_node_metadata::{NodeId, Session};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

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
    target: LogTarget,
    is_condemned: bool,
}

/// The log index that a node is expected to reach.
#[derive(Default)]
struct LogTarget {
    index: u64,
    since: Duration,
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

/// What the cluster can afford in one step.
struct Leeway {
    /// `--no-set-aside` is not given.
    sets_aside: bool,
    /// That, and only a minority is at fault.
    responds: bool,
    /// Every node must return, because a half-working node is better than none.
    needs_all: bool,
    /// One more node can be set aside.
    has_room: bool,
    /// The number of nodes that take streams.
    takers: usize,
}

impl Leeway {
    fn of(facts: &Facts, faults: usize, sets_aside: bool) -> Leeway {
        let is_minority = |count: usize| count * 2 < facts.nodes.len();
        let aside = facts.nodes.values().filter(|node| node.set_aside.is_some()).count();
        let takers = facts.nodes.values().filter(|node| node.takes_streams).count();
        Leeway {
            sets_aside,
            responds: sets_aside && is_minority(faults),
            needs_all: !sets_aside || takers == 0 || aside * 2 > facts.nodes.len(),
            has_room: is_minority(aside + 1),
            takers,
        }
    }
}

impl Judge {
    /// With `sets_aside` off, only nodes that are entirely gone or cannot write are condemned.
    pub(crate) fn step(&mut self, facts: &Facts, now: Duration, sets_aside: bool) -> Verdict {
        let faults = self.record(facts, now);
        let leeway = Leeway::of(facts, faults.len(), sets_aside);
        let mut verdict = Verdict::default();
        for (&session, node) in &facts.nodes {
            let history = self.histories.entry(session.node).or_default();
            let fault = faults.get(&session).copied();
            if session == facts.leader && matches!(fault, Some(Evidence::BrokenLink { .. })) {
                verdict.is_leader_suspect = true;
                verdict.should_resign = history.lasted(now) >= BROKEN_LINK.doubtful;
                continue;
            }
            // Such a leader cannot apply its own grade.
            if session == facts.leader && fault == Some(Evidence::StalledDisk) {
                verdict.should_resign = leeway.responds && history.lasted(now) >= STALLED_DISK.doubtful;
            }
            history.is_condemned =
                fault.is_some_and(|it| history.must_evict(facts, session, it, &leeway, now));
            if history.is_condemned {
                history.episodes.back_mut().expect("a fault is in an episode").weight = MAX_WEIGHT;
                verdict.condemned.insert(session);
            }
            let change = history.regrade(node, &leeway, now);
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
                history.current = None;
                history.steady_since = now;
                history.target = LogTarget { index: 0, since: now };
            }
        }
        for (&session, node) in &facts.nodes {
            let new = || History { nonce: node.nonce, steady_since: now, ..History::default() };
            let history = self.histories.entry(session.node).or_insert_with(new);
            if history.nonce != node.nonce {
                *history = new();
            }
            if node.report.as_ref().is_none_or(|report| report.applied >= history.target.index) {
                history.target = LogTarget { index: applied, since: now };
            } else if now >= history.target.since + MAX_LAG {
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
        self.episodes.retain(|episode| now < episode.end + FAULT_MEMORY);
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

    /// Whether the session's current fault calls for its eviction.
    fn must_evict(
        &self,
        facts: &Facts,
        session: Session,
        fault: Evidence,
        leeway: &Leeway,
        now: Duration,
    ) -> bool {
        let node = &facts.nodes[&session];
        match fault {
            Evidence::Unreachable => facts.is_gone(session) && (leeway.sets_aside || node.report.is_none()),
            // Without the leader, it can hand nothing over.
            Evidence::BrokenLink { peer } if peer == facts.leader.node => {
                leeway.responds && self.lasted(now) >= BROKEN_LINK.unfit
            }
            // It acknowledges nothing, so the cluster loses nothing with it.
            Evidence::FailingStore if self.lasted(now).min(node.store_stall()) >= STORE_FAILS => true,
            _ => leeway.responds && self.has_failed_handover(node, fault, now),
        }
    }

    /// The node's next grade, if it changes.
    fn regrade(&mut self, node: &NodeFacts, leeway: &Leeway, now: Duration) -> Option<(Grade, Evidence)> {
        let deserved = self.deserved(node, now).or(node.crashes.map(|evidence| (Grade::Doubtful, evidence)));
        let deserved = deserved.filter(|_| leeway.responds);
        match node.set_aside {
            None => deserved.filter(|_| leeway.has_room && leeway.takers > usize::from(node.takes_streams)),
            Some(health) if leeway.needs_all || now >= self.steady_since + health.steady_period() => {
                self.episodes.retain(|episode| episode.end == now);
                Some((Grade::Healthy, health.evidence))
            }
            Some(health) => deserved.filter(|(grade, _)| *grade > health.grade),
        }
    }

    /// The grade that the history calls for, unless it is healthy.
    fn deserved(&self, node: &NodeFacts, now: Duration) -> Option<(Grade, Evidence)> {
        let evidence = self.episodes.back()?.evidence;
        if self.episodes.iter().map(|episode| episode.weight).sum::<Duration>() >= FLAPPING {
            return Some((Grade::Unfit, evidence));
        }
        let limits = match self.current?.0 {
            Kind::Link if evidence == Evidence::Unreachable => UNREACHABLE,
            Kind::Link if node.report.is_some() => BROKEN_LINK,
            Kind::Speed if evidence == Evidence::FailingStore => FAILING_STORE,
            Kind::Speed if evidence == Evidence::StalledDisk => STALLED_DISK,
            Kind::Speed => SLOW_NODE,
            // One silence is a matter for eviction, which an operator may have delayed on purpose.
            Kind::Link | Kind::Silence => return None,
        };
        let lasted = self.lasted(now);
        let grade = if lasted >= limits.unfit { Grade::Unfit } else { Grade::Doubtful };
        (lasted >= limits.doubtful).then_some((grade, evidence))
    }

    /// Whether an unfit node cannot give up its streams by itself. Those that the policy keeps on it do not count.
    fn has_failed_handover(&self, node: &NodeFacts, evidence: Evidence, now: Duration) -> bool {
        let Some(since) = self.unfit_since.filter(|_| node.has_streams) else { return false };
        // A node that lags may not even know that it is unfit.
        let lags = matches!(evidence, Evidence::LaggingLog | Evidence::StalledDisk);
        let is_unfinished = node.is_handing_over || self.is_condemned || lags;
        is_unfinished && (evidence == Evidence::FailingStore || now >= since + HANDOVER_TIMEOUT)
    }
}

#[cfg(test)]
#[path = "judge_test.rs"]
mod tests;
