//! The HTTP client of one benchmark worker. It keeps one connection per node, sends one request at a time and
//! never retries.

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use headwater_env::Env;
use http::{Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_REDIRECTS: usize = 5;

/// A response whose body has been read and discarded.
#[derive(Debug)]
pub struct Response {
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
}

impl Response {
    /// Fails unless the status is one of `statuses`.
    pub fn expect(self, statuses: &[u16]) -> anyhow::Result<Response> {
        ensure!(statuses.contains(&self.status.as_u16()), "{} returned {}", self.url, self.status);
        Ok(self)
    }
}

/// The connections of one worker.
pub struct Connection {
    /// Sent as `X-Forwarded-For`.
    pub forwarded_for: Option<Ipv4Addr>,
    env: Env,
    open: BTreeMap<String, SendRequest<Full<Bytes>>>,
}

impl Connection {
    /// Creates a client that connects on first use.
    pub fn new(env: &Env) -> Connection {
        Connection { forwarded_for: None, env: env.clone(), open: BTreeMap::new() }
    }

    /// Sends a request and follows redirects.
    pub async fn call(&mut self, method: Method, url: &str, body: Bytes) -> anyhow::Result<Response> {
        let env = self.env.clone();
        let result = env.timeout(REQUEST_TIMEOUT, self.follow(method, url, body)).await;
        result.with_context(|| format!("{url}: timed out after {REQUEST_TIMEOUT:?}"))?
    }

    /// Sends a request and returns its status, without following redirects.
    pub async fn once(&mut self, method: Method, url: &str, body: Bytes) -> anyhow::Result<StatusCode> {
        let env = self.env.clone();
        let sent = env.timeout(REQUEST_TIMEOUT, self.send(method, url, body)).await;
        Ok(match sent.with_context(|| format!("{url}: timed out after {REQUEST_TIMEOUT:?}"))?? {
            Reply::Response(response) => response.status,
            Reply::Redirect(_) => StatusCode::TEMPORARY_REDIRECT,
        })
    }

    async fn follow(&mut self, method: Method, url: &str, body: Bytes) -> anyhow::Result<Response> {
        let mut url = url.to_owned();
        for _ in 0..=MAX_REDIRECTS {
            match self.send(method.clone(), &url, body.clone()).await {
                Ok(Reply::Response(response)) => return Ok(response),
                Ok(Reply::Redirect(next)) => url = next,
                Err(error) => {
                    // The next request starts on a fresh connection.
                    self.open.clear();
                    return Err(error);
                }
            }
        }
        bail!("{url}: more than {MAX_REDIRECTS} redirects")
    }

    async fn send(&mut self, method: Method, url: &str, body: Bytes) -> anyhow::Result<Reply> {
        let uri: Uri = url.parse()?;
        ensure!(uri.scheme_str() != Some("https"), "{url}: `headwater bench` does not support HTTPS");
        let authority = uri.authority().context("URL has no host")?.to_string();
        let path = uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, &authority)
            .header(header::CONTENT_TYPE, "application/octet-stream")
            .body(Full::new(body))?;
        if let Some(client) = self.forwarded_for {
            request.headers_mut().insert("x-forwarded-for", client.to_string().try_into()?);
        }
        let sender = self.sender(authority).await?;
        sender.ready().await?;
        let mut response = sender.send_request(request).await?;
        let mut length = 0;
        while let Some(frame) = response.body_mut().frame().await {
            length += frame?.data_ref().map_or(0, Bytes::len);
        }
        let text = |name: &str| response.headers().get(name).and_then(|v| v.to_str().ok()).unwrap_or("");
        if response.status() == StatusCode::TEMPORARY_REDIRECT {
            return Ok(Reply::Redirect(text("location").to_owned()));
        }
        Ok(Reply::Response(Response {
            status: response.status(),
            url: url.split('?').next().unwrap_or(url).to_owned(),
            next: text("stream-next-offset").to_owned(),
            up_to_date: text("stream-up-to-date") == "true",
            length,
        }))
    }

    async fn sender(&mut self, authority: String) -> anyhow::Result<&mut SendRequest<Full<Bytes>>> {
        if self.open.get(&authority).is_none_or(SendRequest::is_closed) {
            let connection = self.env.net.connect(&authority).await?;
            let (sender, driver) = handshake(TokioIo::new(connection)).await?;
            tokio::spawn(driver);
            self.open.insert(authority.clone(), sender);
        }
        self.open.get_mut(&authority).context("connection missing from the pool")
    }
}

enum Reply {
    Response(Response),
    Redirect(String),
}
