//! Records recent changes of the cluster by comparing views.

mod changes;

use crate::state::RouterState;
use changes::{Change, Summary};
use headwater_node_admin_api::events::{Event, Events};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

const CAPACITY: usize = 500;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The most recent events.
pub(crate) struct EventLog {
    since: u64,
    events: Mutex<VecDeque<Event>>,
}

impl EventLog {
    pub(crate) fn new(now_ms: u64) -> EventLog {
        EventLog { since: now_ms, events: Mutex::default() }
    }

    pub(crate) fn after(&self, id: u64) -> Events {
        let events = self.events.lock().iter().filter(|event| event.id > id).cloned().collect();
        Events { since: self.since, events }
    }

    fn push(&self, time: u64, Change { kind, node, message }: Change) {
        let mut events = self.events.lock();
        let id = events.back().map_or(1, |last| last.id + 1);
        if events.len() == CAPACITY {
            events.pop_front();
        }
        events.push_back(Event { id, time, kind: kind.to_owned(), node: node.map(|node| node.0), message });
    }
}

/// Records events until the future is dropped.
pub(crate) async fn record(state: &RouterState) -> Infallible {
    let mut last: Option<Summary> = None;
    loop {
        state.env.clock.sleep(POLL_INTERVAL).await;
        let Some(node) = state.node.load_full() else { continue };
        let view = node.metadata.view();
        // An election also adds a log entry.
        if last.as_ref().is_some_and(|last| last.index == view.index()) {
            continue;
        }
        let summary = Summary::new(&view, node.metadata.status().leader.map(|leader| leader.node));
        let changes = match &last {
            Some(last) => changes::between(last, &summary, &view),
            None => vec![Change::new("node", Some(node.node), format!("node {} started", node.node))],
        };
        for change in changes {
            state.events.push(state.env.now_ms(), change);
        }
        last = Some(summary);
    }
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
}
