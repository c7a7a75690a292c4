//! Opens connections through [`Env`], with TLS for `https` URLs.

use crate::address::parse_url;
use crate::progress::Progress;
use crate::proxy::{self, Proxies};
use crate::roots::Roots;
use crate::verifier::explain_tls;
use crate::{Error, ErrorKind, Result};
use headwater_node_env::{BoxFuture, Env};
use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls;
use tokio_rustls::rustls::pki_types::ServerName;
use tower::Service;

const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Opens connections.
#[derive(Clone)]
pub struct Connector {
    env: Env,
    roots: Roots,
    proxies: Proxies,
    /// How long it took to establish the first connection.
    first_connection: Arc<OnceLock<Duration>>,
}

impl Connector {
    /// Creates a connector that trusts `roots`.
    pub fn new(env: Env, roots: Roots) -> Connector {
        Connector { env, roots, proxies: Proxies::default(), first_connection: Arc::default() }
    }

    /// Connects through these proxies where that is necessary.
    #[must_use]
    pub fn with_proxies(self, proxies: Proxies) -> Connector {
        Connector { proxies, ..self }
    }

    /// The proxy that connections to this URL use.
    pub(crate) async fn proxy(&self, uri: &Uri) -> Option<Intercept> {
        self.proxies.select(&self.env, uri).await
    }

    /// Whether this connector or a clone of it has established a connection.
    pub(crate) fn has_connected(&self) -> bool {
        self.first_connection.get().is_some()
    }

    /// Connects to the server of a URL.
    pub async fn connect(&self, uri: &Uri) -> Result<TokioIo<Socket>> {
        // Unlike `Uri`, `Url` validates the port and knows each scheme's default.
        let url = parse_url(&uri.to_string())?;
        let host = url.host_str().unwrap_or_default();
        let port = url.port_or_known_default().unwrap_or(80);
        let mut tls = None;
        if url.scheme() == "https" {
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
                .map_err(|_| Error::input(format!("`{host}` is not a valid TLS server name")))?;
            tls = Some((TlsConnector::from(self.roots.config()?), name));
        }

        let address = format!("{host}:{port}");
        let proxy = self.proxy(uri).await;
        let connect = async {
            let tcp = match &proxy {
                Some(proxy) => {
                    proxy::connect(&self.env, proxy, tls.is_some().then_some(address.as_str())).await?
                }
                None => self.env.net.connect(&address).await?,
            };
            let is_proxied = proxy.is_some() && tls.is_none();
            let connection: Box<dyn headwater_node_env::Connection> = match tls {
                Some((connector, name)) => Box::new(connector.connect(name, tcp).await?),
                None => tcp,
            };
            io::Result::Ok(Socket { connection, is_proxied, progress: Progress::new(self.env.clock.clone()) })
        };

        // A dead machine drops packets instead of refusing. The first connection calibrates for slow DNS.
        let timeout = self.first_connection.get().map_or(FIRST_CONNECT_TIMEOUT, |it| *it + CONNECT_TIMEOUT);
        let start = self.env.clock.monotonic();
        let socket = self.env.timeout(timeout, connect).await;
        let socket = socket.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()));
        let socket = socket.map_err(|error| self.explain(&error))?;

        self.first_connection.get_or_init(|| self.env.clock.monotonic() - start);
        Ok(TokioIo::new(socket))
    }

    fn explain(&self, cause: &io::Error) -> Error {
        let never_connected = !self.has_connected();
        let error = match cause.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(cause) => explain_tls(cause),
            None if never_connected && cause.kind() == io::ErrorKind::ConnectionRefused => {
                Error::new(ErrorKind::Unreachable, "connection refused")
            }
            None => Error::new(ErrorKind::Unreachable, format!("the node is unreachable: {cause}")),
        };
        Error { io_kind: Some(cause.kind()), never_connected, ..error }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Socket>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.connect(&uri).await })
    }
}

/// Implements hyper-util's [`Connection`] for an [`Env`] connection.
pub struct Socket {
    connection: Box<dyn headwater_node_env::Connection>,
    /// Whether a proxy reads the requests.
    is_proxied: bool,
    progress: Progress,
}

impl Connection for Socket {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_proxied).extra(self.progress.clone())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.connection).poll_write(cx, buf);
        self.progress.record(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.connection).poll_write_vectored(cx, bufs);
        self.progress.record(result)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}
