//! Attributes what the nodes report at one moment to the nodes that are at fault. Pure.

use super::Report;
use super::limits::{SILENCE, STORE_STALL};
use super::link::median;
use headwater_node_metadata::Session;
use headwater_node_metadata::health::{Evidence, Health};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A store is slow for a node if its writes take this many times as long as those of most others.
const SLOW_STORE_FACTOR: u32 = 8;

/// What the leader knows about a registered session.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeFacts {
    /// Identifies its process.
    pub nonce: u128,
    /// `None` if it is silent: none of its requests or responses has arrived recently.
    pub report: Option<Report>,
    pub set_aside: Option<Health>,
    /// Set if it has just restarted after repeated crashes.
    pub crashes: Option<Evidence>,
    pub takes_streams: bool,
    pub has_streams: bool,
    /// Transfers from it are pending.
    pub is_handing_over: bool,
}

impl NodeFacts {
    /// How long it has completed no store write.
    pub(crate) fn store_stall(&self) -> Duration {
        self.report.as_ref().and_then(|report| report.store).unwrap_or_default().stalled
    }
}

/// All registered sessions, including the leader's.
pub(super) struct Facts {
    pub leader: Session,
    pub nodes: BTreeMap<Session, NodeFacts>,
}

impl Facts {
    /// The nodes whose links, store access or disk are at fault.
    pub(crate) fn faults(&self) -> BTreeMap<Session, Evidence> {
        let unreachable = self.nodes.keys().filter(|session| self.is_unreachable(**session));
        let mut faults: BTreeMap<_, _> =
            unreachable.map(|session| (*session, Evidence::Unreachable)).collect();
        self.blame_links(&mut faults);
        for session in self.nodes.keys() {
            if let Some(evidence) = self.store_fault(*session) {
                faults.entry(*session).or_insert(evidence);
            }
        }
        for (session, _) in self.reports().filter(|(_, report)| report.is_disk_stalled) {
            faults.entry(session).or_insert(Evidence::StalledDisk);
        }
        faults
    }

    pub(crate) fn reports(&self) -> impl Iterator<Item = (Session, &Report)> {
        self.nodes.iter().filter_map(|(session, node)| Some((*session, node.report.as_ref()?)))
    }

    fn leader_outage(&self, session: Session) -> Option<&super::Outage> {
        self.nodes[&self.leader].report.as_ref()?.outages.get(&session)
    }

    fn outages(&self, session: Session) -> impl Iterator<Item = &super::Outage> {
        self.reports().filter_map(move |(_, report)| report.outages.get(&session))
    }

    /// Whether the leader and another node cannot reach a session.
    fn is_unreachable(&self, session: Session) -> bool {
        self.leader_outage(session).is_some() && self.outages(session).count() > 1
    }

    /// Whether there is no point in waiting longer for an unreachable session.
    pub(crate) fn is_gone(&self, session: Session) -> bool {
        self.leader_outage(session).is_some_and(|outage| outage.lasted >= SILENCE)
            || self.outages(session).filter(|outage| outage.is_refused).count() > 1
    }

    /// Blames few nodes for all remaining broken links, starting with the one that has the most.
    fn blame_links(&self, faults: &mut BTreeMap<Session, Evidence>) {
        let links =
            self.reports().flat_map(|(from, report)| report.outages.keys().map(move |to| (from, *to)));
        let mut links: Vec<_> = links.filter(|(_, to)| self.nodes.contains_key(to)).collect();
        loop {
            links.retain(|(from, to)| !faults.contains_key(from) && !faults.contains_key(to));
            let mut peers = BTreeMap::<Session, BTreeSet<Session>>::new();
            for (from, to) in &links {
                peers.entry(*from).or_default().insert(*to);
                peers.entry(*to).or_default().insert(*from);
            }
            // Of the two ends of one link, prefer the one that changes least, and then the one that does not respond.
            let worst = peers.into_iter().max_by_key(|(session, peers)| {
                let is_target = links.iter().any(|(_, to)| to == session);
                (peers.len(), self.nodes[session].set_aside.is_some(), *session != self.leader, is_target)
            });
            let Some((session, peers)) = worst else { return };
            let peer = peers.get(&self.leader).or(peers.first()).expect("a link has two ends");
            faults.insert(session, Evidence::BrokenLink { peer: peer.node });
        }
    }

    fn store_fault(&self, session: Session) -> Option<Evidence> {
        let node = &self.nodes[&session];
        let own = node.report.as_ref()?.store.filter(|sample| sample.is_slow())?;
        let others =
            self.reports().filter(|(other, _)| *other != session).filter_map(|(_, report)| report.store);
        let quick: Vec<Duration> = others
            .filter(|other| !other.is_slow() && other.delay() * SLOW_STORE_FACTOR <= own.delay())
            .filter_map(|other| other.latency)
            .collect();
        // The others stop their test writes once the node has been judged.
        let known = node.set_aside.map(|health| health.evidence).filter(|it| it.is_about_store());
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let slow = median(&quick)
            .filter(|_| quick.len() * 2 >= self.nodes.len())
            .map(|others| Evidence::SlowStore { latency_ms: millis(own.delay()), others_ms: millis(others) })
            .or(known)?;
        Some(if own.stalled >= STORE_STALL { Evidence::FailingStore } else { slow })
    }
}
