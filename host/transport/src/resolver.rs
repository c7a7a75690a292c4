//! Resolves the names of peers, and keeps reaching them while DNS fails, hangs or returns old addresses.

use headwater_node_env::{BoxFuture, Connection, Env, Listener, Net};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// How long a lookup or a new address may take before the previous result is tried.
const FALLBACK_DELAY: Duration = Duration::from_millis(200);
/// Shorter than the timeout of a connection, so that the error names the cause.
const FIRST_LOOKUP_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a failed lookup is reported. Names are resolved only for new connections.
const FAILURE_LIFETIME: Duration = Duration::from_secs(30);

/// A network that remembers the addresses of each host name.
pub struct Resolver {
    env: Env,
    hosts: Mutex<BTreeMap<String, Arc<Host>>>,
}

#[derive(Default)]
struct Host {
    /// Held during a lookup, so that a hanging resolver blocks one thread for each name.
    lookup: Arc<tokio::sync::Mutex<()>>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// The result of the last successful lookup.
    addresses: Vec<IpAddr>,
    /// The address of the last connection.
    connected: Option<IpAddr>,
    /// The monotonic time and the cause of the last failure, unless a lookup has succeeded since.
    failure: Option<(Duration, String)>,
}

impl Known {
    fn record_failure(&mut self, now: Duration, cause: String) {
        if self.failure.is_none() {
            tracing::warn!(cause, known_addresses = ?self.addresses, "failed to resolve the name of a peer");
        }
        self.failure = Some((now, cause));
    }
}

/// The host of `host:port`, unless it is an IP address.
pub fn host_name(address: &str) -> Option<&str> {
    let (host, _) = address.rsplit_once(':')?;
    address.parse::<SocketAddr>().is_err().then_some(host)
}

impl Resolver {
    /// Wraps the network of `env`.
    pub fn new(env: Env) -> Resolver {
        Resolver { env, hosts: Mutex::default() }
    }

    /// Why the name in `host:port` has recently failed to resolve.
    pub fn failure(&self, address: &str) -> Option<String> {
        let host = self.hosts.lock().get(host_name(address)?)?.clone();
        let (at, cause) = host.known.lock().failure.clone()?;
        (self.env.clock.monotonic() < at + FAILURE_LIFETIME).then_some(cause)
    }

    fn host(&self, name: &str) -> Arc<Host> {
        self.hosts.lock().entry(name.to_owned()).or_default().clone()
    }

    /// Returns the current addresses, or the previous ones if the lookup fails or is slow.
    async fn look_up(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        let host = self.host(name);
        if let Ok(lookup) = host.lookup.clone().try_lock_owned() {
            let env = self.env.clone();
            let host = host.clone();
            let name = name.to_owned();
            // In a task, so that a slow result still serves the next connection.
            tokio::spawn(async move {
                let result = env.net.resolve(&name).await;
                let mut known = host.known.lock();
                match result {
                    Ok(addresses) => (known.addresses, known.failure) = (addresses, None),
                    Err(error) => known.record_failure(env.clock.monotonic(), error.to_string()),
                }
                drop(lookup);
            });
        }

        let is_first = host.known.lock().addresses.is_empty();
        let timeout = if is_first { FIRST_LOOKUP_TIMEOUT } else { FALLBACK_DELAY };
        let has_timed_out = self.env.timeout(timeout, host.lookup.lock()).await.is_none();

        let mut known = host.known.lock();
        if has_timed_out && is_first {
            known.record_failure(
                self.env.clock.monotonic(),
                format!("cannot resolve {name}: the lookup timed out"),
            );
        }
        match &known.failure {
            Some((_, cause)) if known.addresses.is_empty() => Err(io::Error::other(cause.clone())),
            _ => Ok(known.addresses.clone()),
        }
    }

    /// Connects to the first address that accepts.
    async fn dial(&self, host: &Host, addresses: &[IpAddr], port: u16) -> io::Result<Box<dyn Connection>> {
        let mut last_error = io::Error::other("the name has no address");
        for &address in addresses {
            match self.env.net.connect(&SocketAddr::new(address, port).to_string()).await {
                Ok(connection) => {
                    host.known.lock().connected = Some(address);
                    return Ok(connection);
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    async fn connect_by_name(&self, name: &str, port: u16) -> io::Result<Box<dyn Connection>> {
        let host = self.host(name);
        let addresses = self.look_up(name).await?;
        let mut current = pin!(self.dial(&host, &addresses, port));
        // One of several DNS servers may still have the address that a peer has left.
        let previous = host.known.lock().connected.filter(|address| !addresses.contains(address));
        let Some(previous) = previous.map(|address| [address]) else { return current.await };
        let mut fallback = pin!(async {
            self.env.clock.sleep(FALLBACK_DELAY).await;
            self.dial(&host, &previous, port).await
        });
        tokio::select! {
            biased;
            result = &mut current => match result {
                Ok(connection) => Ok(connection),
                Err(error) => fallback.await.or(Err(error)),
            },
            result = &mut fallback => match result {
                Ok(connection) => Ok(connection),
                Err(_) => current.await,
            },
        }
    }
}

impl Net for Resolver {
    fn bind(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        self.env.net.bind(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        match host_name(address).zip(port) {
            Some((name, port)) => Box::pin(self.connect_by_name(name, port)),
            None => self.env.net.connect(address),
        }
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(self.look_up(host))
    }
}
