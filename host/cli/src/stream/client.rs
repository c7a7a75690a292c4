//! A client of streams: a request, its redirects, the answer as it comes.
//!
//! The target of a redirect gets what the first node got, the request id included, so one id is found in
//! the logs of all nodes. Reads are repeated after a 502, 503, 504 or a broken connection, and stderr
//! says so, but not where nobody has ever listened; a write without a producer's number is not: whether it took effect
//! is for the person to find out.

use crate::client::connect;
use anyhow::{Context, bail};
use bytes::Bytes;
use headwater_env::Env;
use headwater_node_protocol::headers::names;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use url::Url;

const MAX_HOPS: usize = 10;
/// For the head of an answer; a long-poll may take its time.
const PATIENCE: Duration = Duration::from_secs(90);
/// For the reason of a refusal, which is a few bytes.
const REASON: Duration = Duration::from_secs(5);
/// What cannot stand in a path. A percent sign can: names are given as in the URL.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`').add(b'#').add(b'?');

/// A client of the streams of one cluster, through one of its nodes.
pub struct StreamClient {
    env: Env,
    base: String,
    request_id: String,
    /// Somebody has listened: the URL is right, and what fails now may work again.
    connected: AtomicBool,
}

/// What a node answered; the body is still to come.
pub struct Answer {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// Who answered.
    pub url: String,
    body: Incoming,
}

