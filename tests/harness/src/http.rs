//! A small HTTP client. Every request has a timeout, redirects are followed only on demand, and a response
//! records the redirects that led to it.

use crate::batches::{self, Batcher};
use crate::wait::WAIT_TIMEOUT;
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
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

/// More redirects than this count as a loop.
pub const MAX_HOPS: usize = 5;

/// Sends one request to the address in its URI.
pub type Exchange = dyn Fn(http::Request<Full<Bytes>>) -> PendingResponse + Send + Sync;
/// A pending response.
pub type PendingResponse = Pin<Box<dyn Future<Output = Result<http::Response<Incoming>>> + Send>>;

/// A client with a connection pool. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    exchange: Arc<Exchange>,
    batcher: Option<Arc<Batcher>>,
}

impl Default for Client {
    fn default() -> Self {
        Client::new()
    }
}

impl Client {
    /// An HTTP/1.1 client.
    pub fn new() -> Client {
        Client::pooled(tcp(), false)
    }

    /// An HTTP/2 client. Its concurrent requests to a node share one connection.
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
            // Shorter than any node's idle timeout, because a request that races the node's close gets no response.
            .pool_idle_timeout(Duration::from_secs(1))
            .http2_only(http2)
            .build(connector);
        Client::over(move |request| {
            let pending = pool.request(request);
            Box::pin(async move { Ok(pending.await?) })
        })
    }

    /// A client with a custom transport, such as a simulated network.
    pub fn over(
        exchange: impl Fn(http::Request<Full<Bytes>>) -> PendingResponse + Send + Sync + 'static,
    ) -> Client {
        Client { exchange: Arc::new(exchange), batcher: None }
    }

    /// The same client, sending every second `POST` as an entry of a batch. It suits only requests to streams.
    pub fn with_batches(self) -> Client {
        Client { batcher: Some(Arc::default()), ..self }
    }

    /// The same client, with a bearer token in every request that has no `Authorization` header.
    pub fn with_token(self, token: &str) -> Result<Client> {
        let value = HeaderValue::try_from(format!("Bearer {token}"))?;
        Ok(Client::over(move |mut request| {
            request.headers_mut().entry(AUTHORIZATION).or_insert(value.clone());
            (self.exchange)(request)
        }))
    }

    /// Starts building a request.
    pub fn request(&self, method: &str, url: impl Into<String>) -> Request<'_> {
        Request {
            client: self,
            method: method.to_owned(),
            url: url.into(),
            headers: Vec::new(),
            body: Bytes::new(),
            limit: crate::REQUEST_TIMEOUT,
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

    /// Creates a byte stream, which must be new. Retries on `Retry-After`, as `append` and `read_all` do. To
    /// count requests or expect a rejection, use [`Request::send`].
    pub async fn create(&self, url: impl Into<String>) -> Result<Response> {
        self.put(url).content_type("application/octet-stream").create().await
    }

    /// Appends, and expects an acknowledgement.
    pub async fn append(&self, url: impl Into<String>, body: impl Into<Bytes>) -> Result<Response> {
        appended(self.to_append(url, body).send_with_retries().await?.0)
    }

    /// Appends, and expects the first attempt to be acknowledged.
    pub async fn append_once(&self, url: impl Into<String>, body: impl Into<Bytes>) -> Result<Response> {
        appended(self.to_append(url, body).follow().await?)
    }

    fn to_append(&self, url: impl Into<String>, body: impl Into<Bytes>) -> Request<'_> {
        self.post(url).content_type("application/octet-stream").body(body)
    }

    /// Reads from the start until the response is up to date.
    pub async fn read_all(&self, url: &str) -> Result<Bytes> {
        let mut all = Vec::new();
        let mut offset = "-1".to_owned();
        loop {
            let (response, _) = self.get(format!("{url}?offset={offset}")).send_with_retries().await?;
            let response = response.expect(200)?;
            all.extend_from_slice(&response.body);
            if response.up_to_date() {
                return Ok(all.into());
            }
            let next = response.next_offset().context("a response without Stream-Next-Offset")?.to_owned();
            ensure!(next != offset, "a read of {url} makes no progress from {offset}");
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

fn appended(response: Response) -> Result<Response> {
    ensure!(response.status.is_success(), "the append returned {}", response.describe());
    Ok(response)
}

/// A request builder.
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

    /// Overrides the default timeout, [`crate::REQUEST_TIMEOUT`].
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Sends the request without following redirects.
    pub async fn send(self) -> Result<Response> {
        let url = self.url.clone();
        self.send_to(&url).await
    }

    /// Sends the request and follows redirects with the same method and body.
    pub async fn follow(self) -> Result<Response> {
        let mut hops = Vec::new();
        let mut url = self.url.clone();
        loop {
            let mut response = self.send_to(&url).await?;
            if response.status != StatusCode::TEMPORARY_REDIRECT {
                response.hops = hops;
                return Ok(response);
            }
            let next = response.header("location").context("a 307 without Location")?.to_owned();
            hops.push(next.clone());
            if hops.len() > MAX_HOPS {
                bail!("{} {} was redirected {} times: {hops:?}", self.method, self.url, hops.len());
            }
            url = next;
        }
    }

    /// Sends a create for a stream that must be new. Follows redirects and retries on `Retry-After`.
    pub async fn create(self) -> Result<Response> {
        let (response, retried) = self.send_with_retries().await?;
        // A rejected attempt may have created the stream.
        let status = if retried && response.status == 200 { 200 } else { 201 };
        response.expect(status)
    }

    /// Follows redirects and retries on `Retry-After`, because a node that is starved of CPU briefly loses its
    /// session. An append with an unknown outcome gets no `Retry-After`, so it is never resent. Returns the
    /// last response and whether it was a retry.
    async fn send_with_retries(self) -> Result<(Response, bool)> {
        let (start_time, mut retried) = (Instant::now(), false);
        loop {
            let response = self.clone().follow().await?;
            let is_retryable = response.status == 503 && response.header("retry-after").is_some();
            if !is_retryable || start_time.elapsed() > WAIT_TIMEOUT {
                return Ok((response, retried));
            }
            retried = true;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Sends the request and returns as soon as the response has begun. It has no timeout.
    pub async fn open(self) -> Result<http::Response<Incoming>> {
        (self.client.exchange)(self.build(&self.url)?).await
    }

    fn build(&self, url: &str) -> Result<http::Request<Full<Bytes>>> {
        let mut builder =
            http::Request::builder().method(Method::from_bytes(self.method.as_bytes())?).uri(url);
        for (name, value) in &self.headers {
            builder = builder.header(name, value.as_bytes());
        }
        Ok(builder.body(Full::new(self.body.clone()))?)
    }

    async fn send_to(&self, url: &str) -> Result<Response> {
        let request = self.build(url)?;
        let exchange = async {
            if let Some(batcher) = &self.client.batcher
                && self.method == "POST"
                && batcher.takes_turn()
            {
                let entry = batches::entry(request.uri().path(), &self.headers, &self.body);
                let authority = request.uri().authority().context("the URL has no host")?;
                let response = batcher.send(self.client, authority.as_str(), entry).await?;
                return Ok(Response { url: url.to_owned(), ..response });
            }
            let response = (self.client.exchange)(request).await?;
            let (parts, body) = response.into_parts();
            let body = body.collect().await?.to_bytes();
            anyhow::Ok(Response {
                status: parts.status,
                headers: parts.headers,
                body,
                url: url.to_owned(),
                hops: Vec::new(),
            })
        };
        let response = tokio::time::timeout(self.limit, exchange)
            .await
            .map_err(|_| anyhow::Error::new(TimedOut(self.limit)))
            .and_then(|response| response)
            .with_context(|| format!("{} {url}", self.method));
        crate::exchanges::record(&self.method, url, &self.body, &response);
        response
    }
}

/// A request got no final response before its timeout.
#[derive(Debug)]
pub struct TimedOut(pub Duration);

impl std::fmt::Display for TimedOut {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "no final response within {:?}", self.0)
    }
}

impl std::error::Error for TimedOut {}

/// A complete response.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
    /// The URL that responded.
    pub url: String,
    /// The `Location` of each redirect that was followed.
    pub hops: Vec<String>,
}

impl Response {
    /// A header as text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    /// The `Stream-Next-Offset` header.
    pub fn next_offset(&self) -> Option<&str> {
        self.header("stream-next-offset")
    }

    /// Whether `Stream-Up-To-Date` is set.
    pub fn up_to_date(&self) -> bool {
        self.header("stream-up-to-date").is_some_and(|v| v.eq_ignore_ascii_case("true"))
    }

    /// Fails unless the response has this status.
    pub fn expect(self, status: u16) -> Result<Response> {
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

    /// The status, the headers and the start of the body, for messages.
    pub fn describe(&self) -> String {
        let text: String = self.text().chars().take(300).collect();
        format!("{} {:?} {text:?} from {}", self.status, self.headers, self.url)
    }
}
