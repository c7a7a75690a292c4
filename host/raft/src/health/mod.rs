//! Finds the nodes that cannot serve, from cluster version 17. See `docs/design/liveness.md`.
//!
//! Every node probes the others, and each probe and heartbeat carries a [`Report`] in both directions. A wrong
//! conclusion moves streams or the leadership, but never affects safety.
//!
//! - `link`: what a node knows about one peer. Pure
//! - `disk`, `crashes`: evidence other than probes
//! - `monitor`: sends the probes, and runs the steps below
//! - `election`: followers replace a leader that they cannot reach
//! - `faults`, `judge`: the leader attributes faults and grades the nodes. Pure
//! - `limits`: the times that they apply
//! - `response`: the leader acts on the verdict

mod crashes;
mod disk;
mod election;
mod faults;
mod judge;
mod limits;
mod link;
mod monitor;
mod response;

pub use disk::disk_stall;
pub use link::LinkProblem;
pub(crate) use monitor::run;

use crate::core::Core;
use crate::{Metadata, StoreHealth};
use headwater_node_metadata::health::Grade;
use headwater_node_metadata::version::V17;
use headwater_node_metadata::{NodeId, Session, View};
use limits::{SILENCE, SLOW_STORE};
use link::Link;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Notify;

/// Route on which nodes exchange reports.
pub(crate) const PROBE_PATH: &str = "/probe";
/// The step of the monitor's clock.
const TICK: Duration = Duration::from_millis(100);
/// A node whose tick takes this long is short of CPU time.
const SLOW_TICK: Duration = Duration::from_millis(150);

/// What a node observes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    session: Option<Session>,
    /// Orders the reports of a session, which travel on several connections.
    number: u64,
    /// The sessions that it cannot reach.
    outages: BTreeMap<Session, Outage>,
    /// Term and index of its last log entry, if it may lead.
    candidacy: Option<(u64, u64)>,
    applied: u64,
    store: Option<StoreSample>,
    /// It leads, and needs every node's store latency for a comparison.
    wants_store_samples: bool,
    /// It is short of CPU time, so its response times say nothing about the network.
    is_busy: bool,
    /// A write to its data directory is stalled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_disk_stalled: bool,
}

/// Probes of a peer are failing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Outage {
    /// For how long, less an allowance for the round trip.
    lasted: Duration,
    /// They fail at once instead of timing out.
    is_refused: bool,
}

/// The result of a node's recent test writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreSample {
    /// The duration of the last successful write.
    pub latency: Option<Duration>,
    /// How long the node has been trying to write since then.
    pub stalled: Duration,
}

impl StoreSample {
    fn delay(self) -> Duration {
        self.latency.unwrap_or_default().max(self.stalled)
    }

    /// Whether it is worth comparing with other nodes.
    pub fn is_slow(self) -> bool {
        self.delay() >= SLOW_STORE
    }
}

/// This node's observations, and those that its peers have sent.
#[derive(Default)]
pub(crate) struct Observations {
    state: Mutex<State>,
    /// Some link is failing. Keeps requests from taking the lock.
    has_failures: AtomicBool,
    /// Wakes the monitor between ticks.
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// Counts ticks, so that it stands still while this process does.
    now: Duration,
    /// Monotonic time of the last tick.
    last_tick: Duration,
    busy_until: Duration,
    session: Option<Session>,
    reports_sent: u64,
    /// The registered sessions of other nodes.
    links: BTreeMap<Session, Link>,
    store: Option<StoreSample>,
}

impl State {
    fn outages(&self) -> impl Iterator<Item = (Session, Outage)> + '_ {
        self.links.iter().filter_map(|(session, link)| Some((*session, link.outage(self.now)?)))
    }

    fn reports(&self) -> impl Iterator<Item = (Session, &Report)> {
        self.links.iter().filter_map(|(session, link)| Some((*session, link.report(self.now)?)))
    }

    fn is_isolated(&self) -> bool {
        self.outages().count() * 2 > self.links.len()
    }

    fn is_busy(&self, monotonic: Duration) -> bool {
        self.now < self.busy_until || monotonic > self.last_tick + SLOW_TICK
    }

    /// Whether some node's store is slow, and it has not been judged for that.
    fn has_slow_store(&self, view: &View) -> bool {
        let samples = self.reports().filter_map(|(session, report)| Some((session, report.store?)));
        samples.chain(self.session.zip(self.store)).any(|(session, sample)| {
            sample.is_slow() && view.set_aside(session.node).is_none_or(|it| it.grade != Grade::Unfit)
        })
    }
}

