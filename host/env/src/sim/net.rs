//! An in-memory network. Each direction of a connection has a task that delivers its bytes: it stalls
//! during a partition and applies the link's latency. A crash breaks the machine's connections.

use super::timeline::Timeline;
use crate::{BoxFuture, Connection, Listener, Net};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::futures::OwnedNotified;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::AbortHandle;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Link {
    cut: bool,
    delay: Duration,
    /// Applies to the connections that are opened in this direction.
    firewall: Firewall,
}

/// What happens to the connections that one machine opens to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Firewall {
    /// They work.
    #[default]
    Accept,
    /// They stall.
    Drop,
    /// They are reset, and new ones are refused.
    Reject,
}

type Incoming = (Box<dyn Connection>, SocketAddr);

#[derive(Default)]
struct State {
    /// Machines in order of first use. Machine `i` has the address 10.0.0.`i`.
    hosts: Vec<String>,
    links: BTreeMap<(String, String), watch::Sender<Link>>,
    listeners: BTreeMap<(String, u16), mpsc::UnboundedSender<Incoming>>,
    pumps: Vec<(String, String, AbortHandle)>,
    ports: u16,
    /// The current process of each machine. After a crash, earlier ones cannot use the network.
    processes: BTreeMap<String, u64>,
    /// Notified whenever a machine's process exits.
    exits: BTreeMap<String, Arc<Notify>>,
}

#[derive(Clone)]
pub(super) struct SimNet {
    state: Arc<Mutex<State>>,
    timeline: Arc<Timeline>,
}

impl SimNet {
    pub(super) fn new(timeline: Arc<Timeline>) -> SimNet {
        SimNet { state: Arc::default(), timeline }
    }

    pub(super) fn host(&self, name: &str) -> SimHost {
        let mut state = self.state.lock();
        state.ip(name);
        let process = state.processes.get(name).copied().unwrap_or_default();
        SimHost { net: self.clone(), name: name.to_owned(), process }
    }

    pub(super) fn set_cut(&self, from: &str, to: &str, cut: bool) {
        self.state.lock().link(from, to).send_modify(|link| link.cut = cut);
    }

    pub(super) fn set_delay(&self, from: &str, to: &str, delay: Duration) {
        self.state.lock().link(from, to).send_modify(|link| link.delay = delay);
    }

    pub(super) fn set_firewall(&self, from: &str, to: &str, firewall: Firewall) {
        let mut state = self.state.lock();
        state.link(from, to).send_modify(|link| link.firewall = firewall);
        state.abort(|a, b| firewall == Firewall::Reject && a == from && b == to);
    }

    pub(super) fn crash(&self, name: &str) {
        let mut state = self.state.lock();
        *state.processes.entry(name.to_owned()).or_default() += 1;
        state.listeners.retain(|(host, _), _| host != name);
        state.abort(|a, b| a == name || b == name);
    }

    pub(super) fn exit(&self, name: &str) {
        self.state.lock().exit(name).notify_waiters();
    }

    pub(super) fn reset(&self, x: &str, y: &str) {
        self.state.lock().abort(|a, b| (a == x && b == y) || (a == y && b == x));
    }
}

impl State {
    fn ip(&mut self, name: &str) -> IpAddr {
        let at = self.hosts.iter().position(|host| host == name).unwrap_or_else(|| {
            self.hosts.push(name.to_owned());
            self.hosts.len() - 1
        });
        IpAddr::V4(Ipv4Addr::new(10, 0, 0, u8::try_from(at + 1).unwrap_or(u8::MAX)))
    }

    fn resolve(&self, host: &str) -> Option<String> {
        if self.hosts.iter().any(|name| name == host) {
            return Some(host.to_owned());
        }
        let last: usize = host.strip_prefix("10.0.0.")?.parse().ok()?;
        self.hosts.get(last.checked_sub(1)?).cloned()
    }

    fn link(&mut self, from: &str, to: &str) -> &watch::Sender<Link> {
        self.links
            .entry((from.to_owned(), to.to_owned()))
            .or_insert_with(|| watch::channel(Link::default()).0)
    }

    fn exit(&mut self, name: &str) -> Arc<Notify> {
        self.exits.entry(name.to_owned()).or_default().clone()
    }

    fn abort(&mut self, which: impl Fn(&str, &str) -> bool) {
        self.pumps.retain(|(a, b, pump)| {
            let ends = which(a, b);
            if ends {
                pump.abort();
            }
            !ends && !pump.is_finished()
        });
    }
}

/// The network as one machine sees it.
pub(super) struct SimHost {
    net: SimNet,
    name: String,
    process: u64,
}

impl SimHost {
    fn check_alive(&self, state: &State) -> io::Result<()> {
        match state.processes.get(&self.name).copied().unwrap_or_default() == self.process {
            true => Ok(()),
            false => Err(io::Error::other("the process has exited")),
        }
    }
}

