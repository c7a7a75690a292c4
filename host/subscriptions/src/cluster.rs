//! Requests to the metadata log and to stream owners, and validation of acknowledgements against the results.

use super::keys::Key;
use super::plan::MAX_WAKE_TAILS;
use super::{Inner, MAX_TAILS, RequestError, ends};
use futures_util::future::join_all;
use headwater_node_env::{BoxFuture, count};
use headwater_node_metadata::*;
use headwater_node_peer as peer;
use headwater_node_protocol::offset;
use headwater_node_raft::ProposeError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for fetching a peer's durable ends. Missed ends become visible when they are committed.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a request waits for cluster time.
const CLOCK_SYNC_TIMEOUT: Duration = Duration::from_secs(5);

impl Inner {
    /// Waits for cluster time. Leases and tokens use it because one node may grant them and another validate
    /// them.
    pub(super) async fn agreed_ms(&self) -> u64 {
        loop {
            if let Some(now_ms) = (self.agreed_ms)() {
                return now_ms;
            }
            self.env.clock.sleep(Duration::from_millis(10)).await;
        }
    }

    /// Like `agreed_ms`, with a timeout for client requests.
    pub(super) async fn now_ms(&self) -> Result<u64, RequestError> {
        let known = self.env.timeout(CLOCK_SYNC_TIMEOUT, self.agreed_ms()).await;
        known.ok_or_else(|| RequestError::Unavailable("cluster time is not synchronized yet".to_owned()))
    }

    pub(super) async fn barrier(&self) -> Result<(), RequestError> {
        let fresh = self.log.barrier().await;
        fresh.map_err(|error| RequestError::Unavailable(format!("the cluster has no quorum: {error}")))
    }

    pub(super) async fn find(&self, root: &str, name: &str) -> Result<Arc<Subscription>, RequestError> {
        self.barrier().await?;
        let found = self.log.view().subscription_by_name(root, name).cloned();
        Ok(found.ok_or(SubscriptionError::Missing)?)
    }

    /// Proposes a command. Returns its result and whether it changed the state.
    pub(super) async fn propose(&self, command: Subscribe) -> Result<(Subscribed, bool), RequestError> {
        let outcome = self.log.propose(Command::Subscribe(command)).await.map_err(|error| match error {
            ProposeError::TooLarge { .. } => {
                SubscriptionError::TooLarge("the request is too large".into()).into()
            }
            error => RequestError::Unavailable(format!("subscription update failed: {error}")),
        })?;
        let applied = matches!(outcome, Outcome::Applied(_));
        match outcome {
            Outcome::Applied(Answer::Subscribed(response))
            | Outcome::Redundant(Answer::Subscribed(response)) => {
                if let (Subscribed::Woken { .. }, true) = (&response, applied) {
                    count(&self.counters.wakes);
                }
                Ok((response, applied))
            }
            Outcome::Rejected(Rejection::Subscription(why)) => {
                if let SubscriptionError::Fenced { .. } = why {
                    count(&self.counters.fenced);
                }
                Err(why.into())
            }
            other => {
                Err(RequestError::Unavailable(format!("subscription update was not applied: {other:?}")))
            }
        }
    }

    /// Fetches the uncommitted ends of followed streams from their owners.
    pub(super) async fn tails(&self, interest: &Interest) -> Tails {
        self.ends(interest).await.0
    }

    /// Like `tails`, and also says whether the result is complete. Missing ends are eventually committed by
    /// the owner or its recovery.
    pub(super) async fn ends(&self, interest: &Interest) -> (Tails, bool) {
        let own = self.streams.load_full().map(|streams| ends(&streams, interest));
        let view = self.log.view();
        let others = view.sessions().map(|live| live.session).filter(|it| it.node != self.node);
        let others = others.filter(|session| view.open_count(*session) > 0).map(|session| session.node);
        let others: Vec<NodeId> = others.collect();
        let requests = others.into_iter().map(|node| self.peer_tails(node, interest));
        let mut reported: Vec<Option<Tails>> = join_all(requests).await;
        reported.push(own);
        merge_tails(reported)
    }

    fn peer_tails<'a>(&'a self, node: NodeId, interest: &'a Interest) -> BoxFuture<'a, Option<Tails>> {
        Box::pin(async move {
            let reported = peer::uncommitted_tails(&*self.peers, node, interest);
            self.env.timeout(PEER_TIMEOUT, reported).await?.ok()
        })
    }

