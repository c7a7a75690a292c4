//! The client and its settings.

use crate::address::{node_url, stream_path};
use crate::connector::Connector;
use crate::intermediary::Identities;
use crate::owners::Owners;
use crate::progress::MAX_UNSENT;
use crate::proxy::Proxies;
use crate::roots::Roots;
use crate::session::{RetryObserver, Session};
use crate::token::{Token, bearer};
use crate::transport::Transport;
use crate::{Batch, Error, ListOptions, Page, Result, Stream, UsagePage, list, usage};
use headwater_node_env::Env;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// A client for one cluster. Clones share their connections, token and known owners.
#[derive(Clone)]
pub struct Client {
    session: Arc<Session>,
}

/// The settings of a [`Client`].
#[must_use]
pub struct Builder {
    nodes: Vec<String>,
    roots: Result<Roots>,
    proxies: Proxies,
    first_token: Option<String>,
    token: Token,
    retry_timeout: Duration,
    reconnect_timeout: Duration,
    on_retry: Option<RetryObserver>,
    env: Option<Env>,
    request_id: Option<u64>,
}

impl Client {
    /// Creates a client with the default settings. It connects on first use.
    pub fn new(url: impl Into<String>) -> Result<Client> {
        Client::builder(url).build()
    }

    /// Starts with the URL of any node, or of a load balancer. The scheme defaults to `http`.
    pub fn builder(url: impl Into<String>) -> Builder {
        Builder {
            nodes: vec![url.into()],
            roots: Ok(Roots::default()),
            proxies: Proxies::default(),
            first_token: None,
            token: Token::default(),
            retry_timeout: Duration::from_secs(30),
            reconnect_timeout: Duration::from_secs(600),
            on_retry: None,
            env: None,
            request_id: None,
        }
    }

    /// A handle to a stream, which need not exist yet.
    ///
    /// The name is a URL path, so `%` starts an escape. A missing leading slash is added, and characters that a
    /// path cannot contain are escaped.
    pub fn stream(&self, name: &str) -> Stream {
        self.stream_at(stream_path(name))
    }

    /// A handle to the stream at a path that is sent byte for byte.
    #[doc(hidden)]
    pub fn stream_at(&self, path: String) -> Stream {
        Stream::new(self.session.clone(), path)
    }

    /// Starts an empty batch, which appends to many streams with one request.
    pub fn batch(&self) -> Batch {
        Batch::new(self.session.clone())
    }

    /// Lists up to 1,000 streams whose names start with `prefix`. Pass [`Page::next`] as `after` to continue.
    pub async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page> {
        let mut options = ListOptions::default();
        if let Some(name) = after {
            options = options.after(name);
        }
        self.list_with(prefix, options).await
    }

    /// Like [`Client::list`], with an order and a page size.
    pub async fn list_with(&self, prefix: &str, options: ListOptions) -> Result<Page> {
        list::page(&self.session, &stream_path(prefix), &options).await
    }

    /// The URL paths of the subscriptions that belong to `prefix`, which ends with a slash.
    #[doc(hidden)]
    pub async fn subscription_paths(&self, prefix: &str) -> Result<Vec<String>> {
        list::subscriptions(&self.session, &stream_path(prefix)).await
    }

    /// Returns the usage of `prefix` and of up to 1,000 segments below it. Pass [`UsagePage::next`] as `from` to
    /// continue.
    pub async fn usage(&self, prefix: &str, from: Option<&str>) -> Result<UsagePage> {
        usage::page(&self.session, &stream_path(prefix), from).await
    }

