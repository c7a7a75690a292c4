//! Queues appends for their owner, and hands each response to the request that waits for it.
//!
//! A channel sends an append once. If its channel fails, the error says whether the append had left the queue.

use super::frame::{self, Frame, Frames};
use super::{MAX_IN_FLIGHT, MAX_QUEUED, METHOD, take_batch};
use crate::body::BoxError;
use bytes::Bytes;
use headwater_node_env::Env;
use headwater_node_metadata::{NodeId, Session};
use headwater_node_peer::{ForwardBody, Peers};
use headwater_node_transport::PeerError;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// How long a channel takes appends. This closes unused ones, and a new one looks up the owner's address again.
const LIFETIME: Duration = Duration::from_secs(10);

type Outcome = Result<Frame, PeerError>;

/// The channels of a node, by the session of the owner.
pub(crate) struct Channels {
    env: Env,
    peers: Arc<dyn Peers>,
    open: Arc<Mutex<BTreeMap<Session, Arc<Channel>>>>,
}

impl Channels {
    pub(crate) fn new(env: Env, peers: Arc<dyn Peers>) -> Channels {
        Channels { env, peers, open: Arc::default() }
    }

    /// Queues an append. Returns `None` if the channel has no room, so that the caller sends it separately
    /// instead of waiting for other streams.
    pub(crate) fn send<'a>(
        &self,
        owner: Session,
        target: &str,
        headers: impl IntoIterator<Item = (&'a HeaderName, &'a HeaderValue)>,
        body: &[u8],
    ) -> Option<Pending> {
        let channel = self.open.lock().entry(owner).or_insert_with(|| self.start(owner)).clone();
        let mut queue = channel.queue.lock();
        if queue.is_closed || queue.waiting.len() >= MAX_IN_FLIGHT || queue.unsent.len() >= MAX_QUEUED {
            return None;
        }
        let id = queue.next_id;
        let is_first = queue.unsent.is_empty();
        let (reply, outcome) = oneshot::channel();
        queue.next_id += 1;
        queue.waiting.insert(id, reply);
        frame::put(&mut queue.unsent, id, target, headers, body);
        // Under the lock, so that the notification cannot outlast the batch.
        if is_first {
            channel.changed.notify_one();
        }
        Some(Pending { node: owner.node, outcome })
    }

    fn start(&self, owner: Session) -> Arc<Channel> {
        let channel = Arc::new(Channel { node: owner.node, queue: Mutex::default(), changed: Notify::new() });
        let env = self.env.clone();
        let peers = self.peers.clone();
        let open = self.open.clone();
        let started = channel.clone();
        tokio::spawn(async move {
            let mut exchange = pin!(channel.clone().exchange(peers));
            let early = env.timeout(LIFETIME, exchange.as_mut()).await;
            open.lock().remove(&owner);
            channel.queue.lock().is_closed = true;
            channel.changed.notify_one();
            let cause = match early {
                Some(cause) => cause,
                None => exchange.await,
            };
            channel.fail(&cause);
        });
        started
    }
}

/// An append that was queued. Dropping it does not withdraw the append.
pub(crate) struct Pending {
    node: NodeId,
    outcome: oneshot::Receiver<Outcome>,
}

impl Pending {
    /// Waits for the owner's response.
    pub(crate) async fn response(self) -> Result<Response<Bytes>, PeerError> {
        let frame = self.outcome.await.map_err(|_| broken(self.node, "this node is stopping"))??;
        frame.response().map_err(|error| broken(self.node, error))
    }
}

struct Channel {
    node: NodeId,
    queue: Mutex<Queue>,
    /// The queue is no longer empty, or was closed.
    changed: Notify,
}

#[derive(Default)]
struct Queue {
    unsent: Vec<u8>,
    /// The id of the first frame in `unsent`.
    first_unsent: u64,
    next_id: u64,
    waiting: BTreeMap<u64, oneshot::Sender<Outcome>>,
    is_closed: bool,
}

