//! The admin API client. It follows no redirects, and never repeats a request that may have had an effect.

use crate::credentials::{CaArgs, file_token, variable_token};
use crate::generated_token::GeneratedToken;
use crate::node_address::{DEFAULT_ADMIN_URL, NodeAddress, any_address};
use crate::output::format::sanitize;
use crate::remedy;
use anyhow::{Context, bail};
use bytes::Bytes;
use clap::Args;
use headwater_client::internal::{
    Connector, ErrorBody, Proxies, Roots, Token, Transport, explain_foreign, is_gateway_error, node_url,
    parse_url,
};
use headwater_node_env::Env;
use headwater_node_protocol::public_admin;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;
use url::Url;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A harmless route, whose response shows which listener a URL leads to.
const ACCESS_PATH: &str = "/admin/access";

/// Connection and output flags of the admin commands.
#[derive(Args, Clone, Debug)]
pub(crate) struct AdminFlags {
    /// Admin API URL of any node, or its client URL if it runs with --public-admin.
    #[arg(
        long = "admin",
        env = "HEADWATER_ADMIN_URL",
        value_name = "URL",
        default_value = DEFAULT_ADMIN_URL,
        value_parser = any_address(),
        global = true
    )]
    pub url: NodeAddress,
    /// File containing the bearer token for the admin API. Defaults to the token in HEADWATER_ADMIN_TOKEN.
    #[arg(
        long = "token-file",
        env = "HEADWATER_ADMIN_TOKEN_FILE",
        hide_env_values = true,
        value_name = "FILE",
        global = true
    )]
    pub token_file: Option<PathBuf>,
    /// Print JSON.
    #[arg(long, env = "HEADWATER_JSON", global = true, value_parser = headwater_node_server::input::switch)]
    pub json: bool,
    #[command(flatten)]
    pub ca: CaArgs,
}

impl AdminFlags {
    /// Creates a client and reads the files that the flags name.
    pub(crate) fn client(&self, env: Env) -> anyhow::Result<AdminClient> {
        self.url.check(&env)?;
        let roots = self.ca.roots(&env)?;
        AdminClient::new(env, &self.url, self.token_file.as_deref(), roots)
    }
}

/// A client for one node's admin API.
pub struct AdminClient {
    env: Env,
    transport: Transport,
    base: Url,
    /// What precedes the paths of the API, once the first request has found that out.
    prefix: OnceLock<String>,
    token: Token,
    /// Becomes the token, if none was given and the node proves that it has generated this one.
    generated: Option<GeneratedToken>,
    timeout: Duration,
    prefers_minimal: bool,
}

/// An admin API response.
pub struct Response {
    /// The status code.
    pub status: StatusCode,
    /// The body, or `Null` if it is empty or not JSON.
    pub body: Value,
}

impl Response {
    /// Returns the body, or the server's message as an error if the status is not 2xx.
    pub(crate) fn into_result(self) -> anyhow::Result<Value> {
        if self.status.is_success() {
            return Ok(self.body);
        }
        let problem = ErrorBody::deserialize(self.body).unwrap_or_default();
        let remedy = match self.status {
            StatusCode::UNAUTHORIZED => {
                "; pass the admin token with --token-file FILE or in HEADWATER_ADMIN_TOKEN. A node that was given none \
                 keeps its own in the file admin-token of its data directory"
            }
            StatusCode::FORBIDDEN => "; pass a token that allows this with --token-file FILE",
            _ => "",
        };
        match problem.detail.or(problem.title) {
            Some(message) if is_from_older_node(&message) => bail!(
                "the node is too old for this command ({}): upgrade the nodes to release {}, or pass an upgraded one \
                 as --admin",
                sanitize(&message),
                env!("CARGO_PKG_VERSION")
            ),
            Some(message) => bail!("{}{remedy}", sanitize(&message)),
            None => bail!("the admin API returned {}{remedy}", self.status),
        }
    }
}

