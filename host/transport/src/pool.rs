//! Peer connection pool: one persistent HTTP/2 connection per address and lane. Forwarded requests have
//! their own lanes, so that nothing a client does affects Raft.

use crate::auth::Auth;
use crate::counters::Counters;
use crate::error::PeerError;
use crate::message::{
    Body, CONNECTION_WINDOW, FORWARD_PREFIX, MAX_FRAME_BYTES, MAX_HEADER_BYTES, MAX_MESSAGE_BYTES, NonEmpty,
    REJECTED_HEADER, RPC_METHOD, STREAM_WINDOW, full,
};
use crate::severable::Severable;
use bytes::Bytes;
use headwater_node_env::{Env, count};
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{broadcast, watch};

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Small requests that must be quick.
    Control,
    /// Snapshots and node RPCs.
    Bulk,
    /// Forwarded reads. Clients that stop reading can use up the connection's flow control window.
    Reads,
    /// Other forwarded requests.
    Forwarded,
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_TIMED_OUT: &str = "connection timed out";
/// Ping interval and timeout, so that forwarded requests do not hang on a dead peer.
const KEEP_ALIVE: Duration = Duration::from_secs(4);
/// A connection is discarded if a request fails after this long without any response.
const STALE_AFTER: Duration = Duration::from_millis(1_500);

/// A connection is replaced before it runs out of its 2^30 stream ids. Requests in flight finish on it.
const MAX_REQUESTS: u32 = 1 << 29;

/// What a request's body may queue. hyper's default is 1 MiB, which each forwarded upload would fill.
const MAX_SEND_BUFFER: usize = 128 << 10;

/// Unread reports of closed connections beyond this are dropped.
const MAX_CLOSURES: usize = 64;

/// Connections to other members.
pub(crate) struct Pool {
    env: Env,
    auth: Arc<Auth>,
    counters: Arc<Counters>,
    slots: Mutex<BTreeMap<(String, Lane), Arc<Slot>>>,
    pub closures: broadcast::Sender<String>,
}

#[derive(Default)]
struct Slot {
    /// The connection, and how many requests it has carried.
    open: tokio::sync::Mutex<Option<(SendRequest<NonEmpty>, u32)>>,
    responded: Mutex<Duration>,
    severed: watch::Sender<bool>,
}

/// Checks the connection when a request ends without a response, including by cancellation. Raft drops a vote
/// request on timeout, and the next one would otherwise reuse the dead connection.
struct RequestGuard<'a> {
    pool: &'a Pool,
    slot: &'a Slot,
    responded: bool,
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        if !self.responded {
            self.pool.discard_if_stale(self.slot);
        }
    }
}

/// Why a request got no response.
enum Failure {
    NotSent(String),
    Broken(String),
}

impl Pool {
    pub(crate) fn new(env: Env, auth: Arc<Auth>, counters: Arc<Counters>) -> Pool {
        Pool { env, auth, counters, slots: Mutex::default(), closures: broadcast::Sender::new(MAX_CLOSURES) }
    }