async fn pump(
    timeline: Arc<Timeline>,
    route: String,
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    mut link: watch::Receiver<Link>,
    mut opened_on: watch::Receiver<Link>,
    sender_exit: OwnedNotified,
) {
    let mut sender_exit = pin!(sender_exit);
    let mut buffer = Vec::with_capacity(64 << 10);
    loop {
        buffer.clear();
        let read = tokio::select! {
            biased;
            read = from.read_buf(&mut buffer) => read,
            () = &mut sender_exit => Ok(0),
        };
        let Ok(n) = read else { return };

        if opened_on.wait_for(|link| link.firewall != Firewall::Drop).await.is_err() {
            return;
        }
        let Ok(state) = link.wait_for(|link| !link.cut).await.map(|link| *link) else { return };
        if !state.delay.is_zero() {
            timeline.sleep(state.delay).await;
        }
        timeline.record(format_args!("net {route}"), &buffer);
        if n == 0 {
            let _ = to.shutdown().await;
            return;
        }
        if to.write_all(&buffer).await.is_err() {
            return;
        }
    }
}

impl Net for SimHost {
    fn bind(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let mut state = self.net.state.lock();
            self.check_alive(&state)?;
            let port = match address.port() {
                0 => {
                    state.ports += 1;
                    40_000 + state.ports
                }
                port => port,
            };
            let key = (self.name.clone(), port);
            if state.listeners.get(&key).is_some_and(|listener| !listener.is_closed()) {
                let text = format!("cannot listen on {address}: in use");
                return Err(io::Error::new(io::ErrorKind::AddrInUse, text));
            }
            let (sender, receiver) = mpsc::unbounded_channel();
            state.listeners.insert(key, sender);
            let local = SocketAddr::new(state.ip(&self.name), port);
            Ok(Box::new(SimListener { local, backlog: tokio::sync::Mutex::new(receiver) })
                as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        Box::pin(async move {
            let refused = |reason: &str| {
                io::Error::new(io::ErrorKind::ConnectionRefused, format!("{authority}: {reason}"))
            };
            let (host, port) = authority.rsplit_once(':').ok_or_else(|| refused("missing port"))?;
            let port: u16 = port.parse().map_err(|_| refused("invalid port"))?;
            let (remote, mut out, mut back) = {
                let mut state = self.net.state.lock();
                let remote = state.resolve(host).ok_or_else(|| refused("unknown host"))?;
                let out = state.link(&self.name, &remote).subscribe();
                let back = state.link(&remote, &self.name).subscribe();
                (remote, out, back)
            };

            // A cut link drops the handshake, so the caller waits as in a real partition.
            for link in [&mut out, &mut back] {
                let state = link.wait_for(|link| !link.cut).await.map(|link| *link);
                let delay = state.map_err(|_| refused("network is down"))?.delay;
                if !delay.is_zero() {
                    self.net.timeline.sleep(delay).await;
                }
            }
            let firewall =
                out.wait_for(|link| link.firewall != Firewall::Drop).await.map(|link| link.firewall);
            if !matches!(firewall, Ok(Firewall::Accept)) {
                return Err(refused("connection refused"));
            }

            let mut state = self.net.state.lock();
            self.check_alive(&state)?;
            let (mine, my_end) = duplex(64 << 10);
            let (theirs, their_end) = duplex(64 << 10);
            let from = SocketAddr::new(state.ip(&self.name), 1);
            let listener =
                state.listeners.get(&(remote.clone(), port)).ok_or_else(|| refused("connection refused"))?;
            listener.send((Box::new(theirs), from)).map_err(|_| refused("connection refused"))?;

            let (my_read, my_write) = split(my_end);
            let (their_read, their_write) = split(their_end);
            let timeline = &self.net.timeline;
            let local = &self.name;
            for pump in [
                pump(
                    timeline.clone(),
                    format!("{local} > {remote}:{port}"),
                    my_read,
                    their_write,
                    out.clone(),
                    out.clone(),
                    state.exit(local).notified_owned(),
                ),
                pump(
                    timeline.clone(),
                    format!("{remote}:{port} > {local}"),
                    their_read,
                    my_write,
                    back,
                    out,
                    state.exit(&remote).notified_owned(),
                ),
            ] {
                state.pumps.push((local.clone(), remote.clone(), timeline.spawn(pump)));
            }
            Ok(Box::new(mine) as Box<dyn Connection>)
        })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(async move {
            let mut state = self.net.state.lock();
            match state.resolve(host) {
                Some(name) => Ok(vec![state.ip(&name)]),
                None => Err(io::Error::new(io::ErrorKind::NotFound, format!("unknown host {host}"))),
            }
        })
    }
}

struct SimListener {
    local: SocketAddr,
    backlog: tokio::sync::Mutex<mpsc::UnboundedReceiver<Incoming>>,
}

impl Listener for SimListener {
    fn local(&self) -> SocketAddr {
        self.local
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Incoming>> {
        Box::pin(async move {
            match self.backlog.lock().await.recv().await {
                Some(incoming) => Ok(incoming),
                None => std::future::pending().await,
            }
        })
    }
}
