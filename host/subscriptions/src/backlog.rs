//! Measures the data that subscriptions have not acknowledged, for operators. Pure.

use headwater_node_metadata::{Position, StreamId, Subscription, SubscriptionId, View};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The streams that one measurement visits, shared equally among the subscriptions that may be behind.
const MAX_VISITED: usize = 20_000;
/// How many streams a backlog names.
const MAX_NAMED: usize = 5;

/// The unacknowledged data of a subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// The number of streams that have any.
    pub streams: u64,
    /// Its size as stored.
    pub bytes: u64,
    /// Whether there were too many streams to visit them all.
    pub is_truncated: bool,
    /// The streams with the most, largest first, and their bytes.
    pub largest: Vec<(StreamId, u64)>,
}

/// The backlogs of the subscriptions that may have one. `tails` has the ends that are not committed yet.
pub fn measure(view: &View, tails: &[(StreamId, Position)]) -> BTreeMap<SubscriptionId, Backlog> {
    measure_within(view, tails, MAX_VISITED)
}

fn measure_within(
    view: &View,
    tails: &[(StreamId, Position)],
    max_visited: usize,
) -> BTreeMap<SubscriptionId, Backlog> {
    let tails: BTreeMap<StreamId, Position> = tails.iter().copied().collect();
    let mut uncommitted: BTreeMap<SubscriptionId, Vec<StreamId>> = BTreeMap::new();
    for stream in tails.keys().filter_map(|id| view.stream(*id)) {
        for follower in view.followers(&stream.name) {
            uncommitted.entry(follower.id).or_default().push(stream.id);
        }
    }
    let may_be_behind = |id| uncommitted.contains_key(&id) || view.last_unread(id).is_some();
    let behind = Vec::from_iter(view.subscriptions().filter(|it| may_be_behind(it.id)));
    let limit = (max_visited / behind.len().max(1)).max(1);
    let backlogs = behind.into_iter().map(|subscription| {
        let recent = uncommitted.get(&subscription.id).into_iter().flatten().copied();
        let mut seen = BTreeSet::new();
        let mut ids =
            view.unread_from(subscription.id, StreamId(0)).chain(recent).filter(|id| seen.insert(*id));
        let backlog = sum(view, subscription, &tails, ids.by_ref().take(limit));
        (subscription.id, Backlog { is_truncated: ids.next().is_some(), ..backlog })
    });
    backlogs.collect()
}

fn sum(
    view: &View,
    subscription: &Subscription,
    tails: &BTreeMap<StreamId, Position>,
    ids: impl Iterator<Item = StreamId>,
) -> Backlog {
    let streams = ids.filter_map(|id| view.stream(id)).filter(|stream| !stream.deleted);
    let sizes = streams.map(|stream| {
        let end = tails.get(&stream.id).map_or(stream.end, |tail| stream.end.max(*tail));
        (stream.id, end.0.saturating_sub(subscription.acked(stream).0))
    });
    let mut sizes = Vec::from_iter(sizes.filter(|(_, bytes)| *bytes > 0));
    sizes.sort_by_key(|(id, bytes)| (Reverse(*bytes), *id));
    Backlog {
        streams: sizes.len() as u64,
        bytes: sizes.iter().map(|(_, bytes)| bytes).sum(),
        is_truncated: false,
        largest: sizes.into_iter().take(MAX_NAMED).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::{ME, woken};
    use headwater_node_metadata::testing::three;
    use headwater_node_metadata::{Command, ObjectKey, Run, StreamEpoch, StreamRun, WalSeq};

    #[test]
    fn committed_and_uncommitted_data_counts_once_up_to_a_limit() {
        let mut cluster = three();
        let [committed, both, recent, foreign] =
            ["/jobs/1", "/jobs/2", "/jobs/3", "/other"].map(|name| cluster.open_stream(ME, name));
        let id = woken(&mut cluster, committed);
        assert_eq!(measure(&cluster.state.view(), &[]), BTreeMap::new());

        let object = ObjectKey { session: ME, number: 1 };
        let run = Some(Run { start: Position(0), end: Position(5), object, offset: 0, crc: 0, written: 0 });
        let run = |stream| StreamRun { stream, epoch: StreamEpoch(1), run, checkpoint: None, eof: false };
        cluster.propose(ME, Command::Commit { runs: [committed, both].map(run).into(), trim: WalSeq(1) });
        let view = cluster.state.view();
        let tails = [(both, Position(20)), (recent, Position(7)), (foreign, Position(100))];

        let largest = vec![(both, 20), (recent, 7), (committed, 5)];
        let whole = Backlog { streams: 3, bytes: 32, is_truncated: false, largest };
        assert_eq!(measure_within(&view, &tails, 3), BTreeMap::from([(id, whole)]));
        let part = &measure_within(&view, &tails, 2)[&id];
        assert_eq!((part.streams, part.bytes, part.is_truncated), (2, 25, true));
    }
}