    /// Posts a message and buffers the response.
    pub(crate) async fn call(
        &self,
        address: &str,
        member: Option<u64>,
        lane: Lane,
        path: &str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> Result<(StatusCode, Bytes), PeerError> {
        let slot = self.slot(address, lane);
        let mut guard = RequestGuard { pool: self, slot: &slot, responded: false };

        let whole = async {
            let mut request = Request::new(full(message));
            *request.method_mut() = Method::POST;
            *request.uri_mut() = uri(address, path).map_err(Failure::NotSent)?;
            self.auth.sign(request.headers_mut(), member);
            let response = self.send_on(&slot, address, request).await?;
            let status = response.status();
            let body = Limited::new(response.into_body(), MAX_MESSAGE_BYTES).collect().await;
            let body = body.map_err(|e| Failure::Broken(e.to_string()))?.to_bytes();
            Ok::<_, Failure>((status, body))
        };
        let outcome = match self.env.timeout(timeout, whole).await {
            Some(outcome) => outcome,
            None => Err(Failure::Broken(format!("timed out after {timeout:?}"))),
        };

        let peer = address.to_owned();
        let failure = match outcome {
            Ok(response) => {
                guard.responded = true;
                return Ok(response);
            }
            Err(failure) => failure,
        };

        count(&self.counters.failures);
        Err(match failure {
            Failure::NotSent(why) => PeerError::NotSent { peer, why },
            Failure::Broken(why) => PeerError::Broken { peer, why },
        })
    }

    /// Sends a node RPC or a forwarded request, streaming both bodies.
    pub(crate) async fn send(
        &self,
        address: String,
        member: Option<u64>,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, PeerError> {
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let not_sent = |why| PeerError::NotSent { peer: address.clone(), why };
        *request.uri_mut() = uri(&address, &format!("{FORWARD_PREFIX}{path}")).map_err(not_sent)?;
        *request.version_mut() = http::Version::HTTP_2;
        self.auth.sign(request.headers_mut(), member);

        let lane = match request.method().as_str() {
            RPC_METHOD => Lane::Bulk,
            "GET" | "HEADWATER-FOLLOW" => Lane::Reads,
            _ => Lane::Forwarded,
        };
        let slot = self.slot(&address, lane);

        match self.send_on(&slot, &address, request).await {
            Ok(response) if response.headers().contains_key(REJECTED_HEADER) => {
                Err(PeerError::Refused { peer: address, why: response.status().to_string() })
            }
            Ok(response) => Ok(response),
            Err(failure) => {
                count(&self.counters.failures);
                self.discard_if_stale(&slot);
                Err(match failure {
                    Failure::NotSent(why) => PeerError::NotSent { peer: address, why },
                    Failure::Broken(why) => PeerError::Broken { peer: address, why },
                })
            }
        }
    }

    fn slot(&self, address: &str, lane: Lane) -> Arc<Slot> {
        self.slots.lock().entry((address.to_owned(), lane)).or_default().clone()
    }

    async fn send_on(
        &self,
        slot: &Slot,
        address: &str,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, Failure> {
        // The timeout also covers waiting for another caller's connection attempt.
        let connection = self.env.timeout(CONNECT_TIMEOUT, self.connection(slot, address)).await;
        let connection = connection.unwrap_or_else(|| Err(CONNECT_TIMED_OUT.to_owned()));
        let mut connection = connection.map_err(Failure::NotSent)?;
        connection.ready().await.map_err(|e| Failure::NotSent(e.to_string()))?;
        match connection.try_send_request(request.map(NonEmpty)).await {
            // A new connection resolves the name again.
            Ok(response) if is_from_another_node(&response) => {
                self.discard_if_stale(slot);
                Ok(response)
            }
            Ok(response) => {
                *slot.responded.lock() = self.env.clock.monotonic();
                Ok(response)
            }
            Err(mut error) => match error.take_message() {
                Some(_) => Err(Failure::NotSent(error.error().to_string())),
                None => Err(Failure::Broken(error.error().to_string())),
            },
        }
    }

    async fn connection(&self, slot: &Slot, address: &str) -> Result<SendRequest<NonEmpty>, String> {
        let mut open = slot.open.lock().await;
        if let Some((connection, requests)) = &mut *open
            && !connection.is_closed()
            && *requests < MAX_REQUESTS
        {
            *requests += 1;
            return Ok(connection.clone());
        }

        count(&self.counters.connects);
        let dial = async {
            let stream = self.env.net.connect(address).await.map_err(|e| e.to_string())?;
            http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
                .max_frame_size(MAX_FRAME_BYTES)
                .max_header_list_size(MAX_HEADER_BYTES)
                .max_send_buf_size(MAX_SEND_BUFFER)
                // Each late frame of a cancelled response counts as an error, for the life of the connection.
                .max_local_error_reset_streams(None)
                .keep_alive_interval(KEEP_ALIVE)
                .keep_alive_timeout(KEEP_ALIVE)
                .handshake(TokioIo::new(Severable::new(stream, slot.severed.subscribe())))
                .await
                .map_err(|e| e.to_string())
        };

        let mut severed = slot.severed.subscribe();
        let (sender, connection) = tokio::select! {
            biased;
            _ = severed.wait_for(|severed| *severed) => return Err(CONNECT_TIMED_OUT.to_owned()),
            dialled = dial => dialled?,
        };

        let closures = self.closures.clone();
        let address = address.to_owned();
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "peer connection ended");
            }
            // There may be no subscriber.
            let _ = closures.send(address);
        });

        *slot.responded.lock() = self.env.clock.monotonic();
        *open = Some((sender.clone(), 1));
        Ok(sender)
    }

    /// Drops a stale connection after a failure. It could otherwise hang for minutes after a partition.
    fn discard_if_stale(&self, slot: &Slot) {
        let silent = self.env.clock.monotonic().saturating_sub(*slot.responded.lock());
        if silent >= STALE_AFTER
            && let Ok(mut open) = slot.open.try_lock()
        {
            *open = None;
        }
    }

    pub(crate) fn sever(&self, address: &str) {
        for lane in [Lane::Bulk, Lane::Reads, Lane::Forwarded] {
            if let Some(slot) = self.slots.lock().remove(&(address.to_owned(), lane)) {
                slot.severed.send_replace(true);
            }
        }
    }

    /// Drops every connection.
    pub(crate) fn close(&self) {
        self.slots.lock().clear();
    }
}

/// Whether another member, or a node of another cluster, has the address that the connection leads to.
fn is_from_another_node(response: &Response<Incoming>) -> bool {
    matches!(response.status(), StatusCode::MISDIRECTED_REQUEST | StatusCode::FORBIDDEN)
        && response.headers().contains_key(REJECTED_HEADER)
}

fn uri(address: &str, path: &str) -> Result<Uri, String> {
    let built = Uri::builder().scheme("http").authority(address).path_and_query(path).build();
    built.map_err(|e| format!("invalid peer address: {e}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{ClusterId, Identity, Settings};
    use headwater_node_env::sim::World;
    use headwater_node_metadata::version::LATEST;

    /// Raft cancels a vote request just before the request's own timeout.
    /// Cases: RFT-06.
    #[tokio::test(start_paused = true)]
    async fn cancelled_requests_replace_a_dead_connection() {
        let world = World::new(7);
        let env = world.env("n1");
        let peer = world.env("n2");
        let counters = Arc::<Counters>::default();
        let identity = Identity { cluster: ClusterId(1), member: 1, process: 1, max_version: LATEST };
        let pool =
            Pool::new(env.clone(), Arc::new(Auth::new(identity, &Settings::default())), counters.clone());
        let listener = peer.net.bind("127.0.0.1:7000".parse().expect("an address")).await.expect("listens");
        tokio::spawn(async move {
            let mut silent = Vec::new();
            while let Ok(connection) = listener.accept().await {
                silent.push(connection);
            }
        });
        // The connection is stale after the third request.
        for connects in [1, 1, 1, 2] {
            let vote = pool.call("n2:7000", None, Lane::Control, "/raft/vote", Vec::new(), STALE_AFTER);
            assert!(env.timeout(STALE_AFTER / 3, vote).await.is_none(), "no peer responded");
            assert_eq!(counters.snapshot().connects, connects);
        }
    }
}
