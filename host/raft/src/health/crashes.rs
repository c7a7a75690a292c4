//! Counts the crashes of each node. Every member does so, because a crashing node may be the leader. Pure.

use super::limits::{CRASHES_IN_A_ROW, NEW_PROCESS, STABLE_UPTIME};
use headwater_node_metadata::health::Evidence;
use headwater_node_metadata::{NodeId, RetiredBy, Session, View};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Crashes {
    processes: BTreeMap<NodeId, Process>,
}

/// The latest process of a node.
struct Process {
    nonce: u128,
    session: Session,
    first_seen: Duration,
    last_seen: Duration,
    is_leaving: bool,
    /// How many of its predecessors in a row have crashed.
    crashes: u32,
    predecessor_uptime: Duration,
}

impl Crashes {
    /// `was_stopped` says whether a session's process has announced a stop that the metadata does not show.
    pub(crate) fn observe(&mut self, view: &View, now: Duration, was_stopped: impl Fn(Session) -> bool) {
        // The longest delay of a supervisor, such as the kubelet's five minutes, must fit.
        self.processes.retain(|_, process| now < process.last_seen + STABLE_UPTIME * 2);
        for live in view.sessions() {
            let new = || Process {
                nonce: live.nonce,
                session: live.session,
                first_seen: now,
                last_seen: now,
                is_leaving: false,
                crashes: 0,
                predecessor_uptime: Duration::ZERO,
            };
            let process = self.processes.entry(live.session.node).or_insert_with(new);
            if process.nonce != live.nonce {
                let has_retired =
                    view.retired(process.session).is_some_and(|it| it.why == RetiredBy::Evicted);
                let is_planned = has_retired || process.is_leaving || was_stopped(process.session);
                let predecessor_uptime = process.last_seen - process.first_seen;
                let crashes = match (is_planned, predecessor_uptime < STABLE_UPTIME) {
                    (true, _) => 0,
                    (false, true) => process.crashes + 1,
                    (false, false) => 1,
                };
                *process = Process { crashes, predecessor_uptime, ..new() };
            }
            (process.session, process.last_seen, process.is_leaving) = (live.session, now, live.leaving);
        }
    }

    /// The evidence against a node that has just restarted after one crash too many.
    pub(crate) fn evidence(&self, node: NodeId, now: Duration) -> Option<Evidence> {
        let process = self.processes.get(&node)?;
        let uptime_ms = u64::try_from(process.predecessor_uptime.as_millis()).unwrap_or(u64::MAX);
        let is_new = now < process.first_seen + NEW_PROCESS;
        (is_new && process.crashes >= CRASHES_IN_A_ROW).then_some(Evidence::Crashing { uptime_ms })
    }
}
