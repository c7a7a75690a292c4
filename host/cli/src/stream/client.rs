//! The stream API client: redirects and retries.
//!
//! Every request of a command carries the same request ID, so it can be traced through all nodes' logs.

use super::response::Response;
use super::retry::is_retryable;
use crate::address::node_url;
use crate::output::format::sanitize;
use crate::transport::{Transport, check_redirect};
use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use headwater_env::Env;
use http::{HeaderName, HeaderValue, Method, Request, StatusCode, Uri, header};
use std::time::Duration;

/// How long to retry while a stream is unavailable.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The retry timeout of commands that run unattended: `tail` and `append --lines`. Only they wait for a
/// lost quorum to return.
pub const LONG_RETRY_TIMEOUT: Duration = Duration::from_secs(600);

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_REDIRECTS: usize = 10;
/// Timeout for response headers. Long enough for a long-poll.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout after a redirect from a node without a quorum, whose target may hang and will not be replaced.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(6);
const ERROR_BODY_TIMEOUT: Duration = Duration::from_secs(5);

/// Reaches the streams of a cluster through one of its nodes.
pub struct StreamClient {
    env: Env,
    transport: Transport,
    base: String,
    request_id: String,
}

impl StreamClient {
    pub fn new(env: Env, url: &str) -> anyhow::Result<StreamClient> {
        Ok(StreamClient {
            transport: Transport::new(env.clone(), "--url"),
            base: node_url(url)?,
            request_id: format!("{:016x}", env.entropy.u64()),
            env,
        })
    }

    /// The random ID of this client.
    pub fn id(&self) -> &str {
        &self.request_id
    }

    /// Sends a request, with the default retry timeout.
    pub async fn send(
        &self,
        method: Method,
        target: &str,
        headers: &[(HeaderName, String)],
        body: Bytes,
    ) -> anyhow::Result<Response> {
        self.send_with_retries(method, target, headers, body, RETRY_TIMEOUT).await
    }

    /// Sends a request and follows 307 redirects. Sets `no_quorum` to what the last node that responded reported.
    async fn follow(
        &self,
        method: &Method,
        target: &str,
        headers: &[(HeaderName, String)],
        body: &Bytes,
        no_quorum: &mut Option<String>,
    ) -> anyhow::Result<Response> {
        let mut url = format!("{}{target}", self.base);
        for _ in 0..=MAX_REDIRECTS {
            let operation = format!("{method} {url}");
            let request = self.request(method, &url, headers, body.clone())?;
            let is_quick = no_quorum.is_some() && body.is_empty() && !target.contains("live=");
            let timeout = if is_quick { NO_QUORUM_TIMEOUT } else { RESPONSE_TIMEOUT };
            let Some(result) = self.env.timeout(timeout, self.transport.send(request)).await else {
                bail!("{operation}: timed out after {timeout:?}");
            };
            let response = Response::new(url, result.with_context(|| operation.clone())?);
            *no_quorum = response.no_quorum();
            if response.status != StatusCode::TEMPORARY_REDIRECT {
                return Ok(response);
            }
            url = response.header(&header::LOCATION).context("redirect has no Location header")?.to_owned();
            check_redirect(&response.url, &url).context(operation)?;
        }
        bail!("{method} {target}: more than {MAX_REDIRECTS} redirects")
    }

    /// Sends a `GET` request, with retries.
    pub async fn get(&self, target: &str, retry_timeout: Duration) -> anyhow::Result<Response> {
        self.send_with_retries(Method::GET, target, &[], Bytes::new(), retry_timeout).await
    }

    /// Sends a `HEAD` request, with retries.
    pub async fn head(&self, path: &str) -> anyhow::Result<Response> {
        self.send(Method::HEAD, path, &[], Bytes::new()).await
    }

