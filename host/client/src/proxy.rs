//! Forward proxies, for networks that block direct connections.
//!
//! A direct connection is preferred. Proxy variables are often set for the internet alone, and a cluster on the
//! local network must stay reachable without an entry in `NO_PROXY`.

use crate::address::parse_url;
use crate::redirect::is_loopback;
use headwater_node_env::{Connection, Env};
use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::OnceCell;

/// Allows for one lost SYN.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_HEAD: usize = 16 << 10;

/// The configured proxies. The default has none. Clones share the decision whether to use them.
#[derive(Clone, Default)]
pub struct Proxies {
    matcher: Option<Arc<Matcher>>,
    is_direct: Arc<OnceCell<bool>>,
}

impl Proxies {
    /// Reads `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY`.
    pub fn from_env() -> Proxies {
        Proxies::new(Matcher::from_env())
    }

    pub(crate) fn new(matcher: Matcher) -> Proxies {
        Proxies { matcher: Some(Arc::new(matcher)), is_direct: Arc::default() }
    }

    /// The proxy to use for a URL. The first call that has one tests whether a direct connection works.
    pub async fn select(&self, env: &Env, uri: &Uri) -> Option<Intercept> {
        let proxy = self.matcher.as_ref()?.intercept(uri)?;
        let url = parse_url(&uri.to_string()).ok().filter(|url| !is_loopback(url))?;
        let address = format!("{}:{}", url.host_str()?, url.port_or_known_default()?);
        let test =
            || async { matches!(env.timeout(DIRECT_TIMEOUT, env.net.connect(&address)).await, Some(Ok(_))) };
        (!*self.is_direct.get_or_init(test).await).then_some(proxy)
    }
}

/// Connects to a proxy, and asks it for a tunnel to `target` if there is one.
pub async fn connect(env: &Env, proxy: &Intercept, target: Option<&str>) -> io::Result<Box<dyn Connection>> {
    let uri = proxy.uri();
    let open = async {
        let host = uri.host().filter(|_| uri.scheme_str() == Some("http"));
        let host = host.ok_or_else(|| io::Error::other("only http:// proxies are supported"))?;
        let mut socket = env.net.connect(&format!("{host}:{}", uri.port_u16().unwrap_or(80))).await?;
        if let Some(target) = target {
            open_tunnel(&mut socket, proxy, target).await?;
        }
        io::Result::Ok(socket)
    };
    open.await.map_err(|error| {
        io::Error::other(format!(
            "a direct connection failed, and so did the proxy {uri}: {error}; check the URL, HTTP_PROXY and HTTPS_PROXY"
        ))
    })
}

/// hyper-util's tunnel does not report the status, which tells a blocked port from an unknown host.
async fn open_tunnel(socket: &mut Box<dyn Connection>, proxy: &Intercept, target: &str) -> io::Result<()> {
    let credentials = proxy.basic_auth().and_then(|value| value.to_str().ok());
    let credentials =
        credentials.map(|value| format!("proxy-authorization: {value}\r\n")).unwrap_or_default();
    let headers = format!("host: {target}\r\nuser-agent: {}\r\n{credentials}", crate::transport::USER_AGENT);
    socket.write_all(format!("CONNECT {target} HTTP/1.1\r\n{headers}\r\n").as_bytes()).await?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < MAX_HEAD {
        head.push(socket.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head);
    match head.lines().next().and_then(|line| line.split_once(' ')).map_or("", |(_, status)| status) {
        status if status.starts_with('2') => Ok(()),
        status => Err(io::Error::other(format!("CONNECT {target} returned {status:?}"))),
    }
}