impl Channel {
    /// Sends the request and delivers responses. Returns why no more will come.
    async fn exchange(self: Arc<Self>, peers: Arc<dyn Peers>) -> PeerError {
        let batches = futures_util::stream::unfold(self.clone(), |channel| async move {
            let batch = channel.next_batch().await?;
            Some((Ok(http_body::Frame::data(batch)), channel))
        });
        let body: ForwardBody = StreamBody::new(batches).boxed_unsync();
        let request = Request::builder().method(METHOD).body(body).expect("the method is a token");
        let response = peers.forward(self.node, request).await;
        // It would keep a stopped node's data directory open.
        drop(peers);
        match response {
            Ok(response) if response.status() == StatusCode::OK => {
                let error = self.deliver(response.into_body()).await.err();
                broken(self.node, error.unwrap_or_else(|| "the response ended early".into()))
            }
            Ok(response) => PeerError::Refused { peer: name(self.node), why: response.status().to_string() },
            Err(error) => error,
        }
    }

    /// Takes everything that is queued. Returns `None` once the channel is closed and empty.
    async fn next_batch(&self) -> Option<Bytes> {
        if !self.queue.lock().is_closed {
            self.changed.notified().await;
        }
        // The scheduler runs a woken task next. Requests that are ready to run should join this batch first.
        tokio::task::yield_now().await;
        let mut queue = self.queue.lock();
        queue.first_unsent = queue.next_id;
        (!queue.unsent.is_empty()).then(|| take_batch(&mut queue.unsent))
    }

    async fn deliver(&self, mut body: ForwardBody) -> Result<(), BoxError> {
        let mut frames = Frames::default();
        while let Some(chunk) = body.frame().await {
            frames.push(chunk?.into_data().unwrap_or_default());
            while let Some(frame) = frames.pop()? {
                let reply = self.queue.lock().waiting.remove(&frame.id);
                // The client may have disconnected.
                let _ = reply.ok_or(frame::Malformed)?.send(Ok(frame));
            }
        }
        Ok(())
    }

    /// Fails the appends that have no response, and discards those that were not sent.
    fn fail(&self, cause: &PeerError) {
        let closed = Queue { is_closed: true, ..Queue::default() };
        let queue = std::mem::replace(&mut *self.queue.lock(), closed);
        for (id, reply) in queue.waiting {
            let error = match cause {
                PeerError::Broken { peer, why } if id < queue.first_unsent => {
                    PeerError::Broken { peer: peer.clone(), why: why.clone() }
                }
                PeerError::Broken { peer, why } | PeerError::NotSent { peer, why } => {
                    PeerError::NotSent { peer: peer.clone(), why: why.clone() }
                }
                PeerError::Refused { peer, why } => {
                    PeerError::Refused { peer: peer.clone(), why: why.clone() }
                }
                PeerError::UnknownNode(node) => PeerError::UnknownNode(*node),
            };
            let _ = reply.send(Err(error));
        }
    }
}

fn name(node: NodeId) -> String {
    format!("node {node}")
}