    /// Returns the signing key. Generates one if there is none or this node cannot decrypt the latest.
    pub(super) async fn key(&self) -> Result<Arc<Key>, RequestError> {
        loop {
            let (key, known) = self.keys.current(&self.log.view());
            if let Some(key) = key {
                return Ok(key);
            }
            let key = self.keys.generate(&self.env, self.now_ms().await?);
            self.propose(Subscribe::AddKey { key, known }).await?;
        }
    }
}

/// Merges the owners' responses. The result is complete if all responded and nothing was truncated.
fn merge_tails(reported: Vec<Option<Tails>>) -> (Tails, bool) {
    let all_responded = reported.iter().all(Option::is_some);
    let tails: Tails = reported.into_iter().flatten().flatten().take(MAX_TAILS).collect();
    let complete = all_responded && tails.len() < MAX_TAILS;
    (tails, complete)
}

/// Picks ends that remain unacknowledged after `acks`, for the next wake. Only a few, because they are
/// replicated to every node.
pub(super) fn unread(
    view: &View,
    subscription: &Subscription,
    acks: &BTreeMap<StreamId, Position>,
    tails: &Tails,
) -> Tails {
    let unread = |(id, tail): &&(StreamId, Position)| {
        let acked = view.stream(*id).map(|stream| subscription.acked(stream));
        acked.is_some_and(|acked| *tail > acked) && acks.get(id).is_none_or(|acked| tail > acked)
    };
    tails.iter().filter(unread).take(MAX_WAKE_TAILS).copied().collect()
}

/// Whether the end of a followed stream is unknown because its owner's WAL awaits replay.
pub(super) fn awaits_recovery(view: &View, interest: &Interest) -> bool {
    let mut open = view.unrecovered().flat_map(|ended| view.open_in(ended.session));
    open.any(|id| view.stream(id).is_some_and(|stream| view.follows(interest, &stream.name)))
}

