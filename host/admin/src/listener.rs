//! Accepts admin connections and passes their requests to the router.

use crate::events::{self, EventLog};
use crate::state::RouterState;
use crate::{AdminState, Problem, readiness, routes};
use axum::Router;
use headwater_node_admin_api::access::{CHALLENGE, PROOF, proof};
use headwater_node_auth::RefusalLog;
use headwater_node_env::{BoxFuture, Env, Listener};
use headwater_node_http::connection::{self, Executor, Handlers, Timeouts};
use headwater_node_http::{AdminService, Body, ClientAddress, PublicAdmin};
use http::{HeaderValue, Request, Version, header};
use http_body_util::BodyExt;
use hyper_util::server::conn::auto::Builder;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tower::ServiceExt;

/// Further connections wait in the accept queue.
const MAX_CONNECTIONS: usize = 512;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Settings of the admin listener.
pub struct Settings {
    /// If set, requests must present it as a bearer token.
    pub token: Option<String>,
    /// Whether the node has generated that token. Only such a token is proved, because a proof lets anyone test guesses.
    pub is_token_generated: bool,
    /// Also accepted, for GET requests and dry runs only.
    pub read_token: Option<String>,
    /// Whether the listener uses TLS, in which case it also offers HTTP/2.
    pub https: bool,
    /// Timeout for idle connections and for reading requests.
    pub client_timeout: Duration,
}

/// The admin API of one node. Cheap to clone.
#[derive(Clone)]
pub struct Admin {
    state: RouterState,
    service: Arc<AdminService>,
    http2: bool,
    generated_token: Option<Arc<str>>,
}

impl Settings {
    /// Creates the API. Everything except `/health` is unavailable until [`AdminState::attach_to`] is called.
    pub fn build(self, env: Env) -> Admin {
        let state = RouterState {
            events: EventLog::new(env.now_ms()).into(),
            env,
            token: self.token.map(Arc::from),
            read_token: self.read_token.map(Arc::from),
            refusals: Arc::new(RefusalLog::new("refused an admin request")),
            reader_turn: Arc::default(),
            last_record: Arc::default(),
            client_timeout: self.client_timeout,
            node: Arc::default(),
            vote_gate: Arc::default(),
        };
        let service = into_service(routes::table().into_router(&state));
        let generated_token = if self.is_token_generated { state.token.clone() } else { None };
        Admin { state, service, http2: self.https, generated_token }
    }
}

impl AdminState {
    /// Makes `admin` serve this node, and the client listener respond to probes as `admin` does.
    pub fn attach_to(self, admin: &Admin) {
        let state = Arc::new(self);
        state.frontend.set_probe_check(readiness::probe_check(&state, admin.state.vote_gate.clone()));
        admin.state.node.store(Some(state));
    }
}

impl Admin {
    /// A handle for the client listener, which works while [`Admin::serve`] runs. There is none without a token.
    pub fn public(&self) -> Option<PublicAdmin> {
        self.state.token.is_some().then(|| PublicAdmin::new(&self.service))
    }

    /// Accepts connections until the future is dropped.
    pub fn serve(self, listener: Box<dyn Listener>) -> BoxFuture<'static, ()> {
        Box::pin(self.run(listener))
    }

    async fn run(self, listener: Box<dyn Listener>) {
        tokio::select! {
            biased;
            () = self.accept(listener) => {}
            never = events::record(&self.state) => match never {},
        }
    }

    async fn accept(&self, listener: Box<dyn Listener>) {
        let env = &self.state.env;
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let timeouts = Timeouts::of(self.state.client_timeout);
        let builder = Builder::new(Executor::new(env, timeouts));
        let builder = Arc::new(if self.http2 { builder } else { builder.http1_only() });

        let service = self.proving_service(listener.local());

        // They end with the listener, because a process can outlive its node.
        let mut connections = tokio::task::JoinSet::new();
        while let Ok(permit) = permits.clone().acquire_owned().await {
            let (socket, client) = match listener.accept().await {
                Ok((socket, remote)) => (socket, ClientAddress(remote.ip().to_canonical())),
                Err(error) => {
                    tracing::warn!(%error, "failed to accept admin connection");
                    env.clock.sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };

            let env = env.clone();
            let service = service.clone();
            let builder = builder.clone();
            while connections.try_join_next().is_some() {}
            connections.spawn(async move {
                let requests = |request| service(with_client(with_host(request), client));
                let handlers = Handlers { requests, refusals: Problem::unreadable };
                // Never signalled: the admin API stays available while the node shuts down.
                let (_sender, shutdown) = watch::channel(false);
                connection::serve(socket, &builder, &env, timeouts, shutdown, permit, handlers).await;
            });
        }
    }

    /// Responds to challenges, so that a command sends the generated token to no other listener.
    fn proving_service(&self, address: SocketAddr) -> Arc<AdminService> {
        let service = self.service.clone();
        let Some(token) = self.generated_token.clone() else { return service };

        Arc::new(move |request| {
            let challenge = request.headers().get(CHALLENGE).and_then(|value| value.to_str().ok());
            let answer = challenge.and_then(|text| HeaderValue::try_from(proof(text, address, &token)).ok());
            let responding = service(request);
            Box::pin(async move {
                let mut response = responding.await;
                if let Some(answer) = answer {
                    response.headers_mut().insert(PROOF, answer);
                }
                response
            })
        })
    }
}

fn into_service(router: Router) -> Arc<AdminService> {
    Arc::new(move |request| {
        let responding = router.clone().oneshot(request);
        Box::pin(async move {
            let Ok(response) = responding.await;
            response.map(|body| Body::Stream(body.map_err(Into::into).boxed_unsync()))
        })
    })
}

/// HTTP/2 carries the host in the URI, but the check for DNS rebinding reads `Host`.
fn with_host<B>(mut request: Request<B>) -> Request<B> {
    let authority = request.uri().authority().filter(|_| request.version() == Version::HTTP_2);
    if let Some(host) = authority.and_then(|authority| HeaderValue::try_from(authority.as_str()).ok()) {
        request.headers_mut().insert(header::HOST, host);
    }
    request
}

fn with_client<B>(mut request: Request<B>, client: ClientAddress) -> Request<B> {
    request.extensions_mut().insert(client);
    request
}
