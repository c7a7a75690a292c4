//! Opens connections through [`Env`], with TLS for `https` URLs.

use futures_util::future::BoxFuture;
use headwater_env::Env;
use http::Uri;
use http::uri::Scheme;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls_platform_verifier::BuilderVerifierExt;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::{self, ClientConfig};
use tower::{BoxError, Service, ServiceExt, service_fn};
use url::Url;

const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Loaded on first use: plain HTTP must work on a machine without CA certificates.
static TLS_CONFIG: LazyLock<Result<Arc<ClientConfig>, rustls::Error>> = LazyLock::new(|| {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    Ok(Arc::new(
        builder.with_safe_default_protocol_versions()?.with_platform_verifier()?.with_no_client_auth(),
    ))
});

#[derive(Clone)]
pub struct Connector {
    env: Env,
    /// How long it took to establish the first connection.
    first_connection: Arc<OnceLock<Duration>>,
}

impl Connector {
    pub fn new(env: Env) -> Connector {
        Connector { env, first_connection: Arc::default() }
    }

    /// Whether this connector or a clone of it has established a connection.
    pub fn has_connected(&self) -> bool {
        self.first_connection.get().is_some()
    }
}

impl Service<Uri> for Connector {
    type Response = MaybeHttpsStream<TokioIo<Socket>>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Connector { env, first_connection } = self.clone();
        // A dead machine drops packets instead of refusing. The first connection calibrates for slow DNS.
        let timeout = first_connection.get().map_or(FIRST_CONNECT_TIMEOUT, |took| *took + CONNECT_TIMEOUT);
        let (clock, start) = (env.clock.clone(), env.clock.monotonic());
        Box::pin(async move {
            let stream = if uri.scheme() == Some(&Scheme::HTTPS) {
                let config = TLS_CONFIG.clone().map_err(|error| {
                    io::Error::other(format!("cannot load CA certificates: {error}; set SSL_CERT_FILE"))
                })?;
                let tcp = service_fn(move |uri| connect_tcp(env.clone(), uri, timeout));
                HttpsConnector::from((tcp, config)).oneshot(uri).await?
            } else {
                MaybeHttpsStream::Http(connect_tcp(env, uri, timeout).await?)
            };
            first_connection.get_or_init(|| clock.monotonic() - start);
            Ok(stream)
        })
    }
}

async fn connect_tcp(env: Env, uri: Uri, timeout: Duration) -> io::Result<TokioIo<Socket>> {
    // Unlike `Uri`, `Url` validates the port and knows each scheme's default.
    let url = Url::parse(&uri.to_string()).map_err(io::Error::other)?;
    let (host, port) = (url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(80));
    let connection = env.timeout(timeout, env.net.connect(&format!("{host}:{port}"))).await;
    Ok(TokioIo::new(Socket(connection.ok_or(io::ErrorKind::TimedOut)??)))
}

/// Implements hyper-util's [`Connection`] for an [`Env`] connection.
pub struct Socket(Box<dyn headwater_env::Connection>);

impl Connection for Socket {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