/// Whether a node's error says that it does not know a route, field or permission. Commands send only those that
/// their own release knows. Release 0.2.0 has no code for this, but its messages can no longer change.
fn is_from_older_node(message: &str) -> bool {
    const UNKNOWN: [&str; 3] = [
        // An unknown action passes for the end of the stream's name.
        "method POST is not allowed for /admin/streams/",
        "invalid JSON request body: unknown field ",
        "unknown permission ",
    ];

    match message.strip_prefix("unknown admin API path /admin") {
        // A second `/admin/` follows a wrong base URL, such as `NODE/admin/typo`.
        Some(path) => !path.contains("/admin/"),
        None => UNKNOWN.iter().any(|start| message.starts_with(start)),
    }
}

/// A response, with an explanation if it is not from a node.
struct Reply {
    response: Response,
    foreign: Option<String>,
    source: Source,
}

/// What has sent a response.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The admin API on a client listener.
    PublicAdmin,
    /// The rest of a client listener.
    Streams,
    /// An admin listener or a proxy.
    Other,
}

impl Source {
    fn of(headers: &HeaderMap) -> Source {
        // A gateway may add CORS headers of its own.
        let exposed = headers.get(header::ACCESS_CONTROL_EXPOSE_HEADERS);
        if headers.get(public_admin::API) == Some(&public_admin::ADMIN) {
            Source::PublicAdmin
        } else if exposed.is_some_and(|names| names.as_bytes().starts_with(b"stream-next-offset")) {
            Source::Streams
        } else {
            Source::Other
        }
    }
}

impl Reply {
    fn into_result(self) -> anyhow::Result<Value> {
        match self.foreign {
            Some(cause) => bail!("the admin API returned {}: {cause}", self.response.status),
            None => self.response.into_result(),
        }
    }

    /// Whether a proxy could not reach the node. A node's own errors have a JSON body.
    fn is_gateway_error(&self) -> bool {
        let status = self.response.status.as_u16();
        (status == 503 || is_gateway_error(status)) && self.response.body["detail"].is_null()
    }
}

impl AdminClient {
    /// Creates a client and reads its token file, if any.
    pub fn new(env: Env, url: &str, token_file: Option<&Path>, roots: Roots) -> anyhow::Result<AdminClient> {
        let base = parse_url(&node_url(url)?)?;
        let token = match token_file {
            Some(file) => file_token(&env, file, admin_bearer)?,
            None => variable_token("HEADWATER_ADMIN_TOKEN")?,
        };
        let generated = if token.current().is_none() { GeneratedToken::find(&env, &base) } else { None };
        let transport = Transport::new(Connector::new(env.clone(), roots).with_proxies(Proxies::from_env()));
        Ok(AdminClient {
            env,
            transport,
            base,
            prefix: OnceLock::new(),
            token,
            generated,
            timeout: DEFAULT_TIMEOUT,
            prefers_minimal: false,
        })
    }

    /// Sets the request timeout. The default is 30 s.
    pub fn timeout(mut self, timeout: Duration) -> AdminClient {
        self.timeout = timeout;
        self
    }

    /// Asks that the removal of a quota or of defaults does not list all that remain.
    pub(crate) fn with_minimal_responses(self) -> AdminClient {
        AdminClient { prefers_minimal: true, ..self }
    }