impl Answer {
    /// A header as text.
    pub fn header(&self, name: &HeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The next piece of the body.
    pub async fn piece(&mut self) -> anyhow::Result<Option<Bytes>> {
        while let Some(frame) = self.body.frame().await {
            let broken = || format!("{} broke off", self.url);
            if let Ok(data) = frame.with_context(broken)?.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// The whole body.
    pub async fn bytes(&mut self) -> anyhow::Result<Vec<u8>> {
        let mut all = Vec::new();
        while let Some(piece) = self.piece().await? {
            all.extend_from_slice(&piece);
        }
        Ok(all)
    }

    /// Itself when it is a success; otherwise an error with what the node said.
    pub async fn success(mut self) -> anyhow::Result<Answer> {
        if self.status.is_success() {
            return Ok(self);
        }
        let body = self.bytes().await.unwrap_or_default();
        let problem: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let kept = self.header(&names::EARLIEST).filter(|_| self.status == StatusCode::GONE);
        match problem.get("detail").and_then(serde_json::Value::as_str) {
            Some(detail) if let Some(offset) = kept => bail!("{detail}: go on with --offset {offset}"),
            Some(detail) => bail!("{detail} ({}, {})", self.status.as_u16(), self.url),
            None => bail!("{} answered {}", self.url, self.status),
        }
    }
}

impl StreamClient {
    /// Names this client among all.
    pub fn id(&self) -> &str {
        &self.request_id
    }

    /// A client that asks the node at `url`.
    pub fn new(env: Env, url: &str) -> anyhow::Result<StreamClient> {
        let base = Url::parse(url).with_context(|| format!("`{url}` is not a URL"))?;
        if base.scheme() != "http" || base.host().is_none() {
            bail!("`{url}` is not the URL of a node: write http://HOST:PORT (for https there is curl)");
        }
        let request_id = format!("{:016x}", env.entropy.u64());
        let base = url.trim_end_matches('/').to_owned();
        Ok(StreamClient { env, base, request_id, connected: AtomicBool::new(false) })
    }

    /// The path of a stream: its name with a slash before it, and what cannot stand in a URL encoded.
    pub fn path(name: &str) -> String {
        let slash = if name.starts_with('/') { "" } else { "/" };
        format!("{slash}{}", utf8_percent_encode(name, ENCODED))
    }

    /// Sends a request and follows redirects.
    pub async fn send(
        &self,
        method: Method,
        target: &str,
        headers: &[(HeaderName, String)],
        body: Bytes,
    ) -> anyhow::Result<Answer> {
        let mut url = format!("{}{target}", self.base);
        for _ in 0..=MAX_HOPS {
            let asked = format!("{method} {url}");
            let request = self.request(&method, &url, headers, body.clone())?;
            let answer = self.env.timeout(PATIENCE, self.exchange(&url, request)).await;
            let answer = answer.with_context(|| format!("{asked}: no answer within {PATIENCE:?}"))?;
            let answer = answer.with_context(|| asked)?;
            if answer.status != StatusCode::TEMPORARY_REDIRECT {
                return Ok(answer);
            }
            url = answer.header(&header::LOCATION).context("a redirect without Location")?.to_owned();
            if !url.starts_with("http://") {
                bail!(
                    "{method} {target} leads to {url}, and this program speaks no TLS: use `curl -L`, or start the \
                     nodes with --routing forward"
                );
            }
        }
        bail!("{method} {target}: more than {MAX_HOPS} redirects")
    }

    /// Sends a request that changes nothing; comes again, for up to `patience`, when nobody serves it now.
    pub async fn get(&self, method: Method, target: &str, patience: Duration) -> anyhow::Result<Answer> {
        self.insist(method, target, &[], Bytes::new(), patience).await
    }

    /// The same for a request that may be repeated: one that changes nothing, or has a producer's number.
    pub async fn insist(
        &self,
        method: Method,
        target: &str,
        headers: &[(HeaderName, String)],
        body: Bytes,
        patience: Duration,
    ) -> anyhow::Result<Answer> {
        let (mut end, mut told) = (None, String::new());
        loop {
            let answer = self.send(method.clone(), target, headers, body.clone()).await;
            let now = self.env.clock.monotonic();
            // Counted from the first answer or failure: a node that hangs may take longer than that alone.
            let end = *end.get_or_insert(now + patience);
            let over = now >= end;
            let why = match answer {
                // 502 and 504 are what a node that relays, or a balancer, says when the owner dies.
                Ok(answer) if !matches!(answer.status.as_u16(), 502..=504) || over => return Ok(answer),
                Ok(answer) => self.reason(answer).await,
                Err(error) if over || !self.connected.load(Relaxed) => return Err(error),
                Err(error) => format!("{error:#}"),
            };
            // The next one may be what a person has to see to.
            if why != told {
                eprintln!("{why}: asking again for up to {} s", (end - now).as_secs());
                told = why;
            }
            self.env.clock.sleep(Duration::from_secs(1)).await;
        }
    }

    /// Why a node refuses, as far as it says so.
    async fn reason(&self, answer: Answer) -> String {
        let status = format!("{} answered {}", answer.url, answer.status);
        match self.env.timeout(REASON, answer.success()).await {
            Some(Err(why)) => format!("{why:#}"),
            _ => status,
        }
    }

    fn request(
        &self,
        method: &Method,
        url: &str,
        headers: &[(HeaderName, String)],
        body: Bytes,
    ) -> anyhow::Result<Request<Full<Bytes>>> {
        let uri: Uri = url.parse().with_context(|| format!("`{url}` is not a URL"))?;
        let authority = uri.authority().with_context(|| format!("`{url}` names no host"))?;
        let target = uri.path_and_query().map_or("/", |target| target.as_str());
        let mut request = Request::builder()
            .method(method)
            .uri(target)
            .header(header::HOST, authority.as_str())
            .header("x-request-id", &self.request_id);
        for (name, value) in headers {
            let value = HeaderValue::from_str(value).with_context(|| format!("{name}: `{value}`"))?;
            request = request.header(name, value);
        }
        Ok(request.body(Full::new(body))?)
    }

    async fn exchange(&self, url: &str, request: Request<Full<Bytes>>) -> anyhow::Result<Answer> {
        let another = (!self.connected.load(Relaxed)).then_some("--url URL names a node");
        let mut sender = connect(&self.env, &Url::parse(url)?, another).await?;
        self.connected.store(true, Relaxed);
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok(Answer { status: head.status, headers: head.headers, url: url.to_owned(), body })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_env::sim::World;
    use std::net::SocketAddr;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test(start_paused = true)]
    async fn a_node_that_hangs_is_asked_again() {
        let world = World::new(1);
        let node = world.env("n").net.bind(SocketAddr::from(([0, 0, 0, 0], 4437))).await.unwrap();
        let client = StreamClient::new(world.env("client"), "http://n:4437").unwrap();
        let serving = async {
            let _hangs = node.accept().await.unwrap();
            let (mut answers, _) = node.accept().await.unwrap();
            answers.read_exact(&mut [0; 4]).await.unwrap();
            answers.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            answer = client.get(Method::HEAD, "/a", PATIENCE / 3) => {
                assert_eq!(answer.unwrap().status, StatusCode::NO_CONTENT);
            }
            () = serving => {}
        }
    }

    #[test]
    fn names_become_paths() {
        for (name, path) in [
            ("/a/b", "/a/b"),
            ("a", "/a"),
            ("/a b", "/a%20b"),
            ("/a%2Fb", "/a%2Fb"),
            ("/日", "/%E6%97%A5"),
            ("/a?b#c", "/a%3Fb%23c"),
            ("/a/../b", "/a/../b"),
        ] {
            assert_eq!(StreamClient::path(name), path);
        }
    }
}
