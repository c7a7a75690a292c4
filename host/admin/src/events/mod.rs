//! Records recent changes of the cluster by comparing views, and the admin requests that `audit` reports.

mod changes;

use crate::state::RouterState;
use changes::{Change, Summary};
use headwater_node_admin_api::events::{Event, Events};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

const CAPACITY: usize = 500;
const REQUEST: &str = "admin";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The most recent events.
pub(crate) struct EventLog {
    since: u64,
    events: Mutex<VecDeque<Event>>,
    /// The cluster as it was last observed.
    last: Mutex<Option<Summary>>,
}

impl EventLog {
    pub(crate) fn new(now_ms: u64) -> EventLog {
        EventLog { since: now_ms, events: Mutex::default(), last: Mutex::default() }
    }

    pub(crate) fn after(&self, id: u64) -> Events {
        let events = self.events.lock().iter().filter(|event| event.id > id).cloned().collect();
        Events { since: self.since, events }
    }

    fn add_request(&self, time: u64, message: String) {
        self.push(time, Change::new(REQUEST, None, message));
    }

    fn push(&self, time: u64, Change { kind, node, message }: Change) {
        let mut events = self.events.lock();
        let id = events.back().map_or(1, |last| last.id + 1);
        if events.len() == CAPACITY {
            // Thousands of new quotas must not displace everything else.
            let is_request = |event: &Event| event.kind == REQUEST;
            let is_crowded = events.iter().filter(|event| is_request(event)).count() > CAPACITY / 2;
            let oldest = events.iter().position(|event| !is_crowded || is_request(event));
            events.remove(oldest.unwrap_or_default());
        }
        events.push_back(Event { id, time, kind: kind.to_owned(), node: node.map(|node| node.0), message });
    }
}

/// Records events until the future is dropped.
pub(crate) async fn record(state: &RouterState) -> Infallible {
    loop {
        state.env.clock.sleep(POLL_INTERVAL).await;
        observe(state);
    }
}

/// Records an admin request, which must not precede the start of the node.
pub(crate) fn record_request(state: &RouterState, message: String) {
    let is_unobserved = state.events.last.lock().is_none();
    if is_unobserved {
        observe(state);
    }

    state.events.add_request(state.env.now_ms(), message);
}

/// Records the changes since the last call, or else the start of the node.
fn observe(state: &RouterState) {
    let Some(node) = state.node.load_full() else { return };
    let mut last = state.events.last.lock();
    let view = node.metadata.view();
    // An election also adds a log entry.
    if last.as_ref().is_some_and(|last| last.index == view.index()) {
        return;
    }

    let summary = Summary::new(&view, node.metadata.status().leader.map(|leader| leader.node));
    let changes = match &*last {
        Some(last) => changes::between(last, &summary, &view),
        None => vec![Change::new("node", Some(node.node), format!("node {} started", node.node))],
    };
    for change in changes {
        state.events.push(state.env.now_ms(), change);
    }
    *last = Some(summary);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_events_are_dropped() {
        let log = EventLog::new(0);
        for time in 0..CAPACITY as u64 + 2 {
            log.push(time, Change::new("node", None, String::new()));
        }
        let ids = |after| Vec::from_iter(log.after(after).events.iter().map(|event| event.id));
        assert_eq!(ids(0), Vec::from_iter(3..=502));
        assert_eq!(ids(500), [501, 502]);
    }

    #[test]
    fn requests_do_not_displace_other_events() {
        let log = EventLog::new(0);
        log.push(0, Change::new("node", None, String::new()));
        for time in 0..2 * CAPACITY as u64 {
            log.add_request(time, String::new());
        }

        let events = log.after(0).events;
        assert_eq!((events.len(), events[0].id, events[1].id), (CAPACITY, 1, 503));
    }
}
