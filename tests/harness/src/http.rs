//! A small HTTP client: every request has a limit, redirects are followed only when asked, and the
//! answer says through whom it came.

use crate::wait::SOON;
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::rt::TokioExecutor;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// How many redirects are followed before it counts as a loop.
pub const MAX_HOPS: usize = 5;

/// Brings a request to the address that it names, once.
pub type Exchange = dyn Fn(http::Request<Full<Bytes>>) -> Answering + Send + Sync;
/// The answer that is on its way.
pub type Answering = Pin<Box<dyn Future<Output = Result<http::Response<Incoming>>> + Send>>;

/// A client with a pool of connections. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    exchange: Arc<Exchange>,
}

impl Default for Client {
    fn default() -> Self {
        Client::new()
    }
}

impl Client {
    /// A client with no connection yet.
    pub fn new() -> Client {
        Client::pooled(tcp(), false)
    }

    /// A client that speaks HTTP/2: whatever it asks of a node at the same time goes over one connection.
    pub fn http2() -> Client {
        Client::pooled(tcp(), true)
    }

    /// A client that also speaks HTTPS, and trusts only the CA certificate in `pem`.
    pub fn trusting(pem: &str, http2: bool) -> Result<Client> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(pem.as_bytes())?)?;
        let mut config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![if http2 { "h2" } else { "http/1.1" }.into()];
        let mut tcp = tcp();
        tcp.enforce_http(false);
        Ok(Client::pooled(HttpsConnector::from((tcp, config)), http2))
    }

    fn pooled(connector: impl Connect + Clone + Send + Sync + 'static, http2: bool) -> Client {
        let pool = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            // Shorter than any node keeps one: a request that comes as its node closes it gets no answer.
            .pool_idle_timeout(Duration::from_secs(1))
            .http2_only(http2)
            .build(connector);
        Client::over(move |request| {
            let answering = pool.request(request);
            Box::pin(async move { Ok(answering.await?) })
        })
    }

    /// A client over another network than this machine's.
    pub fn over(
        exchange: impl Fn(http::Request<Full<Bytes>>) -> Answering + Send + Sync + 'static,
    ) -> Client {
        Client { exchange: Arc::new(exchange) }
    }

    /// A request that is not sent yet.
    pub fn request(&self, method: &str, url: impl Into<String>) -> Request<'_> {
        Request {
            client: self,
            method: method.to_owned(),
            url: url.into(),
            headers: Vec::new(),
            body: Bytes::new(),
            limit: crate::LIVE,
        }
    }

    /// GET.
    pub fn get(&self, url: impl Into<String>) -> Request<'_> {
        self.request("GET", url)
    }

    /// PUT.
    pub fn put(&self, url: impl Into<String>) -> Request<'_> {
        self.request("PUT", url)
    }

    /// POST.
    pub fn post(&self, url: impl Into<String>) -> Request<'_> {
        self.request("POST", url)
    }

    /// HEAD.
    pub fn head(&self, url: impl Into<String>) -> Request<'_> {
        self.request("HEAD", url)
    }

    /// DELETE.
    pub fn delete(&self, url: impl Into<String>) -> Request<'_> {
        self.request("DELETE", url)
    }

    /// Creates a stream of plain bytes; it must be new. Comes again when told to, as all of these do: who counts
    /// requests, or expects a refusal, sends them one by one.
    pub async fn create(&self, url: impl Into<String>) -> Result<Answer> {
        self.put(url).content_type("application/octet-stream").create().await
    }

    /// Appends; it must be acknowledged.
    pub async fn append(&self, url: impl Into<String>, body: impl Into<Bytes>) -> Result<Answer> {
        appended(self.to_append(url, body).insist().await?.0)
    }

    /// Appends; the first try must be acknowledged.
    pub async fn append_once(&self, url: impl Into<String>, body: impl Into<Bytes>) -> Result<Answer> {
        appended(self.to_append(url, body).follow().await?)
    }

    fn to_append(&self, url: impl Into<String>, body: impl Into<Bytes>) -> Request<'_> {
        self.post(url).content_type("application/octet-stream").body(body)
    }

    /// Reads from the start until the server says that this is all.
    pub async fn read_all(&self, url: &str) -> Result<Bytes> {
        let mut all = Vec::new();
        let mut offset = "-1".to_owned();
        loop {
            let (answer, _) = self.get(format!("{url}?offset={offset}")).insist().await?;
            let answer = answer.expect(200)?;
            all.extend_from_slice(&answer.body);
            if answer.up_to_date() {
                return Ok(all.into());
            }
            let next = answer.next_offset().context("an answer without Stream-Next-Offset")?.to_owned();
            ensure!(next != offset, "a read of {url} does not get on from {offset}");
            offset = next;
        }
    }
}