/// Validates acknowledgements: the path must be followed, and the offset issued by the stream and not past
/// its end. Streams removed since the wake are skipped, so a worker may delete streams it has finished.
pub(super) fn positions(
    view: &View,
    interest: &Interest,
    wake: &Wake,
    acks: &[(String, String)],
    tails: &Tails,
) -> Result<BTreeMap<StreamId, Position>, RequestError> {
    let tails: BTreeMap<StreamId, Position> = tails.iter().copied().collect();
    let mut positions = BTreeMap::new();
    for (path, text) in acks {
        let name = format!("{}{path}", interest.root);
        let invalid =
            |why: &dyn std::fmt::Display| RequestError::Offset(format!("invalid offset for `{path}`: {why}"));
        let offset::Offset::Token(token) = offset::parse(text).map_err(|why| invalid(&why))? else {
            return Err(invalid(&"expected an offset returned by a read"));
        };

        let there = view.stream_by_name(&name).filter(|stream| !stream.deleted);
        let is_followed = view.follows(interest, there.map_or(&name, |stream| &stream.name));
        let is_gone = wake.has_outlived(is_followed, there.map(|stream| &**stream));
        let stream = match there.filter(|_| is_followed) {
            Some(stream) => stream,
            None if is_gone => continue,
            None => {
                return Err(RequestError::Offset(format!("`{path}` is not followed by this subscription")));
            }
        };

        let position = match token.position(&offset::Lineage::of(view, stream)) {
            Ok(position) => position,
            Err(_) if is_gone => continue,
            Err(why) => return Err(invalid(&why)),
        };
        if position > tails.get(&stream.id).map_or(stream.end, |tail| stream.end.max(*tail)) {
            return Err(invalid(&"it is past the end of the stream"));
        }

        let furthest = positions.entry(stream.id).or_insert(position);
        *furthest = position.max(*furthest);
    }
    Ok(positions)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use headwater_node_metadata::testing::*;

    /// A subscription to `/jobs/*` and `/linked`, with a wake.
    pub(crate) fn woken(cluster: &mut Cluster, cause: StreamId) -> SubscriptionId {
        let interest = Interest {
            root: "/".into(),
            pattern: Some("jobs/*".into()),
            paths: ["linked".into()].into(),
            never: None,
        };
        let new = NewSubscription {
            name: "s".into(),
            interest,
            delivery: Delivery::Webhook("https://worker.example/".into()),
            lease_ms: 1_000,
            description: None,
            origin: Origin::Node(NodeId(1)),
            tails: Tails::new(),
            now_ms: 0,
        };
        let mut subscribe = |command| match cluster.propose(ME, Command::Subscribe(command)) {
            Outcome::Applied(Answer::Subscribed(response)) => response,
            other => panic!("{other:?}"),
        };
        let Subscribed::Subscription(id) = subscribe(Subscribe::Create(new)) else { panic!() };
        let tails = vec![(cause, Position(5))];
        subscribe(Subscribe::Wake { subscription: id, wake: 1, tails, now_ms: 1 });
        id
    }

    pub(crate) const ME: Session = Session { node: NodeId(1), epoch: Epoch(10) };

    fn token(stream: StreamId, at: u64) -> String {
        offset::encode(&stream.into(), Position(at))
    }

    #[test]
    fn removed_streams_do_not_fail_an_acknowledgement() {
        let mut cluster = three();
        let names = ["/jobs/deleted", "/jobs/again", "/jobs/kept", "/linked", "/foreign"];
        let [deleted, again, kept, linked, foreign] = names.map(|name| cluster.open_stream(ME, name));
        let id = woken(&mut cluster, kept);

        for stream in [deleted, again] {
            cluster.propose(ME, Command::DeleteStream { stream, epoch: StreamEpoch(1) });
        }
        cluster.open_stream(ME, "/jobs/again");
        let unlink = Subscribe::Unlink { subscription: id, path: "linked".into() };
        cluster.propose(ME, Command::Subscribe(unlink));

        let view = cluster.state.view();
        let subscription = view.subscription(id).unwrap();
        let tails = vec![(kept, Position(5))];
        let read = |acks: &[(&str, String)]| {
            let acks: Vec<_> =
                acks.iter().map(|(path, offset)| ((*path).to_owned(), offset.clone())).collect();
            positions(&view, &subscription.interest, subscription.wake.as_ref().unwrap(), &acks, &tails)
        };

        let good = [
            ("jobs/deleted", token(deleted, 5)),
            ("jobs/again", token(again, 5)),
            ("linked", token(linked, 5)),
            ("jobs/kept", token(kept, 5)),
        ];
        assert_eq!(read(&good).unwrap(), [(kept, Position(5))].into());

        for bad in
            [("foreign", token(foreign, 0)), ("jobs/kept", token(foreign, 5)), ("jobs/kept", token(kept, 6))]
        {
            assert!(matches!(read(std::slice::from_ref(&bad)), Err(RequestError::Offset(_))), "{bad:?}");
        }
    }

    #[test]
    fn complete_ends_require_every_untruncated_response() {
        let reported = |count: usize| Some(vec![(StreamId(1), Position(5)); count]);
        assert_eq!(merge_tails(vec![reported(1), reported(2)]), (reported(3).unwrap(), true));
        assert_eq!(merge_tails(vec![reported(1), None]), (reported(1).unwrap(), false));
        for cut in [vec![reported(MAX_TAILS), reported(0)], vec![reported(MAX_TAILS - 1), reported(2)]] {
            assert_eq!(merge_tails(cut), (reported(MAX_TAILS).unwrap(), false));
        }
    }

    #[test]
    fn wake_carries_a_few_unacknowledged_ends() {
        let mut cluster = three();
        let streams: Vec<_> = (0..MAX_WAKE_TAILS + 9)
            .map(|number| cluster.open_stream(ME, &format!("/jobs/{number}")))
            .collect();
        let id = woken(&mut cluster, streams[0]);
        let view = cluster.state.view();
        let reported = |at: u64| move |stream: &StreamId| (*stream, Position(at));
        // The first two streams have no data past their acknowledgements; the third does.
        let tails: Tails =
            streams[..2].iter().map(reported(5)).chain(streams[2..].iter().map(reported(6))).collect();
        let acks: BTreeMap<_, _> = streams[..3].iter().map(reported(5)).collect();
        let unread = unread(&view, view.subscription(id).unwrap(), &acks, &tails);
        assert_eq!(unread, tails[2..2 + MAX_WAKE_TAILS]);
    }

    #[test]
    fn ends_are_unknown_until_wal_recovery() {
        let mut cluster = three();
        let interest = |pattern: &str| Interest {
            root: "/".into(),
            pattern: Some(pattern.into()),
            ..Interest::default()
        };
        let mine = cluster.open_stream(ME, "/jobs/1");
        assert!(!awaits_recovery(&cluster.state.view(), &interest("**")), "its owner can be queried");
        cluster.propose(session(2, 10), Command::Evict { session: ME, silent: false });
        let view = cluster.state.view();
        assert!(awaits_recovery(&view, &interest("jobs/*")));
        assert!(!awaits_recovery(&view, &interest("others/*")));
        let run = StreamRun { stream: mine, epoch: StreamEpoch(1), run: None, checkpoint: None, eof: false };
        let streams = vec![Recovered { run, damaged: false, now_ms: 0 }];
        cluster.propose(session(2, 10), Command::RecoverSession { session: ME, streams, last: true });
        assert!(!awaits_recovery(&cluster.state.view(), &interest("**")));
    }
}
