//! The HTTP client of one benchmark worker. It keeps one connection per node, sends one request at a time and
//! repeats it only with a renewed token.

use crate::remedy;
use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use headwater_client::internal::{
    Connector, FOLLOW_REDIRECTS, Proxies, Roots, Token, check_redirect, check_token_redirect, parse_url,
};
use headwater_node_env::Env;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use std::sync::Arc;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_REDIRECTS: usize = 5;
/// How much of an error response is quoted.
const MAX_ERROR_BYTES: usize = 300;
const MAX_RESULT_BYTES: usize = 1 << 20;
const NEEDS_FORWARDING: &str =
    "; to have nodes forward requests, pass --header 'Headwater-Follow-Redirects: 0'";
const NEEDS_TOKEN: &str = "; pass a token that may create, append, read and delete with --token-file FILE, and end --url with its prefix";

/// A response whose body has been read.
#[derive(Debug)]
pub(crate) struct Response {
    /// The status.
    pub status: StatusCode,
    /// The final URL, without its query.
    pub url: String,
    /// `Stream-Next-Offset`, empty when there is none.
    pub next: String,
    /// `Stream-Up-To-Date`.
    pub up_to_date: bool,
    /// Body length in bytes.
    pub length: usize,
    method: Method,
    /// The results of a batch, or the start of an error. Other bodies are discarded.
    pub body: Vec<u8>,
}

impl Response {
    /// Fails unless the status is one of `statuses`.
    pub(crate) fn expect(self, statuses: &[u16]) -> anyhow::Result<Response> {
        if statuses.contains(&self.status.as_u16()) {
            return Ok(self);
        }
        let Response { method, url, status, body, .. } = self;
        let separator = if body.is_empty() { "" } else { ": " };
        let remedy = if matches!(status.as_u16(), 401 | 403) { NEEDS_TOKEN } else { "" };
        bail!("{method} {url} returned {status}{separator}{}{remedy}", String::from_utf8_lossy(&body).trim())
    }
}

/// The connections of one worker.
pub(crate) struct Connection {
    /// Extra headers, and the only server that receives them: they may be credentials.
    pub headers: Option<Arc<(Uri, HeaderMap)>>,
    /// The `Authorization` value for every request. It limits which redirects are followed.
    pub token: Option<Arc<Token>>,
    pub roots: Roots,
    pub proxies: Proxies,
    env: Env,
    open: Vec<(Uri, SendRequest<Full<Bytes>>)>,
}

impl Connection {
    /// Creates a client that connects on first use.
    pub(crate) fn new(env: &Env) -> Connection {
        let env = env.clone();
        let roots = Roots::default();
        Connection { headers: None, token: None, roots, proxies: Proxies::default(), env, open: Vec::new() }
    }

    /// Connects to a server ahead of the first request.
    pub(crate) async fn connect(&mut self, uri: &Uri) -> anyhow::Result<()> {
        let env = self.env.clone();
        with_timeout(&env, self.sender(uri)).await.map(drop).with_context(|| format!("cannot reach {uri}"))
    }

    /// Sends a request and follows redirects.
    pub(crate) async fn call(&mut self, method: Method, url: &str, body: Bytes) -> anyhow::Result<Response> {
        let env = self.env.clone();
        let result = with_timeout(&env, self.follow(&method, url, body)).await;
        if result.is_err() {
            // The next request starts on a fresh connection.
            self.open.clear();
        }
        result.with_context(|| format!("{method} {url}"))
    }

    async fn follow(&mut self, method: &Method, url: &str, body: Bytes) -> anyhow::Result<Response> {
        let mut url = url.to_owned();
        let mut has_renewed = false;
        for _ in 0..=MAX_REDIRECTS {
            let sent = self.authorization();
            match self.send(method, &url, body.clone()).await? {
                Reply::Response(response) => {
                    let may_renew = response.status == StatusCode::UNAUTHORIZED && !has_renewed;
                    let Some(token) = self.token.clone().filter(|_| may_renew) else { return Ok(response) };
                    has_renewed = token.renew(&self.env, sent.as_ref()).await.unwrap_or(false);
                    if !has_renewed {
                        return Ok(response);
                    }
                }
                Reply::Redirect(next) => {
                    // Forwarding would change what is measured, so the user has to ask for it.
                    let reached = self.sender(&next.parse()?).await;
                    reached.map_err(|error| {
                        anyhow!("cannot follow the redirect to {next}: {error:#}{NEEDS_FORWARDING}")
                    })?;
                    url = next;
                }
            }
        }
        bail!("more than {MAX_REDIRECTS} redirects")
    }

