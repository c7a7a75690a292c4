//! Downloads a key set. Redirects are not followed.

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use headwater_env::{Connection, Env};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use rustls_platform_verifier::BuilderVerifierExt;
use std::pin::pin;
use std::sync::Arc;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use url::{Position, Url};

const MAX_BYTES: usize = 1 << 20;

pub async fn get(env: &Env, url: &Url) -> Result<Bytes> {
    let request = Request::get(&url[Position::BeforePath..Position::AfterQuery])
        .header(header::HOST, url.authority())
        .header(header::ACCEPT, "application/json")
        .header(header::USER_AGENT, concat!("headwater/", env!("CARGO_PKG_VERSION")))
        .body(Empty::<Bytes>::new())?;
    let socket = TokioIo::new(connect(env, url).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(socket).await?;
    let mut exchange = pin!(async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        ensure!(head.status == StatusCode::OK, "the server responded with {}", head.status);
        let body = Limited::new(body, MAX_BYTES).collect().await;
        Ok(body.map_err(|error| anyhow!("cannot read the response: {error}"))?.to_bytes())
    });
    tokio::select! {
        biased;
        body = &mut exchange => body,
        // The exchange reports a broken connection.
        _ = connection => exchange.await,
    }
}

async fn connect(env: &Env, url: &Url) -> Result<Box<dyn Connection>> {
    let (host, port) = url.host_str().zip(url.port_or_known_default()).context("the URL has no host")?;
    let socket = env.net.connect(&format!("{host}:{port}")).await?;
    if url.scheme() == "http" {
        return Ok(socket);
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?;
    let builder = env.blocking(move || builder.with_platform_verifier()).await;
    let config = builder.context("cannot load CA certificates; set SSL_CERT_FILE")?.with_no_client_auth();
    let name = host.trim_matches(['[', ']']).to_owned().try_into()?;
    Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(name, socket).await?))
}