    /// Sends a request and returns the response, whatever its status.
    pub async fn request(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Response> {
        Ok(self.send(method, path, body).await?.response)
    }

    async fn send(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Reply> {
        let operation = format!("{method} {}{path}", self.base.as_str().trim_end_matches('/'));
        match self.env.timeout(self.timeout, self.authorized(method, path, body)).await {
            Some(result) => result.context(operation),
            None => bail!("{operation}: timed out after {:?}", self.timeout),
        }
    }

    /// Sends a request and returns the body. A non-2xx status is an error that carries the server's message.
    pub async fn call(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Value> {
        self.send(method, path, body).await?.into_result()
    }

    /// Sends a `GET` request.
    pub async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.call(Method::GET, path, Bytes::new()).await
    }

    /// Like [`AdminClient::get`], but retries network failures for the length of the timeout. For commands that wait.
    pub(crate) async fn poll(&self, path: &str) -> anyhow::Result<Value> {
        let mut first_failure = None;
        loop {
            let reply = self.send(Method::GET, path, Bytes::new()).await;
            let has_failed = reply.as_ref().map_or(true, Reply::is_gateway_error);
            let now = self.env.clock.monotonic();
            if !has_failed || now - *first_failure.get_or_insert(now) >= self.timeout {
                return reply?.into_result();
            }
            self.env.clock.sleep(POLL_RETRY_INTERVAL).await;
        }
    }

    /// Sends a `POST` request with a JSON body.
    pub async fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.submit(path, body).await
    }

    /// Sends a `POST` request with a typed body.
    pub(crate) async fn submit(&self, path: &str, request: &impl Serialize) -> anyhow::Result<Value> {
        self.call(Method::POST, path, serde_json::to_vec(request)?.into()).await
    }

    /// Like [`AdminClient::submit`], with the status. Fails only if there is no response.
    pub(crate) async fn try_submit(
        &self,
        path: &str,
        request: &impl Serialize,
    ) -> anyhow::Result<(StatusCode, anyhow::Result<Value>)> {
        let reply = self.send(Method::POST, path, serde_json::to_vec(request)?.into()).await?;
        Ok((reply.response.status, reply.into_result()))
    }

    pub(crate) async fn delete(&self, path: &str) -> anyhow::Result<Value> {
        self.call(Method::DELETE, path, Bytes::new()).await
    }

    /// Repeats a rejected request if the token file has changed.
    async fn authorized(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Reply> {
        if self.token.current().is_none()
            && let Some(generated) = &self.generated
            && let Some(token) = generated.for_listener(&self.env, &self.transport, &self.base).await?
        {
            self.token.set(admin_bearer(token)?);
        }

        let token = self.token.current();
        let reply = self.prefixed(&method, path, &body).await?;
        let is_rejected = reply.response.status == StatusCode::UNAUTHORIZED;
        if is_rejected && self.token.renew(&self.env, token.as_ref()).await.unwrap_or(false) {
            return self.prefixed(&method, path, &body).await;
        }
        Ok(reply)
    }

    /// The path of the base URL, which a proxy removes, and on a client listener also `/__ds`.
    ///
    /// This asks before the first request, because a client listener would apply that request to a stream.
    async fn prefix(&self) -> anyhow::Result<&str> {
        if let Some(prefix) = self.prefix.get() {
            return Ok(prefix);
        }
        let given = self.base.path().trim_end_matches('/');
        let root = given.split_once(public_admin::PREFIX).map_or(given, |(root, _)| root);
        let public = format!("{root}{}", public_admin::PREFIX);
        let reply = self.fetch(&Method::GET, &format!("{public}{ACCESS_PATH}"), Bytes::new()).await?;
        let prefix = match reply.source {
            Source::PublicAdmin => public,
            Source::Streams => {
                // This fails unless a proxy sends `/admin/` to the admin listener.
                self.exchange(&Method::GET, &format!("{given}{ACCESS_PATH}"), Bytes::new()).await?;
                given.to_owned()
            }
            // No node has responded, so the next request asks again.
            Source::Other if reply.is_gateway_error() => return Ok(given),
            Source::Other => given.to_owned(),
        };
        Ok(self.prefix.get_or_init(|| prefix))
    }

    /// Sends a request below the prefix of the API.
    async fn prefixed(&self, method: &Method, path: &str, body: &Bytes) -> anyhow::Result<Reply> {
        let prefix = self.prefix().await?;
        let reply = self.exchange(method, &format!("{prefix}{path}"), body.clone()).await?;
        // `--admin NODE/admin` names the API itself.
        let is_missing = |reply: &Reply| reply.response.status == StatusCode::NOT_FOUND;
        let status = reply.response.status;
        // Through a proxy that removes the prefix, this is the node's `/health`.
        let health = async || self.exchange(&Method::GET, "/admin/health", Bytes::new()).await;
        if prefix == "/admin" && is_missing(&reply) && is_missing(&health().await?) {
            return self.exchange(method, path, body.clone()).await;
        }
        // A login page must not pass for a success.
        match &reply.foreign {
            Some(cause) if status.is_success() && path.starts_with("/admin/") => bail!("{cause}"),
            _ => Ok(reply),
        }
    }

    /// Fails if the request has reached a client listener instead of the admin API.
    async fn exchange(&self, method: &Method, path: &str, body: Bytes) -> anyhow::Result<Reply> {
        let reply = self.fetch(method, path, body).await?;
        let is_probe = path.ends_with("/__ds/health") || path.ends_with("/__ds/ready");
        if reply.source == Source::Streams && !is_probe {
            bail!(
                "this is a client listener; pass the admin API with --admin URL (default port 4537), or start the \
                 node with --public-admin and pass its base URL"
            );
        }
        Ok(reply)
    }

    async fn fetch(&self, method: &Method, path: &str, body: Bytes) -> anyhow::Result<Reply> {
        let uri =
            Uri::builder().scheme(self.base.scheme()).authority(self.base.authority()).path_and_query(path);
        let mut request = Request::builder().method(method).uri(uri.build()?);
        if let Some(token) = self.token.current() {
            request = request.header(header::AUTHORIZATION, token);
        }
        if self.prefers_minimal {
            request = request.header("prefer", "return=minimal");
        }
        let response = self.transport.send(request.body(body)?).await.map_err(|it| remedy::admin(&it))?;
        let (head, body) = response.into_parts();
        let bytes = body.collect().await?.to_bytes();
        let body = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
        let foreign = explain_foreign(head.status, &head.headers, &bytes);
        Ok(Reply {
            response: Response { status: head.status, body },
            foreign,
            source: Source::of(&head.headers),
        })
    }
}

/// Unlike a stream token, the admin token may be any text that fits in a header.
fn admin_bearer(token: &str) -> anyhow::Result<HeaderValue> {
    Ok(HeaderValue::from_bytes(format!("Bearer {token}").as_bytes())?)
}

/// Decodes a response body. Print `--json` output from `body` itself: `T` drops a newer server's fields.
pub(crate) fn decode<T: DeserializeOwned>(body: &Value) -> anyhow::Result<T> {
    T::deserialize(body).context("unexpected response from the admin API")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{MockServer, write_response};
    use crate::paths;

    const PUBLIC: &str = "200 OK\r\nheadwater-api: admin";
    const STREAMS: &str = "404 X\r\naccess-control-expose-headers: stream-next-offset";

    /// Polls `/admin/x` at a base URL with this path. `script` has each expected target and the head of its response.
    async fn poll_at(path: &str, script: &[(&str, &str)]) -> anyhow::Result<Value> {
        let server = MockServer::start().await;
        let client =
            AdminClient::new(server.client_env(), &format!("node:4437{path}"), None, Roots::default())?;
        let serve = async {
            for (target, head) in script {
                let (connection, request) = server.accept().await;
                assert_eq!(request.split(' ').nth(1), Some(*target));
                write_response(connection, &format!("{head}\r\nconnection: close"), "").await;
            }
        };
        tokio::join!(client.poll("/admin/x"), serve).0
    }

    #[tokio::test(start_paused = true)]
    async fn a_public_api_is_found_below_a_proxys_prefix() {
        for path in ["/p", "/p/__ds/", "/p/__ds/admin"] {
            poll_at(path, &[("/p/__ds/admin/access", PUBLIC), ("/p/__ds/admin/x", PUBLIC)]).await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_public_api_is_found_after_a_proxy_error() {
        let failed = [("/__ds/admin/access", "502 X"), ("/admin/x", "502 X")];
        let found = [("/__ds/admin/access", PUBLIC), ("/__ds/admin/x", PUBLIC)];
        poll_at("", &[failed, found].concat()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_proxy_may_put_both_listeners_on_one_port() {
        let script = [("/__ds/admin/access", STREAMS), ("/admin/access", "200 OK"), ("/admin/x", "200 OK")];
        poll_at("", &script).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_rotated_token_file_is_read_again() {
        let server = MockServer::start().await;
        let env = server.client_env();
        let file = PathBuf::from("/etc/token");
        env.disk.create_dir_all(Path::new("/etc")).unwrap();
        env.disk.write_atomic(&file, b"old").unwrap();
        let client = AdminClient::new(env.clone(), "node:4437", Some(&file), Roots::default()).unwrap();
        env.disk.write_atomic(&file, b"new").unwrap();
        let serve = async { [server.respond("401 X", "").await, server.respond("200 OK", "").await] };
        let (_, [first, second]) =
            tokio::join!(async { client.delete("/admin/pins/1").await.unwrap() }, serve);
        assert!(first.contains("Bearer old") && second.contains("Bearer new"), "{first}{second}");
    }

    #[tokio::test(start_paused = true)]
    async fn polling_outlasts_a_proxy_error_but_not_a_nodes() {
        let server = MockServer::start().await;
        let client = server.admin_client();
        let serve = async {
            server.respond("502 X\r\ncontent-type: text/html", "<html>").await;
            server.respond("503 X", r#"{"detail":"no quorum"}"#).await
        };
        let (result, _) = tokio::join!(client.poll("/admin/nodes/1"), serve);
        assert_eq!(result.unwrap_err().to_string(), "no quorum");
    }

    #[tokio::test(start_paused = true)]
    async fn stream_names_are_not_normalized() {
        let server = MockServer::start().await;
        let client = server.admin_client();
        let path = paths::admin_stream("/../nodes/1");
        let (_, request) =
            tokio::join!(async { client.get(&path).await.unwrap() }, server.respond("200 OK", ""));
        assert!(request.starts_with("GET /admin/streams/../nodes/1 HTTP/1.1\r\n"), "{request}");
    }

    #[test]
    fn what_an_older_node_does_not_know_calls_for_an_upgrade() {
        // As release 0.2.0 words them.
        for (status, detail, is_too_old) in [
            (404, "unknown admin API path /admin/holds", true),
            (405, "method POST is not allowed for /admin/streams/admin/s/ttl: use GET", true),
            (400, "invalid JSON request body: unknown field `byte_rate`, expected one of `prefix`", true),
            (400, "unknown permission \"manage\": expected one of create, append", true),
            (404, "unknown admin API path /admin/typo/admin/holds", false),
            (405, "method PUT is not allowed for /admin/policies/activate: use POST", false),
            (422, "invalid configuration: unknown field `requir`", false),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let response = Response { status, body: serde_json::json!({ "detail": detail }) };
            let message = response.into_result().unwrap_err().to_string();

            assert!(message.contains(detail), "{message}");
            assert_eq!(message.starts_with("the node is too old"), is_too_old, "{message}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn errors_carry_the_most_specific_message() {
        let server = MockServer::start().await;
        let client = server.admin_client();
        for (head, body, message) in [
            ("409 Conflict", r#"{"title":"Conflict","detail":"busy\u001b"}"#, "busy\u{fffd}"),
            ("409 Conflict", r#"{"title":"Conflict"}"#, "Conflict"),
            (
                "401 X",
                r#"{"detail":"no"}"#,
                "no; pass the admin token with --token-file FILE or in HEADWATER_ADMIN_TOKEN. A node that was given \
                 none keeps its own in the file admin-token of its data directory",
            ),
            ("502 Bad Gateway", "<html>", "the admin API returned 502 Bad Gateway"),
            (
                "302 Found\r\nlocation: /login",
                "",
                "the admin API returned 302 Found: it redirects to /login; use that address unless it is a login page",
            ),
        ] {
            let (result, _) = tokio::join!(client.get("/health"), server.respond(head, body));
            assert_eq!(result.unwrap_err().to_string(), message);
        }
    }
}