    /// Sends a request, and retries it where that is safe.
    ///
    /// Fails immediately if the client has never connected, because the URL is then probably wrong.
    pub async fn send_with_retries(
        &self,
        method: Method,
        target: &str,
        headers: &[(HeaderName, String)],
        body: Bytes,
        retry_timeout: Duration,
    ) -> anyhow::Result<Response> {
        let (mut deadline, mut last_reason) = (None, String::new());
        loop {
            let mut no_quorum = None;
            let result = self.follow(&method, target, headers, &body, &mut no_quorum).await;
            let now = self.env.clock.monotonic();
            // Starts after the first attempt, which alone can exceed the retry timeout if the node hangs.
            let deadline = *deadline.get_or_insert(now + retry_timeout);
            let retry = now < deadline
                && self.transport.has_connected()
                && (no_quorum.is_none() || retry_timeout >= LONG_RETRY_TIMEOUT)
                && is_retryable(&method, headers, &result);
            let result = match no_quorum {
                Some(cause) => result.map_err(|error| anyhow!("{error:#}; {cause}")),
                None => result,
            };
            let reason = match result {
                result if !retry => return result,
                Ok(response) => self.error_message(response).await,
                Err(error) => format!("{error:#}"),
            };
            // Report every new reason: a later one may need operator action.
            if reason != last_reason {
                note!("{}: retrying for up to {} s", sanitize(&reason), (deadline - now).as_secs());
                last_reason = reason;
            }
            self.env.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    async fn error_message(&self, response: Response) -> String {
        let fallback = format!("{} returned {}", response.url, response.status);
        match self.env.timeout(ERROR_BODY_TIMEOUT, response.error_for_status()).await {
            Some(Err(error)) => format!("{error:#}"),
            _ => fallback,
        }
    }

    fn request(
        &self,
        method: &Method,
        url: &str,
        headers: &[(HeaderName, String)],
        body: Bytes,
    ) -> anyhow::Result<Request<Bytes>> {
        let uri: Uri = url.parse().with_context(|| format!("`{url}` is not a URL"))?;
        let mut request = Request::builder().method(method).uri(uri).header("x-request-id", &self.request_id);
        for (name, value) in headers {
            let value =
                HeaderValue::from_str(value).with_context(|| format!("invalid {name} header `{value}`"))?;
            request = request.header(name, value);
        }
        Ok(request.body(body)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{MockServer, URL};
    use crate::paths;

    async fn setup() -> (MockServer, StreamClient) {
        let server = MockServer::start().await;
        let client = StreamClient::new(server.client_env(), URL).unwrap();
        (server, client)
    }

    #[tokio::test(start_paused = true)]
    async fn read_is_retried_when_a_node_hangs() {
        let (server, client) = setup().await;
        tokio::spawn(async move {
            let _stalled = server.listener.accept().await.unwrap();
            server.respond("204 No Content", "").await;
        });
        assert_eq!(client.head("/a").await.unwrap().status, StatusCode::NO_CONTENT);
    }

    #[tokio::test(start_paused = true)]
    async fn write_is_not_retried_when_the_connection_breaks() {
        let (server, client) = setup().await;
        tokio::spawn(async move {
            drop(server.listener.accept().await.unwrap());
            server.respond("204 No Content", "").await;
        });
        assert!(client.send(Method::POST, "/a", &[], "record".into()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn append_is_retried_only_if_it_had_no_effect() {
        for (head, status) in [
            ("307 Temporary Redirect\r\nlocation: http://node:1/a", 204),
            ("503 Unavailable\r\nretry-after: 1\r\ncontent-type: application/problem+json", 204),
            ("503 Unavailable\r\ncontent-type: application/problem+json", 503),
            ("503 Unavailable\r\nretry-after: 1\r\ncontent-type: text/html", 503),
            ("502 Bad Gateway", 502),
        ] {
            let (server, client) = setup().await;
            tokio::spawn(async move {
                server.respond(head, "").await;
                server.respond("204 No Content", "").await;
            });
            let response = client.send(Method::POST, "/a", &[], Bytes::new()).await.unwrap();
            assert_eq!(response.status, status, "{head}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn quorum_loss_is_reported_within_ten_seconds() {
        // The second target refuses the connection, and the third hangs.
        for head in ["503 X", "307 X\r\nlocation: http://node:1/a", "307 X\r\nlocation: http://node:4437/a"] {
            let (server, client) = setup().await;
            let head = format!("{head}\r\nheadwater-no-quorum: 2, 3");
            let request = async { client.head("/a").await?.error_for_status().await.map(drop) };
            let request = client.env.timeout(Duration::from_secs(10), request);
            let (result, _) = tokio::join!(request, server.respond(&head, ""));
            let error = result.unwrap().unwrap_err().to_string();
            assert!(error.contains("no quorum (unreachable: node 2, node 3)"), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unattended_commands_wait_for_a_quorum() {
        let (server, client) = setup().await;
        tokio::spawn(async move {
            server.respond("503 Unavailable\r\nheadwater-no-quorum: 2, 3", "").await;
            server.respond("200 OK", "").await;
        });
        assert_eq!(client.get("/a", LONG_RETRY_TIMEOUT).await.unwrap().status, StatusCode::OK);
    }

    #[tokio::test(start_paused = true)]
    async fn names_and_request_id_survive_redirects_unchanged() {
        let (server, client) = setup().await;
        for name in ["/a/../b", "/a/./b", "/a/%2e%2E/b", "/a\\b", "//a", "/a%2fb", "/{a}|^"] {
            let redirect = format!("307 Temporary Redirect\r\nlocation: {URL}{name}");
            let serve = async { [server.respond(&redirect, "").await, server.respond("200 OK", "").await] };
            let path = paths::stream(name);
            let (_, requests) = tokio::join!(async { client.head(&path).await.unwrap() }, serve);
            for request in requests {
                assert!(request.starts_with(&format!("HEAD {name} HTTP/1.1\r\n")), "{request}");
                assert!(request.contains(&format!("x-request-id: {}\r\n", client.id())), "{request}");
            }
        }
    }

    #[test]
    fn redirects_never_downgrade_to_http() {
        for (from, to, allowed) in [
            ("http://a/x", "http://b/x", true),
            ("http://a/x", "https://b/x", true),
            ("https://a/x", "https://b/x", true),
            ("https://a/x", "http://b/x", false),
            ("HTTPS://a/x", "HTTP://b/x", false),
            ("http://a/x", "ftp://b/x", false),
        ] {
            assert_eq!(check_redirect(from, to).is_ok(), allowed, "{from} -> {to}");
        }
    }
}
