//! The representation of a subscription for clients and workers: streams, offsets and URLs. Pure.

use headwater_node_metadata::{Origin, Position, Stream, StreamId, Subscription, Tails, View};
use headwater_node_protocol::offset::{self, Lineage};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Escapes everything but unreserved characters in a URL path segment.
const SEGMENT: AsciiSet = NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A longer list of unread streams is not walked to find the next turn.
const MAX_COUNTED: usize = 20_000;

/// A stream of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamStatus {
    /// The stream.
    pub id: StreamId,
    /// Its path below the root.
    pub path: String,
    /// Whether it is explicitly linked. It may also match the pattern.
    pub by_name: bool,
    /// The offset up to which it is acknowledged; `-1` before the first.
    pub acked: String,
    /// The offset of its durable end.
    pub tail: String,
    /// The position of its durable end.
    pub end: Position,
    /// Whether it has unacknowledged data.
    pub pending: bool,
}

/// Lists up to `limit` streams, pending ones first, rotating with each generation. Omits streams that never
/// had data.
pub fn streams(view: &View, subscription: &Subscription, tails: &Tails, limit: usize) -> Vec<StreamStatus> {
    let tails: BTreeMap<StreamId, Position> = tails.iter().copied().collect();
    let show = |stream: &Stream| {
        let end = tails.get(&stream.id).map_or(stream.end, |tail| stream.end.max(*tail));
        let acked = subscription.acked(stream);
        let lineage = Lineage::of(view, stream);
        let cursors = &subscription.cursors;
        let never =
            cursors.get(stream.id).is_none() && !cursors.is_implicit(stream.id) && acked == Position(0);
        let path = view.worker_path(&subscription.interest, &stream.name).unwrap_or_default();
        StreamStatus {
            id: stream.id,
            path: path.to_string(),
            by_name: subscription.interest.paths.contains(&*path),
            acked: if never { "-1".to_owned() } else { offset::encode(&lineage, acked) },
            tail: offset::encode(&lineage, end),
            end,
            pending: end > acked,
        }
    };

    let generation = subscription.generation;
    let reported = || {
        let reported = rotate(tails.iter(), generation, limit);
        reported.filter_map(|(id, tail)| Some((view.stream(*id)?, *tail)))
    };
    let unread = unread_in_turn(view, subscription, limit).into_iter().filter_map(|id| view.stream(id));
    let news = reported().filter(|(stream, tail)| *tail > subscription.acked(stream));
    let known = subscription.cursors.iter().filter_map(|(id, _)| view.stream(id));
    let older = subscription
        .cursors
        .is_implicit(StreamId(0))
        .then(|| view.first_followed(&subscription.interest, limit));
    let older = older.into_iter().flatten().filter(|stream| subscription.cursors.is_implicit(stream.id));

    let mut seen = BTreeSet::new();
    let mut once = |stream: &&std::sync::Arc<Stream>| !stream.deleted && seen.insert(stream.id);
    let all = unread.chain(news.chain(reported()).map(|(stream, _)| stream)).chain(known).chain(older);
    let all = all.filter(|stream| once(stream));
    all.take(limit).map(|stream| show(stream)).collect()
}

/// Keeps only the pending streams, if there are any. Otherwise the owner of the wake's stream may not have reported its
/// tail, and a worker can still read it from its cursor.
pub(crate) fn without_idle(mut streams: Vec<StreamStatus>) -> Vec<StreamStatus> {
    if streams.iter().any(|stream| stream.pending) {
        streams.retain(|stream| stream.pending);
    }
    streams
}

/// Up to `limit` unread streams, which differ from one generation to the next.
fn unread_in_turn(view: &View, subscription: &Subscription, limit: usize) -> Vec<StreamId> {
    let unread = |first| view.unread_from(subscription.id, first);
    let first: Vec<StreamId> = unread(StreamId(0)).take(MAX_COUNTED + 1).collect();
    let Some(last) = view.last_unread(subscription.id).filter(|_| first.len() > MAX_COUNTED) else {
        return rotate(first.into_iter(), subscription.generation, limit).take(limit).collect();
    };
    // Multiples of the golden ratio spread evenly over the ids.
    let fraction = u128::from(subscription.generation.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let start = first[0].0 + ((u128::from(last.0 - first[0].0) * fraction) >> u64::BITS) as u64;
    unread(StreamId(start)).chain(first).take(limit).collect()
}

/// Rotates a list longer than `limit` by generation, so that busy streams at the front cannot starve the
/// rest.
fn rotate<T>(all: impl Iterator<Item = T> + Clone, generation: u64, limit: usize) -> impl Iterator<Item = T> {
    let count = all.clone().count();
    let turn = usize::try_from(generation).unwrap_or_default();
    let begin = if count > limit { turn.wrapping_mul(limit) % count } else { 0 };
    all.clone().skip(begin).chain(all.take(begin))
}

/// The JSON for a stream in a wake.
pub fn in_a_wake(stream: &StreamStatus) -> Value {
    json!({
        "path": stream.path,
        "link_type": link_type(stream.by_name),
        "acked_offset": stream.acked,
        "tail_offset": stream.tail,
        "has_pending": stream.pending,
    })
}

/// The `link_type` wire value.
pub fn link_type(by_name: bool) -> &'static str {
    if by_name { "explicit" } else { "glob" }
}

