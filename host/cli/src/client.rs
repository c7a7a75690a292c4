//! A small client of the admin API: one request, one connection, JSON back.
//!
//! Never retries: a person reads the answer. Errors carry what the node said (`detail` of a problem
//! document) instead of a bare status.

use super::table::plain;
use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use clap::Args;
use headwater_env::Env;
use headwater_node_server::secret;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;
use url::Url;

/// Where the admin API is, and how its output is written.
#[derive(Args, Clone, Debug)]
pub struct AdminArgs {
    /// Admin API of any node.
    #[arg(
        long = "admin",
        env = "HEADWATER_ADMIN_URL",
        value_name = "URL",
        default_value = "http://127.0.0.1:4537",
        global = true
    )]
    pub url: String,
    /// File with the token that the admin API asks for.
    #[arg(long = "token-file", env = "HEADWATER_ADMIN_TOKEN_FILE", value_name = "FILE", global = true)]
    pub token_file: Option<PathBuf>,
    /// Write JSON, for scripts.
    #[arg(long, env = "HEADWATER_JSON", global = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub json: bool,
}

/// A connection to the host of a URL. `another` is how to name another host, for who hears that nothing listens.
pub(super) async fn connect(
    env: &Env,
    url: &Url,
    another: Option<&str>,
) -> anyhow::Result<SendRequest<Full<Bytes>>> {
    let host = url.host_str().unwrap_or_default();
    let port = url.port_or_known_default().unwrap_or(80);
    let connection = env.net.connect(&format!("{host}:{port}")).await;
    let connection = connection.map_err(|error| match another {
        Some(another) if error.kind() == ErrorKind::ConnectionRefused => anyhow!(
            "nothing listens there. `headwater dev` starts a cluster on this machine; {another} of another"
        ),
        _ => error.into(),
    })?;
    let (sender, driver) = handshake(TokioIo::new(connection)).await?;
    tokio::spawn(driver);
    Ok(sender)
}

/// A client of one admin listener.
pub struct AdminClient {
    env: Env,
    base: Url,
    token: Option<String>,
    patience: Duration,
}

/// What a node answered.
pub struct Answer {
    /// The status.
    pub status: StatusCode,
    /// The body; `Null` when it has none or is no JSON.
    pub body: Value,
}

impl AdminClient {
    /// A client of the admin API that the flags name.
    pub fn new(env: Env, args: &AdminArgs) -> anyhow::Result<AdminClient> {
        let base = Url::parse(&args.url).with_context(|| format!("`{}` is not a URL", args.url))?;
        if base.scheme() != "http" || base.host().is_none() {
            bail!("`{}` is not the URL of an admin API: write http://HOST:PORT", args.url);
        }
        let token = match &args.token_file {
            Some(file) => Some(secret::read(&env, file)?),
            None => None,
        };
        Ok(AdminClient { env, base, token, patience: Duration::from_secs(30) })
    }

    /// Gives up after this time instead of 30 s.
    pub fn patience(mut self, patience: Duration) -> AdminClient {
        self.patience = patience;
        self
    }

    /// Sends a request and gives whatever came back.
    pub async fn request(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Answer> {
        let asked = format!("{method} {}{path}", self.base.as_str().trim_end_matches('/'));
        match self.env.timeout(self.patience, self.exchange(method, path, body)).await {
            Some(answer) => answer.with_context(|| asked),
            None => bail!("{asked}: no answer within {:?}", self.patience),
        }
    }

    /// Sends a request and gives the body of a success; anything else is an error with what the node said.
    pub async fn call(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Value> {
        let answer = self.request(method, path, body).await?;
        if answer.status.is_success() {
            return Ok(answer.body);
        }
        let text = |key: &str| answer.body.get(key).and_then(Value::as_str).map(plain);
        match text("detail").or_else(|| text("title")) {
            Some(why) => bail!("{why}"),
            None => bail!("the node answered {}", answer.status),
        }
    }

    /// `GET`.
    pub async fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.call(Method::GET, path, Bytes::new()).await
    }

    /// `POST` of a JSON value.
    pub async fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.call(Method::POST, path, Bytes::from(body.to_string())).await
    }

    async fn exchange(&self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Answer> {
        let mut sender = connect(&self.env, &self.base, Some("--admin URL names the admin API")).await?;
        let host = self.base.authority();
        let mut request = Request::builder().method(method).uri(path).header(header::HOST, host);
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let response = sender.send_request(request.body(Full::new(body))?).await?;
        // Any page may ask for streams, and none may ask here.
        if response.headers().contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN) {
            bail!(
                "clients of streams connect there. This command needs the admin API of a node: --admin URL, \
                 port 4537 unless it was given another"
            );
        }
        let status = response.status();
        let bytes = response.into_body().collect().await?.to_bytes();
        Ok(Answer { status, body: serde_json::from_slice(&bytes).unwrap_or(Value::Null) })
    }
}