fn broken(node: NodeId, why: impl ToString) -> PeerError {
    PeerError::Broken { peer: name(node), why: why.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::BoxFuture;
    use headwater_node_env::sim::World;
    use headwater_node_metadata::Epoch;
    use headwater_node_transport::full;
    use tokio::sync::mpsc;

    const OWNER: Session = Session { node: NodeId(2), epoch: Epoch(1) };

    /// The body of a channel's request, and the way to respond to it.
    type Opened = (ForwardBody, oneshot::Sender<Response<ForwardBody>>);

    struct ScriptedPeer(mpsc::Sender<Opened>);

    impl Peers for ScriptedPeer {
        fn forward(
            &self,
            node: NodeId,
            request: Request<ForwardBody>,
        ) -> BoxFuture<'_, Result<Response<ForwardBody>, PeerError>> {
            let (reply, response) = oneshot::channel();
            self.0.try_send((request.into_body(), reply)).unwrap();
            Box::pin(async move { response.await.map_err(|_| broken(node, "reset")) })
        }

        fn tell_seen(&self, _: NodeId, _: u64) -> BoxFuture<'_, bool> {
            Box::pin(async { true })
        }
    }

    fn channels() -> (Channels, mpsc::Receiver<Opened>) {
        let (peer, opened) = mpsc::channel(8);
        (Channels::new(World::new(1).env("n1"), Arc::new(ScriptedPeer(peer))), opened)
    }

    fn send(channels: &Channels, body: &[u8]) -> Option<Pending> {
        channels.send(OWNER, "/a", [], body)
    }

    /// The ids in the next batch.
    async fn batch(body: &mut ForwardBody) -> Vec<u64> {
        let mut frames = Frames::default();
        frames.push(body.frame().await.unwrap().unwrap().into_data().unwrap());
        std::iter::from_fn(|| Some(frames.pop().unwrap()?.id)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_appends_travel_together_and_each_gets_its_own_response() {
        let (channels, mut opened) = channels();
        let pending = [(); 3].map(|()| send(&channels, b"x").unwrap());
        let (mut body, reply) = opened.recv().await.unwrap();
        assert_eq!(batch(&mut body).await, [0, 1, 2]);
        let mut responses = Vec::new();
        for (id, status) in [(2, "202"), (0, "200"), (1, "201")] {
            frame::put(&mut responses, id, status, [], b"");
        }
        reply.send(Response::new(full(responses))).unwrap();
        for (pending, status) in pending.into_iter().zip(200..) {
            assert_eq!(pending.response().await.unwrap().status().as_u16(), status);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_appends_that_left_the_queue_have_an_unknown_outcome() {
        let (channels, mut opened) = channels();
        let sent = send(&channels, b"x").unwrap();
        let (mut body, reply) = opened.recv().await.unwrap();
        assert_eq!(batch(&mut body).await, [0]);
        let queued = send(&channels, b"y").unwrap();
        drop(reply);
        assert!(matches!(sent.response().await, Err(PeerError::Broken { .. })));
        assert!(matches!(queued.response().await, Err(PeerError::NotSent { .. })));
        assert!(body.frame().await.is_none(), "an append was sent after it had failed");
        assert!(opened.try_recv().is_err(), "an append was sent again");
    }

    #[tokio::test(start_paused = true)]
    async fn appends_to_a_starting_node_can_be_retried() {
        let (channels, mut opened) = channels();
        let pending = send(&channels, b"x").unwrap();
        let (mut body, reply) = opened.recv().await.unwrap();
        batch(&mut body).await;
        let starting = Response::builder().status(503).body(headwater_node_transport::full(Bytes::new()));
        reply.send(starting.unwrap()).unwrap();
        assert!(matches!(pending.response().await, Err(PeerError::Refused { .. })));
    }

    #[tokio::test(start_paused = true)]
    async fn the_queue_is_bounded_by_count_and_by_size() {
        for (size, accepted) in [(1, MAX_IN_FLIGHT), (16 << 10, MAX_QUEUED / (16 << 10))] {
            let (channels, _opened) = channels();
            let body = vec![0; size];
            assert_eq!(std::iter::from_fn(|| send(&channels, &body)).count(), accepted);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_channel_is_replaced_and_still_delivers_its_responses() {
        let (channels, mut opened) = channels();
        let pending = send(&channels, b"x").unwrap();
        let (mut body, reply) = opened.recv().await.unwrap();
        batch(&mut body).await;
        assert!(body.frame().await.is_none());
        send(&channels, b"y").unwrap();
        assert_eq!(batch(&mut opened.recv().await.unwrap().0).await, [0]);
        let mut response = Vec::new();
        frame::put(&mut response, 0, "204", [], b"");
        reply.send(Response::new(full(response))).unwrap();
        assert_eq!(pending.response().await.unwrap().status(), 204);
    }
}