/// Whether this member exchanges reports. Below version 17, nodes of release 0.2.0 send none.
pub(crate) fn is_enabled(core: &Core) -> bool {
    core.settings.probe && core.published.view().version() >= V17
}

/// This node's current report.
pub(crate) fn report(core: &Core) -> Report {
    let is_leader = core.is_leader();
    let candidacy = election::candidacy(core);
    let applied = core.published.applied();
    let view = core.published.view();
    let is_disk_stalled = disk::is_stalled(core);
    let mut state = core.health.state.lock();
    state.reports_sent += 1;
    Report {
        session: state.session,
        number: state.reports_sent,
        outages: state.outages().collect(),
        candidacy,
        applied,
        store: state.store,
        wants_store_samples: is_leader && state.has_slow_store(&view),
        is_busy: state.is_busy(core.env.clock.monotonic()),
        is_disk_stalled,
    }
}

/// The registered nodes that this node cannot reach.
pub(crate) fn unreachable_nodes(core: &Core) -> BTreeSet<NodeId> {
    core.health.state.lock().outages().map(|(session, _)| session.node).collect()
}

impl Observations {
    /// Records a peer's report, and checks the outages that are new in it.
    pub(crate) fn receive(&self, report: Report) {
        let State { now, links, .. } = &mut *self.state.lock();
        let Some(link) = report.session.and_then(|session| links.get_mut(&session)) else { return };
        for suspect in link.receive(report, *now) {
            links.entry(suspect).and_modify(Link::hurry);
            self.changed.notify_one();
        }
    }

    /// How long this node has been unable to reach a session. `None` if it can.
    pub(crate) fn unreachable_for(&self, session: Session) -> Option<Duration> {
        if !self.has_failures.load(Relaxed) {
            return None;
        }
        let state = self.state.lock();
        state.links.get(&session)?.outage(state.now).map(|outage| outage.lasted)
    }
}

/// The problems of this node's links to other registered nodes.
pub fn link_problems(metadata: &Metadata) -> Vec<(NodeId, LinkProblem)> {
    let state = metadata.core.health.state.lock();
    let others_reach = |peer: &Session| {
        state.reports().any(|(by, report)| by != *peer && !report.outages.contains_key(peer))
    };
    let problem = |(peer, link): (&Session, &Link)| match link.outage(state.now) {
        Some(outage) => {
            (outage.lasted >= SILENCE && others_reach(peer)).then_some((peer.node, LinkProblem::Broken))
        }
        None => Some((peer.node, link.problem()?)),
    };
    state.links.iter().filter_map(problem).collect()
}

/// Whether clients should use another node, because this one cannot reach part of the cluster.
pub fn is_cut_off(metadata: &Metadata) -> bool {
    let is_set_aside = metadata.view().set_aside(metadata.me().node).is_some();
    let state = metadata.core.health.state.lock();
    // An isolated node that reaches the store either is the last one running, or finds its WAL sealed.
    (is_set_aside && state.outages().next().is_some())
        || (state.is_isolated() && state.store.is_some_and(|sample| sample.stalled >= SILENCE))
}

/// Sets what this node reports about its store. `sample` is `None` while it makes no test writes.
pub fn report_store(metadata: &Metadata, sample: Option<StoreSample>, health: StoreHealth) {
    metadata.core.health.state.lock().store = sample;
    metadata.lease().store_seen(health);
}

/// Whether the leader needs this node's test writes, to judge it or another node.
pub fn wants_store_samples(metadata: &Metadata) -> bool {
    if metadata.lease().shall_try_store() {
        return true;
    }
    let view = metadata.view();
    let state = metadata.core.health.state.lock();
    view.set_aside(metadata.me().node).is_some_and(|health| health.evidence.is_about_store())
        || state.has_slow_store(&view)
        || state.reports().any(|(_, report)| report.wants_store_samples)
}
