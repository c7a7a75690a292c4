//! What the work for subscriptions asks of the metadata log and of the owners of streams.

use super::keys::Key;
use super::plan::TOLD;
use super::{Inner, MAX_TAILS, Refused, ends};
use futures_util::future::join_all;
use headwater_env::{BoxFuture, count};
use headwater_metadata::*;
use headwater_node_peer as peer;
use headwater_node_protocol::offset;
use headwater_raft::ProposeError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long another node may take to tell its durable ends. What is not told is committed later.
const PATIENCE: Duration = Duration::from_millis(500);

/// How long a request waits until the nodes have compared their clocks.
const COMPARED: Duration = Duration::from_secs(5);

impl Inner {
    /// The wall clock that the nodes agree on, as soon as it is known. Leases and tokens go by it, since another
    /// node than the one that grants them may judge them.
    pub(super) async fn agreed_ms(&self) -> u64 {
        loop {
            if let Some(now_ms) = (self.agreed_ms)() {
                return now_ms;
            }
            self.env.clock.sleep(Duration::from_millis(10)).await;
        }
    }

    /// The same for a request, which does not wait for ever.
    pub(super) async fn now_ms(&self) -> Result<u64, Refused> {
        let known = self.env.timeout(COMPARED, self.agreed_ms()).await;
        known.ok_or_else(|| Refused::Unavailable("the nodes have not compared their clocks yet".to_owned()))
    }

    pub(super) async fn fresh(&self) -> Result<(), Refused> {
        let fresh = self.log.barrier().await;
        fresh.map_err(|error| Refused::Unavailable(format!("the cluster has no quorum: {error}")))
    }

    pub(super) async fn find(&self, root: &str, name: &str) -> Result<Arc<Subscription>, Refused> {
        self.fresh().await?;
        let found = self.log.view().subscription_by_name(root, name).cloned();
        Ok(found.ok_or(NotSubscribed::Missing)?)
    }

    /// What the cluster answers, and whether that changed something.
    pub(super) async fn propose(&self, command: Subscribe) -> Result<(Subscribed, bool), Refused> {
        let outcome = self.log.propose(Command::Subscribe(command)).await.map_err(|error| match error {
            ProposeError::TooLarge { .. } => {
                NotSubscribed::TooLarge("the request is too large".into()).into()
            }
            error => Refused::Unavailable(format!("the cluster gave no answer: {error}")),
        })?;
        let applied = matches!(outcome, Outcome::Applied(_));
        match outcome {
            Outcome::Applied(Answer::Subscribed(answer)) | Outcome::Redundant(Answer::Subscribed(answer)) => {
                if let (Subscribed::Woken { .. }, true) = (&answer, applied) {
                    count(&self.counters.wakes);
                }
                Ok((answer, applied))
            }
            Outcome::Rejected(Rejection::Subscription(why)) => {
                if let NotSubscribed::Fenced { .. } = why {
                    count(&self.counters.fenced);
                }
                Err(why.into())
            }
            other => Err(Refused::Unavailable(format!("not now: {other:?}"))),
        }
    }

    /// What owners know of the ends of followed streams before the metadata does.
    pub(super) async fn tails(&self, interest: &Interest) -> Tails {
        self.ends(interest).await.0
    }

    /// The same, and whether these are all. What is missing is committed some day, by the owner that knows it or by
    /// its recovery.
    pub(super) async fn ends(&self, interest: &Interest) -> (Tails, bool) {
        let own = self.streams.load_full().map(|streams| ends(&streams, interest));
        let view = self.log.view();
        let others = view.sessions().map(|live| live.session).filter(|it| it.node != self.node);
        let others = others.filter(|session| view.open_count(*session) > 0).map(|session| session.node);
        let others: Vec<NodeId> = others.collect();
        let asked = others.into_iter().map(|node| self.ask(node, interest));
        let mut told: Vec<Option<Tails>> = join_all(asked).await;
        told.push(own);
        together(told)
    }

    fn ask<'a>(&'a self, node: NodeId, interest: &'a Interest) -> BoxFuture<'a, Option<Tails>> {
        Box::pin(async move {
            let told = peer::uncommitted_tails(&*self.peers, node, interest);
            self.env.timeout(PATIENCE, told).await?.ok()
        })
    }

    /// The key that signs. The first one is made when it is needed, and so is one in the place of a key that
    /// this node cannot open.
    pub(super) async fn key(&self) -> Result<Arc<Key>, Refused> {
        loop {
            let (key, known) = self.keys.current(&self.log.view());
            if let Some(key) = key {
                return Ok(key);
            }
            let key = self.keys.make(&self.env, self.now_ms().await?);
            self.propose(Subscribe::AddKey { key, known }).await?;
        }
    }
}

/// What the owners have told, and whether that is all: each has answered, and nothing was cut.
fn together(told: Vec<Option<Tails>>) -> (Tails, bool) {
    let answered = told.iter().all(Option::is_some);
    let tails: Tails = told.into_iter().flatten().flatten().take(MAX_TAILS).collect();
    let complete = answered && tails.len() < MAX_TAILS;
    (tails, complete)
}