    /// Replaces the token, also for running tails and producers. Call it before a short-lived token expires,
    /// or use [`Builder::token_provider`].
    pub fn set_token(&self, token: &str) -> Result<()> {
        self.session.token.set(bearer(token)?);
        Ok(())
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl Builder {
    /// Adds another node of the cluster, to try when the others fail.
    pub fn node(mut self, url: impl Into<String>) -> Builder {
        self.nodes.push(url.into());
        self
    }

    /// Trusts only the certificates in this PEM text, instead of the system's CAs. Each is a CA's or a server's own.
    pub fn ca_pem(self, pem: impl AsRef<[u8]>) -> Builder {
        Builder { roots: Roots::from_pem(pem.as_ref()), ..self }
    }

    /// Sends a bearer token: a Headwater token or a JWT.
    ///
    /// The token follows a redirect to another origin only if a node issued it, and never from HTTPS or a
    /// loopback address to plain HTTP on the network. The node is then asked to forward the request instead.
    pub fn token(self, token: impl Into<String>) -> Builder {
        Builder { first_token: Some(token.into()), ..self }
    }

    /// Obtains tokens from a function: after a 401, and for the first request unless there is a
    /// [token](Builder::token) already. Calls do not overlap, and each has 30 s.
    ///
    /// The rejected request is repeated with the new token. If a token expires and the function fails or returns
    /// it again, the function is called every second until the [retry timeout](Builder::retry_timeout).
    pub fn token_provider<F, E>(self, provider: impl Fn() -> F + Send + Sync + 'static) -> Builder
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: fmt::Display,
    {
        let token = self.token.with_provider(move || {
            let text = provider();
            async move {
                let text = text.await.map_err(|error| Error::input(format!("{error:#}")))?;
                bearer(&text)
            }
        });
        Builder { token, ..self }
    }

    /// Uses a token and provider that are already set up.
    #[doc(hidden)]
    pub fn renewable_token(self, token: Token) -> Builder {
        Builder { token, ..self }
    }

    /// Uses the proxy in `HTTP_PROXY`, `HTTPS_PROXY` or `ALL_PROXY` if the first direct connection fails or takes
    /// more than 2 s. Loopback addresses and the hosts in `NO_PROXY` are always reached directly.
    pub fn proxy_from_env(self) -> Builder {
        self.proxies(Proxies::from_env())
    }

    pub(crate) fn proxies(self, proxies: Proxies) -> Builder {
        Builder { proxies, ..self }
    }

    /// How long to retry a request after its first failure. The default is 30 s.
    ///
    /// A request fails sooner if the cluster has no quorum, or if `Retry-After` exceeds the remaining time.
    ///
    /// Nodes that do not respond get this time from the request's start, but at least 15 s for each attempt. An
    /// append or a delete, which cannot be repeated, waits for at most 90 s. The time that an upload or a download
    /// spends making progress is not limited.
    pub fn retry_timeout(self, retry_timeout: Duration) -> Builder {
        Builder { retry_timeout, ..self }
    }

    /// How long tails and producers retry, even without a quorum. The default is 10 minutes.
    pub fn reconnect_timeout(self, reconnect_timeout: Duration) -> Builder {
        Builder { reconnect_timeout, ..self }
    }

    /// Reports each new reason for retrying a request, with the time that is left. The function must not block.
    ///
    /// It is also told once if a [`Batch`] is refused, unless the server only lacks the route.
    pub fn on_retry(self, observer: impl Fn(&Error, Duration) + Send + Sync + 'static) -> Builder {
        Builder { on_retry: Some(Box::new(observer)), ..self }
    }

    /// Replaces the clock, randomness and network.
    #[doc(hidden)]
    pub fn env(self, env: Env) -> Builder {
        Builder { env: Some(env), ..self }
    }

    /// Trusts CAs that are already parsed.
    #[doc(hidden)]
    pub fn roots(self, roots: Roots) -> Builder {
        Builder { roots: Ok(roots), ..self }
    }

    /// Gives all requests one ID, so that they can be traced through the nodes' logs together.
    #[doc(hidden)]
    pub fn request_id(self, id: u64) -> Builder {
        Builder { request_id: Some(id), ..self }
    }

    /// Validates the settings and creates the client. It connects on first use.
    pub fn build(self) -> Result<Client> {
        let mut env = self.env.unwrap_or_else(Env::real);
        env.net = env.net.with_max_unsent(MAX_UNSENT).unwrap_or(env.net);
        if let Some(token) = &self.first_token {
            self.token.set(bearer(token)?);
        }
        let session = Session {
            owners: Owners::new(self.nodes.iter().map(|url| node_url(url)).collect::<Result<_>>()?),
            transport: Transport::pooled(Connector::new(env.clone(), self.roots?).with_proxies(self.proxies)),
            identities: Identities::default(),
            token: self.token,
            retry_timeout: self.retry_timeout,
            reconnect_timeout: self.reconnect_timeout,
            on_retry: self.on_retry,
            has_reported_fallback: AtomicBool::new(false),
            batch_route: Mutex::default(),
            request_id: self.request_id,
            env,
        };
        Ok(Client { session: Arc::new(session) })
    }
}
