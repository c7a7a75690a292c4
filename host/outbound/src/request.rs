//! One HTTP/1.1 request on its own connection.

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use headwater_node_env::{BoxFuture, Connection, Env};
use http::{HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use std::pin::pin;
use url::{Position, Url};

const MAX_RESPONSE_BYTES: usize = 1 << 20;
const USER_AGENT: HeaderValue = HeaderValue::from_static(concat!("headwater/", env!("CARGO_PKG_VERSION")));

/// Sends `request` to `url` on a new connection. Any status but 2xx is an error, so redirects are not followed.
/// The caller sets the timeout.
pub fn send<'a>(
    env: &'a Env,
    url: &'a Url,
    mut request: Request<Bytes>,
) -> BoxFuture<'a, Result<Response<Bytes>>> {
    Box::pin(async move {
        *request.uri_mut() = url[Position::BeforePath..Position::AfterQuery].parse()?;
        request.headers_mut().insert(header::HOST, url.authority().try_into()?);
        let connection = connect(env, url).await?;
        exchange(connection, request, read_response).await
    })
}

/// Sends `request` on a connection that the caller opened, and passes the response to `read`. The connection
/// closes when `read` returns.
pub async fn exchange<T, E, F>(
    connection: Box<dyn Connection>,
    mut request: Request<Bytes>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<T, E>
where
    E: From<hyper::Error>,
    F: Future<Output = Result<T, E>>,
{
    request.headers_mut().insert(header::USER_AGENT, USER_AGENT);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(connection)).await?;
    let mut response = pin!(async {
        let response = sender.send_request(request.map(Full::new)).await?;
        read(response).await
    });
    tokio::select! {
        biased;
        response = &mut response => response,
        // The response reports a broken connection.
        _ = connection => response.await,
    }
}

async fn read_response(response: Response<Incoming>) -> Result<Response<Bytes>> {
    let (head, body) = response.into_parts();
    ensure!(head.status.is_success(), "the server responded with {}", head.status);
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
    let body = body.map_err(|error| anyhow!("cannot read the response: {error}"))?;
    Ok(Response::from_parts(head, body.to_bytes()))
}

async fn connect(env: &Env, url: &Url) -> Result<Box<dyn Connection>> {
    let (host, port) = url.host_str().zip(url.port_or_known_default()).context("the URL has no host")?;
    let socket = env.net.connect(&format!("{host}:{port}")).await?;
    Ok(if url.scheme() == "http" { socket } else { crate::secure(env, host, socket).await? })
}
