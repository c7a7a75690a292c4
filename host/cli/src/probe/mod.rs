//! `headwater probe`: a health check for images that have no HTTP client.

mod target;

pub(crate) use self::target::read_settings;

use self::target::Target;
use crate::credentials::CaArgs;
use crate::output::out;
use crate::remedy;
use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use headwater_client::internal::{Connector, Proxies, Roots, Transport, node_url};
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use headwater_node_tls::unverified_env;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Below the 5 s that many platforms allow a check, so that they record the cause.
const TIMEOUT: Duration = Duration::from_secs(4);
const MAX_BODY_BYTES: usize = 64 << 10;

/// Arguments of `headwater probe`.
#[derive(Args)]
pub(crate) struct ProbeArgs {
    /// What to ask the node.
    #[arg(value_enum)]
    probe: Probe,
    /// Client URL of the node. Defaults to HEADWATER_URL, unless the settings of `serve` select a listener.
    #[arg(long, value_name = "URL", value_parser = node_url)]
    url: Option<String>,
    /// The node's file of `serve --config`.
    #[arg(long, env = "HEADWATER_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    ca: CaArgs,
}

#[derive(Clone, Copy, ValueEnum)]
enum Probe {
    /// The process works. Use this for a check that can restart a container.
    Health,
    /// The node can serve clients. A standby cannot.
    Ready,
    /// The process has passed the checks of its start.
    Started,
}

impl Probe {
    fn path(self) -> &'static str {
        match self {
            Probe::Health => "/__ds/health",
            Probe::Ready => "/__ds/ready",
            Probe::Started => "/__ds/started",
        }
    }

    /// The `status` in the response of a node that passes.
    fn success(self) -> &'static str {
        match self {
            Probe::Health => "alive",
            Probe::Ready => "ready",
            Probe::Started => "started",
        }
    }
}

/// Asks a node once, and fails unless it passes.
pub(crate) async fn run(args: ProbeArgs, env: Env) -> Result<Exit> {
    let target = match &args.url {
        Some(url) => Target::Url(url.clone()),
        None => Target::find(&env, args.config.as_deref())?,
    };

    let result = env.timeout(TIMEOUT, check(&env, &args, &target)).await;
    let result = result.unwrap_or_else(|| Err(anyhow!("timed out after {TIMEOUT:?}")));
    let body = result.with_context(|| format!("GET {target}{}", args.probe.path()))?;
    out!("{body}");
    Ok(Exit::Done)
}

async fn check(env: &Env, args: &ProbeArgs, target: &Target) -> Result<Value> {
    let path = args.probe.path();
    let (status, body) = match target {
        Target::Url(url) => {
            let connector = Connector::new(env.clone(), args.ca.roots(env)?);
            get(connector.with_proxies(Proxies::from_env()), &format!("{url}{path}")).await?
        }
        Target::Local { address, has_tls } => get_local(env, *address, *has_tls, path).await?,
    };

    if status == StatusCode::OK && body["status"] == args.probe.success() {
        return Ok(body);
    }
    match (status, body["detail"].as_str()) {
        (StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_REQUEST, Some(detail)) => bail!("{detail}"),
        _ => bail!("unexpected response ({status}); check that this is the client port of a node"),
    }
}

async fn get_local(env: &Env, address: SocketAddr, has_tls: bool, path: &str) -> Result<(StatusCode, Value)> {
    let url = format!("http://{address}{path}");
    if !has_tls {
        let (status, body) = get(Connector::new(env.clone(), Roots::default()), &url).await?;
        // A node that got its certificate from a flag responds to plain HTTP with 400.
        if status != StatusCode::BAD_REQUEST {
            return Ok((status, body));
        }
    }
    get(Connector::new(unverified_env(env)?, Roots::default()), &url).await
}

/// Returns `Null` for a body that is not JSON.
async fn get(connector: Connector, url: &str) -> Result<(StatusCode, Value)> {
    let request = Request::get(url).body(Bytes::new())?;
    let response = Transport::new(connector).send(request).await.map_err(|error| remedy::probe(&error))?;

    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_BODY_BYTES).collect().await;
    let body = body.map_err(|error| anyhow!("cannot read the response: {error}"))?;
    Ok((status, serde_json::from_slice(&body.to_bytes()).unwrap_or_default()))
}