    fn authorization(&self) -> Option<HeaderValue> {
        self.token.as_ref()?.current()
    }

    fn request(&self, method: &Method, uri: &Uri, body: Bytes) -> anyhow::Result<Request<Full<Bytes>>> {
        let mut request = Request::builder()
            .method(method)
            .uri(uri.path_and_query().context("URL has no path")?.clone())
            .header(header::HOST, uri.authority().context("URL has no host")?.as_str())
            .header(header::USER_AGENT, concat!("headwater/", env!("CARGO_PKG_VERSION")))
            .header(header::CONTENT_TYPE, "application/octet-stream");
        // hyper omits a length of zero, which some servers reject with 411.
        if method == Method::PUT {
            request = request.header(header::CONTENT_LENGTH, body.len());
        }
        if let Some(token) = self.authorization() {
            request = request.header(header::AUTHORIZATION, token).header(FOLLOW_REDIRECTS, 1);
        }
        let mut request = request.body(Full::new(body))?;
        if let Some((server, headers)) = self.headers.as_deref()
            && same_origin(server, uri)
        {
            request.headers_mut().extend(headers.clone());
        }
        Ok(request)
    }

    async fn send(&mut self, method: &Method, url: &str, body: Bytes) -> anyhow::Result<Reply> {
        let uri: Uri = url.parse()?;
        let mut request = self.request(method, &uri, body)?;
        if let Some(proxy) =
            self.proxies.select(&self.env, &uri).await.filter(|_| uri.scheme_str() == Some("http"))
        {
            *request.uri_mut() = uri.clone();
            request
                .headers_mut()
                .extend(proxy.basic_auth().map(|it| (header::PROXY_AUTHORIZATION, it.clone())));
        }

        let mut response = self.sender(&uri).await?.send_request(request).await?;
        let status = response.status();
        let kept_bytes = match *method {
            _ if !status.is_success() => MAX_ERROR_BYTES,
            Method::POST => MAX_RESULT_BYTES,
            _ => 0,
        };

        let mut length = 0;
        let mut body = Vec::<u8>::new();
        while let Some(frame) = response.body_mut().frame().await {
            let data = frame?.into_data().unwrap_or_default();
            length += data.len();
            body.extend_from_slice(&data[..data.len().min(kept_bytes - body.len())]);
        }

        let text = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        if matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
            let location = text("location").context("redirect has no Location header")?;
            let next = parse_url(url)?.join(location).context("invalid Location header")?;
            match self.authorization() {
                Some(_) => check_token_redirect(url, next.as_str(), response.headers())?,
                None => check_redirect(url, next.as_str())?,
            }
            return Ok(Reply::Redirect(next.into()));
        }

        Ok(Reply::Response(Response {
            status,
            url: url.split('?').next().unwrap_or(url).to_owned(),
            next: text("stream-next-offset").unwrap_or_default().to_owned(),
            up_to_date: text("stream-up-to-date") == Some("true"),
            length,
            method: method.clone(),
            body,
        }))
    }

    /// Returns a connection that is ready for a request, replacing one that the server has closed.
    async fn sender(&mut self, uri: &Uri) -> anyhow::Result<&mut SendRequest<Full<Bytes>>> {
        if let Some(index) = self.open.iter().position(|(server, _)| same_origin(server, uri)) {
            if self.open[index].1.ready().await.is_ok() {
                return Ok(&mut self.open[index].1);
            }
            self.open.swap_remove(index);
        }
        let connector =
            Connector::new(self.env.clone(), self.roots.clone()).with_proxies(self.proxies.clone());
        let socket = connector.connect(uri).await;
        let socket = socket.map_err(|error| remedy::connection(&error))?;
        let (mut sender, driver) = handshake(Box::new(socket)).await?;
        tokio::spawn(driver);
        sender.ready().await?;
        Ok(&mut self.open.push_mut((uri.clone(), sender)).1)
    }
}

/// Whether two URLs have the same scheme, host and port.
pub(crate) fn same_origin(a: &Uri, b: &Uri) -> bool {
    a.scheme() == b.scheme() && a.authority() == b.authority()
}

async fn with_timeout<T>(env: &Env, step: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    env.timeout(REQUEST_TIMEOUT, step)
        .await
        .with_context(|| format!("timed out after {REQUEST_TIMEOUT:?}"))?
}

enum Reply {
    Response(Response),
    Redirect(String),
}