/// Formats a wake id for workers.
pub fn wake_id(wake: u128) -> String {
    format!("w_{wake:032x}")
}

/// The base URL at which the worker reaches the cluster. `here` is the local node's address, used as a
/// fallback.
pub fn base(view: &View, origin: &Origin, here: &str) -> String {
    match origin {
        Origin::Url(url) => url.to_string(),
        Origin::Node(node) => {
            let live = view.node(*node).and_then(|node| node.live.as_ref());
            live.map_or(here, |live| &live.info.address).trim_end_matches('/').to_owned()
        }
    }
}

/// The URL of an action on a subscription.
pub(crate) fn action_url(base: &str, subscription: &Subscription, action: &str) -> String {
    let name = utf8_percent_encode(&subscription.name, &SEGMENT);
    format!("{base}{}__ds/subscriptions/{name}/{action}", subscription.interest.root)
}

/// The URL of the key set.
pub fn keys_url(base: &str, root: &str) -> String {
    format!("{base}{root}__ds/jwks.json")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::{ME, woken};
    use headwater_node_metadata::testing::three;
    use headwater_node_metadata::*;

    /// Otherwise a worker with many busy streams is woken repeatedly for streams it is never shown.
    #[test]
    fn unread_streams_precede_acknowledged_uncommitted_ones() {
        let mut cluster = three();
        let [read, new] = ["/jobs/read", "/jobs/new"].map(|name| cluster.open_stream(ME, name));
        let subscription = woken(&mut cluster, read);
        let ack = Ack {
            subscription,
            generation: 1,
            wake: 1,
            acks: [(read, Position(5))].into(),
            done: true,
            next: 2,
            tails: vec![(read, Position(5))],
            now_ms: 2,
        };
        let acked = cluster.propose(ME, Command::Subscribe(Subscribe::Ack(ack)));
        assert!(matches!(acked, Outcome::Applied(_)), "{acked:?}");
        let view = cluster.state.view();
        let tails = vec![(read, Position(5)), (new, Position(5))];
        let shown = |limit| {
            let shown = streams(&view, view.subscription(subscription).unwrap(), &tails, limit);
            shown.iter().map(|it| (it.id, it.pending)).collect::<Vec<_>>()
        };
        assert_eq!(shown(1), [(new, true)]);
        assert_eq!(shown(9), [(new, true), (read, false)]);
    }

    #[test]
    fn streams_that_are_older_than_the_subscription_are_listed_as_acknowledged() {
        let mut cluster = three();
        cluster.apply(Entry::Upgrade(version::LATEST));
        let [idle, busy, _] =
            ["/jobs/idle", "/jobs/busy", "/other"].map(|name| cluster.open_stream(ME, name));
        let subscription = woken(&mut cluster, busy);
        let view = cluster.state.view();
        let shown = streams(&view, view.subscription(subscription).unwrap(), &vec![(busy, Position(5))], 9);
        assert_eq!(Vec::from_iter(shown.iter().map(|it| (it.id, it.pending))), [(busy, true), (idle, false)]);
        assert_eq!(shown[1].acked, shown[1].tail);

        assert_eq!(without_idle(shown.clone()), shown[..1]);
        assert_eq!(without_idle(shown[1..].to_vec()), shown[1..]);
    }

    #[test]
    fn busy_streams_are_listed_in_rotation() {
        for committed in [true, false] {
            let mut cluster = three();
            let busy = ["/jobs/1", "/jobs/2", "/jobs/3"].map(|name| cluster.open_stream(ME, name));
            let subscription = woken(&mut cluster, busy[0]);

            let mut seen = BTreeSet::new();
            for generation in 1..=3 {
                let start = Position(5 * (generation - 1));
                let end = Position(5 * generation);
                if committed {
                    let object = ObjectKey { session: ME, number: generation };
                    let run = Some(Run { start, end, object, offset: 0, crc: 0, written: 0 });
                    let run = |stream| StreamRun {
                        stream,
                        epoch: StreamEpoch(1),
                        run,
                        checkpoint: None,
                        eof: false,
                    };
                    let runs = busy.map(run).into();
                    let outcome = cluster.propose(ME, Command::Commit { runs, trim: WalSeq(generation) });
                    assert_eq!(outcome, Outcome::Applied(Answer::Refused(Vec::new())));
                }

                let view = cluster.state.view();
                let tails = Tails::from(busy.map(|stream| (stream, end)));
                let shown = streams(&view, view.subscription(subscription).unwrap(), &tails, 1).remove(0);
                seen.insert(shown.id);

                let wake = u128::from(generation);
                let ack = Ack {
                    subscription,
                    generation,
                    wake,
                    acks: [(shown.id, end)].into(),
                    done: true,
                    next: wake + 1,
                    tails,
                    now_ms: 2,
                };
                let acked = cluster.propose(ME, Command::Subscribe(Subscribe::Ack(ack)));
                assert!(matches!(acked, Outcome::Applied(_)), "{acked:?}");
            }

            assert_eq!(seen, busy.into(), "committed: {committed}");
        }
    }
}
