//! Probes the other nodes, and acts on the results.

use super::disk::DiskWatch;
use super::election::Election;
use super::limits::SILENCE;
use super::link::Link;
use super::response::Response;
use super::{PROBE_PATH, Report, SLOW_TICK, State, TICK};
use crate::core::Core;
use crate::propose::Proposer;
use crate::wire;
use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_node_metadata::{Session, View};
use headwater_node_transport::Lane;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A node sends one routine probe per interval, whatever the size of the cluster.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The leader and a follower probe each other after this long without a heartbeat.
const MISSED_FAST_HEARTBEAT: Duration = Duration::from_millis(300);
/// The same for a session with a fixed eviction timeout, whose heartbeats may be rare.
const MISSED_HEARTBEAT: Duration = Duration::from_secs(1);
/// A tick that takes this long means that the process was paused.
const PAUSE: Duration = Duration::from_millis(500);
/// How long a node counts as busy after a slow tick.
const BUSY_PERIOD: Duration = Duration::from_secs(1);

/// Runs until shutdown.
pub(crate) async fn run(core: Arc<Core>, proposer: Proposer) {
    let mut stop = core.stop.subscribe();
    let mut closures = core.transport.closures();
    let mut election = Election::default();
    let mut response = Response::new(proposer.clone());
    let mut probes = FuturesUnordered::new();
    let mut announced = Vec::new();
    let mut disk = DiskWatch::default();
    let mut tick = core.env.clock.sleep(TICK);

    loop {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            () = &mut tick => {
                tick = core.env.clock.sleep(TICK);
                core.health.state.lock().tick(core.env.clock.monotonic());
                disk.step(&core);
            }
            Some(()) = probes.next() => {}
            Ok(address) = closures.recv() => {
                let mut state = core.health.state.lock();
                state.links.values_mut().filter(|link| link.peer.address == address).for_each(Link::hurry);
            }
            () = core.health.changed.notified() => {}
        }
        if !super::is_enabled(&core) {
            continue;
        }

        let session = *proposer.session().borrow();
        let due = update_links(&core, session, &mut announced);
        probes.extend(due.into_iter().map(|probe| probe.send(&core)));
        election.step(&core);
        response.step(&core);
    }
}

/// Returns the probes that are due. `announced` holds the outages that the voters have been sent.
fn update_links(core: &Core, me: Option<Session>, announced: &mut Vec<(Session, bool)>) -> Vec<Probe> {
    let view = core.published.view();
    let leader = core.leader();
    let voters = core.members().voters;
    let state = &mut *core.health.state.lock();
    state.session = me;
    state.sever_lost_peers(core, &view, leader);
    state.follow(core, &view);

    let outages: Vec<_> = state.outages().map(|(session, outage)| (session, outage.is_refused)).collect();
    core.health.has_failures.store(!outages.is_empty(), Relaxed);

    let routine = PROBE_INTERVAL * u32::try_from(state.links.len().max(2)).unwrap_or(u32::MAX);
    let heartbeat_limit = |sender: Option<Session>| match sender.and_then(|sender| view.lease_bound(sender)) {
        Some(_) => MISSED_FAST_HEARTBEAT,
        None => MISSED_HEARTBEAT,
    };

    let mut due = Vec::new();
    for (&session, link) in &mut state.links {
        let member = link.peer.member;
        // Any voter may be the next leader, which should not have to collect the evidence first.
        let votes = voters.contains(&member);
        if votes && outages != *announced {
            link.hurry();
        }
        let interval = if votes && !outages.is_empty() { PROBE_INTERVAL * 2 } else { routine };
        let max_quiet = match leader {
            Some(leader) if leader == core.me.member => heartbeat_limit(Some(session)),
            Some(leader) if leader == member => heartbeat_limit(me),
            _ => Duration::MAX,
        };
        due.extend(link.start_probe(state.now, interval, max_quiet).map(|timeout| Probe {
            session,
            member,
            timeout,
        }));
    }

    *announced = outages;
    due
}

impl State {
    fn tick(&mut self, monotonic: Duration) {
        let elapsed = monotonic.saturating_sub(std::mem::replace(&mut self.last_tick, monotonic));
        self.now += TICK;
        if elapsed >= SLOW_TICK {
            self.busy_until = self.now + BUSY_PERIOD;
        }
        if elapsed >= PAUSE {
            self.links.values_mut().for_each(|link| link.forgive(self.now));
        }
    }

    /// Keeps one link for each registered session of another node.
    fn follow(&mut self, core: &Core, view: &View) {
        self.links.retain(|session, _| view.session_of(session.node) == Some(*session));
        let max_round_trip = core.settings.raft_heartbeat * 3 / 2;
        for session in view.sessions().map(|live| live.session).filter(|it| it.node != core.me.node) {
            let Some(peer) = core.transport.book().serving(session.node, Some(session)) else { continue };
            match self.links.get_mut(&session) {
                Some(link) => link.peer = peer,
                None => drop(self.links.insert(session, Link::new(peer, max_round_trip, self.now))),
            }
        }
    }

    /// Ends the requests to unreachable peers, once their clients can do better by retrying.
    fn sever_lost_peers(&self, core: &Core, view: &View, leader: Option<u64>) {
        for (session, outage) in self.outages() {
            let peer = &self.links[&session].peer;
            let is_either_aside = view.set_aside(session.node).or(view.set_aside(core.me.node)).is_some();
            // Without the leader, this node's view will not show the outcome.
            let lacks_leader = leader.is_none_or(|leader| leader == peer.member) || self.is_isolated();
            let is_lasting = outage.lasted >= SILENCE && (is_either_aside || lacks_leader);
            if is_lasting || view.session_of(session.node).is_none() {
                core.transport.sever(&peer.address);
            }
        }
    }
}

struct Probe {
    session: Session,
    member: u64,
    timeout: Duration,
}

impl Probe {
    async fn send(self, core: &Core) {
        let message = core.client.message(&super::report(core));
        let sent = core.env.clock.monotonic();
        let response =
            core.client.request(self.member, Lane::Control, PROBE_PATH, message, self.timeout).await;
        let report =
            response.ok().and_then(|bytes| wire::read_message::<Result<Report, String>>(&bytes).ok()?.ok());
        let now = core.env.clock.monotonic();
        let mut state = core.health.state.lock();
        let is_busy = state.is_busy(now);
        let Some(link) = state.links.get_mut(&self.session) else { return };
        let Some(report) = report else { return link.record_failure(now.saturating_sub(sent)) };
        link.record_response(now.saturating_sub(sent), is_busy || report.is_busy);
        drop(state);
        core.health.receive(report);
    }
}