/// A few ends past what is acknowledged, `acks` included, to issue the next wake with: every node gets them in its log.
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
    tails.iter().filter(unread).take(TOLD).copied().collect()
}

/// Whether an owner of followed streams has ended and nobody knows yet how much they have: its log is still to be
/// replayed.
pub(super) fn awaits_recovery(view: &View, interest: &Interest) -> bool {
    let mut open = view.unrecovered().flat_map(|ended| view.open_in(ended.session));
    open.any(|id| view.stream(id).is_some_and(|stream| interest.follows(&stream.name)))
}

/// Reads acknowledgements: paths that are followed, offsets that were given out and are not past the end. Streams
/// that are gone since the wake are left out, so that a worker may delete what it is done with.
pub(super) fn positions(
    view: &View,
    interest: &Interest,
    wake: &Wake,
    acks: &[(String, String)],
    tails: &Tails,
) -> Result<BTreeMap<StreamId, Position>, Refused> {
    let tails: BTreeMap<StreamId, Position> = tails.iter().copied().collect();
    let mut positions = BTreeMap::new();
    for (path, text) in acks {
        let name = format!("{}{path}", interest.root);
        let wrong = |why: &dyn std::fmt::Display| Refused::Offset(format!("the offset for `{path}`: {why}"));
        let offset::Offset::Token(token) = offset::parse(text).map_err(|why| wrong(&why))? else {
            return Err(wrong(&"name the one that was read up to"));
        };
        let there = view.stream_by_name(&name).filter(|stream| !stream.deleted);
        let is_gone = wake.has_outlived(interest, &name, there.map(|stream| &**stream));
        let stream = match there.filter(|_| interest.follows(&name)) {
            Some(stream) => stream,
            None if is_gone => continue,
            None => return Err(Refused::Offset(format!("`{path}` is not followed"))),
        };
        let position = match token.position(&offset::Family::of(view, stream)) {
            Ok(position) => position,
            Err(_) if is_gone => continue,
            Err(why) => return Err(wrong(&why)),
        };
        if position > tails.get(&stream.id).map_or(stream.end, |tail| stream.end.max(*tail)) {
            return Err(wrong(&"it is past the end of the stream"));
        }
        let furthest = positions.entry(stream.id).or_insert(position);
        *furthest = position.max(*furthest);
    }
    Ok(positions)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use headwater_metadata::testing::*;

    /// A subscription to `/jobs/*` and `/linked`, with a wake.
    pub fn woken(cluster: &mut Cluster, cause: StreamId) -> SubscriptionId {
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
            Outcome::Applied(Answer::Subscribed(answer)) => answer,
            other => panic!("{other:?}"),
        };
        let Subscribed::Subscription(id) = subscribe(Subscribe::Create(new)) else { panic!() };
        let tails = vec![(cause, Position(5))];
        subscribe(Subscribe::Wake { subscription: id, wake: 1, tails, now_ms: 1 });
        id
    }

    pub const ME: Session = Session { node: NodeId(1), epoch: Epoch(10) };

    fn token(stream: StreamId, at: u64) -> String {
        offset::encode(&stream.into(), Position(at))
    }

    #[test]
    fn what_is_gone_since_the_wake_spoils_no_acknowledgement() {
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
            assert!(matches!(read(std::slice::from_ref(&bad)), Err(Refused::Offset(_))), "{bad:?}");
        }
    }

    #[test]
    fn ends_are_all_known_when_every_owner_has_answered_and_none_was_cut() {
        let told = |count: usize| Some(vec![(StreamId(1), Position(5)); count]);
        assert_eq!(together(vec![told(1), told(2)]), (told(3).unwrap(), true));
        assert_eq!(together(vec![told(1), None]), (told(1).unwrap(), false));
        for cut in [vec![told(MAX_TAILS), told(0)], vec![told(MAX_TAILS - 1), told(2)]] {
            assert_eq!(together(cut), (told(MAX_TAILS).unwrap(), false));
        }
    }

    #[test]
    fn a_wake_is_issued_with_a_few_ends_that_are_not_acknowledged() {
        let mut cluster = three();
        let streams: Vec<_> =
            (0..TOLD + 9).map(|number| cluster.open_stream(ME, &format!("/jobs/{number}"))).collect();
        let id = woken(&mut cluster, streams[0]);
        let view = cluster.state.view();
        let told = |at: u64| move |stream: &StreamId| (*stream, Position(at));
        // Nothing has come to the first ones since, and something to the next one.
        let tails: Tails = streams[..2].iter().map(told(5)).chain(streams[2..].iter().map(told(6))).collect();
        let acks: BTreeMap<_, _> = streams[..3].iter().map(told(5)).collect();
        let unread = unread(&view, view.subscription(id).unwrap(), &acks, &tails);
        assert_eq!(unread, tails[2..2 + TOLD]);
    }

    #[test]
    fn ends_are_not_known_while_the_log_of_an_owner_is_to_be_replayed() {
        let mut cluster = three();
        let interest = |pattern: &str| Interest {
            root: "/".into(),
            pattern: Some(pattern.into()),
            ..Interest::default()
        };
        let mine = cluster.open_stream(ME, "/jobs/1");
        assert!(!awaits_recovery(&cluster.state.view(), &interest("**")), "its owner can be asked");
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
