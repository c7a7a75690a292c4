//! Connections between nodes: one listener, authenticated HTTP/2, and dispatch to three services.
//!
//! Raft, node RPCs and forwarding each [register](Transport::register) a handler and send through a
//! [`Transport`]. This crate does not interpret their bodies.
//!
//! - `settings`, `auth`, `format_version`: who a process is, and how it proves that
//! - `book`, `resolver`: the addresses of the members
//! - `pool`, `severable`: outgoing requests
//! - `server`, `executor`, `dispatch`: incoming requests
//! - `plaintext`: rejecting peers without TLS
//! - `message`, `error`, `counters`: what both directions share

#![warn(unreachable_pub)]

mod auth;
mod book;
mod counters;
mod dispatch;
mod error;
mod executor;
mod format_version;
mod message;
mod plaintext;
mod pool;
mod resolver;
mod server;
mod settings;
mod severable;

pub use auth::{SECRET_MISMATCH, Sender, equivalent_secret};
pub use book::{AddressBook, Peer};
pub use counters::CounterSnapshot;
pub use dispatch::Service;
pub use error::PeerError;
pub use executor::abort_handle;
pub use format_version::FormatVersion;
pub use message::{Body, BoxError, MAX_MESSAGE_BYTES, full, reject, rpc_method};
pub use plaintext::{HandshakeError, TLS_REQUIRED, reject_plaintext};
pub use pool::Lane;
pub use resolver::{Resolver, host_name};
pub use settings::{ClusterId, Identity, Settings};

use auth::Auth;
use bytes::Bytes;
use counters::Counters;
use dispatch::Handlers;
use headwater_node_env::{BoxFuture, Env, Listener};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use pool::Pool;
use server::Server;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{broadcast, watch};

/// A process's connections to and from other nodes. Cheap to clone.
#[derive(Clone)]
pub struct Transport {
    inner: Arc<Inner>,
}

struct Inner {
    identity: Identity,
    auth: Arc<Auth>,
    counters: Arc<Counters>,
    book: AddressBook,
    pool: Pool,
    server: Arc<Server>,
}

impl Transport {
    /// Creates a transport with an empty address book. It accepts nothing until [`Transport::serve`] runs.
    pub fn new(env: Env, identity: Identity, settings: Settings) -> Transport {
        let auth = Arc::new(Auth::new(identity, &settings));
        let counters = Arc::new(Counters::default());
        let book = AddressBook::new(counters.clone());
        let pool = Pool::new(env.clone(), auth.clone(), counters.clone());
        let server = Arc::new(Server {
            rejection_log: Default::default(),
            env,
            auth: auth.clone(),
            auth_timeout: settings.auth_timeout,
            handlers: Handlers::default(),
            counters: counters.clone(),
        });
        Transport { inner: Arc::new(Inner { identity, auth, counters, book, pool, server }) }
    }

    /// Sets or replaces the handler of a service. Requests in flight finish with the previous one. A service
    /// without a handler responds 503.
    pub fn register(
        &self,
        service: Service,
        handler: impl Fn(Sender, Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync + 'static,
    ) {
        self.inner.server.handlers.set(service, Box::new(handler));
    }

    /// Serves `listener` until `stop` is true, and then closes the connections that it accepted.
    pub fn serve(&self, listener: Box<dyn Listener>, stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        Box::pin(self.inner.server.clone().listen(listener, stop))
    }

    /// Posts a message to [`Service::Raft`] at `address`, and buffers the response whatever its status. If
    /// `member` is set, any other member at that address rejects the request.
    pub fn call<'a>(
        &'a self,
        address: &'a str,
        member: Option<u64>,
        lane: Lane,
        path: &'a str,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(StatusCode, Bytes), PeerError>> {
        Box::pin(self.inner.pool.call(address, member, lane, path, message, timeout))
    }

    /// Sends a request once and streams both bodies. It reaches [`Service::Rpc`] if its method is
    /// [`rpc_method`], and [`Service::Forward`] otherwise, with its path, query and headers unchanged. The caller
    /// sets the timeout.
    pub fn send(
        &self,
        to: Peer,
        request: Request<Body>,
    ) -> BoxFuture<'_, Result<Response<Incoming>, PeerError>> {
        Box::pin(self.inner.pool.send(to.address, Some(to.member), request))
    }

    /// Like [`Transport::send`], to whichever member of this cluster is at `address`.
    pub fn send_to_address(
        &self,
        address: &str,
        request: Request<Body>,
    ) -> BoxFuture<'_, Result<Response<Incoming>, PeerError>> {
        Box::pin(self.inner.pool.send(address.to_owned(), None, request))
    }

    /// Reports the address of each outgoing connection that ends.
    pub fn closures(&self) -> broadcast::Receiver<String> {
        self.inner.pool.closures.subscribe()
    }

    /// Fails the requests in flight to `address`, except those on [`Lane::Control`].
    pub fn sever(&self, address: &str) {
        self.inner.pool.sever(address);
    }

    /// Drops all outgoing connections.
    pub fn disconnect(&self) {
        self.inner.pool.close();
    }

    /// This process.
    pub fn identity(&self) -> Identity {
        self.inner.identity
    }

    /// The addresses of the members.
    pub fn book(&self) -> &AddressBook {
        &self.inner.book
    }

    /// The cluster version in which this process writes.
    pub fn format(&self) -> &FormatVersion {
        self.inner.auth.format()
    }

    /// The current counter values.
    pub fn counters(&self) -> CounterSnapshot {
        self.inner.counters.snapshot()
    }
}