fn tcp() -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(Duration::from_secs(5)));
    connector
}

fn appended(answer: Answer) -> Result<Answer> {
    ensure!(answer.status.is_success(), "the append was answered {}", answer.describe());
    Ok(answer)
}

/// A request that is being made up.
#[derive(Clone)]
pub struct Request<'c> {
    client: &'c Client,
    method: String,
    url: String,
    headers: Vec<(String, String)>,
    body: Bytes,
    limit: Duration,
}

impl Request<'_> {
    /// Adds a header.
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets `Content-Type`.
    pub fn content_type(self, value: &str) -> Self {
        self.header("content-type", value)
    }

    /// Sets the body.
    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Another limit than [`crate::LIVE`].
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Sends it and follows no redirect.
    pub async fn send(self) -> Result<Answer> {
        let url = self.url.clone();
        self.send_to(&url).await
    }

    /// Sends it and follows redirects with the same method and body.
    pub async fn follow(self) -> Result<Answer> {
        let mut hops = Vec::new();
        let mut url = self.url.clone();
        loop {
            let mut answer = self.send_to(&url).await?;
            if answer.status != StatusCode::TEMPORARY_REDIRECT {
                answer.hops = hops;
                return Ok(answer);
            }
            let next = answer.header("location").context("a 307 without Location")?.to_owned();
            hops.push(next.clone());
            if hops.len() > MAX_HOPS {
                bail!("{} {} was redirected {} times: {hops:?}", self.method, self.url, hops.len());
            }
            url = next;
        }
    }

    /// Sends a create of a stream that must be new. Follows redirects and comes again when told to.
    pub async fn create(self) -> Result<Answer> {
        let (answer, again) = self.insist().await?;
        // What was refused before may have been made all the same.
        let made = if again && answer.status == 200 { 200 } else { 201 };
        answer.expect(made)
    }

    /// Follows redirects, and comes again while it is told to: a node that got no time has no session for a moment.
    /// An append whose outcome nobody knows is answered without `Retry-After`, and never sent again. The last answer,
    /// and whether there was one before it.
    async fn insist(self) -> Result<(Answer, bool)> {
        let (begun, mut again) = (Instant::now(), false);
        loop {
            let answer = self.clone().follow().await?;
            let told_to = answer.status == 503 && answer.header("retry-after").is_some();
            if !told_to || begun.elapsed() > SOON {
                return Ok((answer, again));
            }
            again = true;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn send_to(&self, url: &str) -> Result<Answer> {
        let mut builder =
            http::Request::builder().method(Method::from_bytes(self.method.as_bytes())?).uri(url);
        for (name, value) in &self.headers {
            builder = builder.header(name, value);
        }
        let request = builder.body(Full::new(self.body.clone()))?;
        let exchange = async {
            let answer = (self.client.exchange)(request).await?;
            let (parts, body) = answer.into_parts();
            let body = body.collect().await?.to_bytes();
            anyhow::Ok(Answer {
                status: parts.status,
                headers: parts.headers,
                body,
                url: url.to_owned(),
                hops: Vec::new(),
            })
        };
        tokio::time::timeout(self.limit, exchange)
            .await
            .map_err(|_| anyhow::Error::new(Hangs(self.limit)))
            .and_then(|answer| answer)
            .with_context(|| format!("{} {url}", self.method))
    }
}

/// A request got no final answer within its limit.
#[derive(Debug)]
pub struct Hangs(pub Duration);

impl std::fmt::Display for Hangs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "no final answer within {:?}", self.0)
    }
}

impl std::error::Error for Hangs {}

/// A complete answer.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its whole body.
    pub body: Bytes,
    /// The address that answered.
    pub url: String,
    /// The `Location` of each redirect on the way.
    pub hops: Vec<String>,
}

impl Answer {
    /// A header as text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    /// The offset after what this answer is about.
    pub fn next_offset(&self) -> Option<&str> {
        self.header("stream-next-offset")
    }

    /// Whether the server says that there was nothing more.
    pub fn up_to_date(&self) -> bool {
        self.header("stream-up-to-date").is_some_and(|v| v.eq_ignore_ascii_case("true"))
    }

    /// Itself when the status is this one.
    pub fn expect(self, status: u16) -> Result<Answer> {
        ensure!(self.status.as_u16() == status, "expected {status}, got {}", self.describe());
        Ok(self)
    }

    /// The body as JSON.
    pub fn json(&self) -> Result<serde_json::Value> {
        serde_json::from_slice(&self.body).with_context(|| format!("not JSON: {}", self.describe()))
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Status, headers and the beginning of the body, for messages.
    pub fn describe(&self) -> String {
        let text: String = self.text().chars().take(300).collect();
        format!("{} {:?} {text:?} from {}", self.status, self.headers, self.url)
    }
}
