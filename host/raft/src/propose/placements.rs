//! Keeps redundant placements out of the log. The reader and the writer of a new stream often ask for one at the same
//! time, through different nodes.
//!
//! The leader may skip the first attempt of an entry that has only placements. No other copy of that entry exists, so
//! its proposer can use the number again.

use super::send::{Attempt, write_once};
use crate::core::Core;
use futures_util::future::join_all;
use headwater_node_metadata::{Answer, Command, Effective, Entry, Outcome, StreamId};
use std::sync::Arc;

/// The route of an entry that the leader may skip.
pub(crate) const PLACE_PATH: &str = "/place";

pub(super) fn may_skip(entry: &Entry) -> bool {
    commands(entry).iter().all(|command| command.as_place().is_some())
}

/// The outcomes of an entry, if the local view has an owner for each of its streams.
pub(super) fn redundant_outcomes(core: &Core, entry: &Entry) -> Option<Vec<Outcome>> {
    let view = core.published.view();
    let outcome = |command: &Command| {
        let owner = match view.effective(view.stream(command.as_place()?.0)?) {
            Effective::Placed(node) => node,
            Effective::Opened(session) => session.node,
            _ => return None,
        };
        Some(Outcome::Redundant(Answer::Owner(owner)))
    };
    commands(entry).iter().map(outcome).collect()
}

/// On the leader, appends an entry unless its streams have owners, or get them from entries in flight.
pub(super) async fn write_unless_redundant(core: &Arc<Core>, entry: Arc<Entry>) -> Attempt {
    let rival = |stream| core.forwarded.find(|other| placed_streams(other).any(|it| it == stream));
    let rivals: Option<Vec<_>> = placed_streams(&entry).map(rival).collect();
    join_all(rivals.unwrap_or_default()).await;

    match redundant_outcomes(core, &entry) {
        Some(_) => Attempt::Skipped { index: core.published.view().index() },
        None => write_once(core, entry).await,
    }
}

fn commands(entry: &Entry) -> &[Command] {
    if let Entry::Batch(batch) = entry { &batch.commands } else { &[] }
}

fn placed_streams(entry: &Entry) -> impl Iterator<Item = StreamId> {
    commands(entry).iter().filter_map(|command| Some(command.as_place()?.0))
}
