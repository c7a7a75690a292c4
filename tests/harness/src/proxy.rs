//! A TCP proxy in front of one node's peer listener. It can delay traffic, or cut the node off from some or all
//! peers, either with a reset or silently, as when a cable is pulled.
//!
//! All nodes share one address, so a cut of one node identifies callers through the kernel's socket table.

use crate::sockets;
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Maps process ids to node ids.
#[derive(Clone, Default)]
pub struct Sources(Arc<Mutex<BTreeMap<u32, u64>>>);

impl Sources {
    pub(crate) fn add(&self, pid: u32, node: u64) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(pid, node);
    }

    pub(crate) fn remove(&self, pid: u32) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&pid);
    }

    /// The node whose process connected from port `from` to port `to`.
    pub(crate) fn of_connection(&self, from: u16, to: u16) -> Option<u64> {
        let inode =
            sockets::inode_of_connection(from, to).expect("cutting off a node needs Linux's sock_diag")?;
        let pids = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        pids.into_iter().find(|(pid, _)| sockets::is_open_in(*pid, inode)).map(|(_, node)| node)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Rules {
    cut_all: bool,
    cut_from: BTreeSet<u64>,
    reset: bool,
    delay: Duration,
}

/// The proxy in front of one node's peer listener.
pub struct PeerProxy {
    address: SocketAddr,
    rules: watch::Sender<Rules>,
    affected: Arc<AtomicU64>,
    target: Arc<AtomicU16>,
    task: JoinHandle<()>,
}

impl PeerProxy {
    /// Listens on a free port and relays to the port `target`.
    pub async fn start(target: u16, sources: Sources) -> Result<PeerProxy> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let (rules, _) = watch::channel(Rules::default());
        let (sender, affected) = (rules.clone(), Arc::new(AtomicU64::new(0)));
        let (counter, target) = (affected.clone(), Arc::new(AtomicU16::new(target)));
        let current = target.clone();
        let task = tokio::spawn(async move {
            while let Ok((stream, peer)) = listener.accept().await {
                let (rules, sources, affected) = (sender.subscribe(), sources.clone(), counter.clone());
                let target = current.load(Ordering::Relaxed);
                tokio::spawn(async move {
                    let ports = (peer.port(), address.port());
                    let connection = Connection { sources, ports, source: None, rules, affected };
                    // The two endpoints handle connection errors themselves.
                    let _ = relay(stream, target, connection).await;
                });
            }
        });
        Ok(PeerProxy { address, rules, affected, target, task })
    }

    /// The URL for the node to advertise.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The port that it listens on.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Blocks all connections.
    pub fn cut_all(&self) {
        self.rules.send_modify(|rules| rules.cut_all = true);
    }

    /// Blocks the connections from one node.
    pub fn cut_from(&self, node: u64) {
        self.rules.send_modify(|rules| {
            rules.cut_from.insert(node);
        });
    }

    /// Relays new connections to another port, as a changed DNS record does. Existing ones stay.
    pub fn retarget(&self, port: u16) {
        self.target.store(port, Ordering::Relaxed);
    }

    /// Makes cuts reset connections instead of stalling them.
    pub fn reset_when_cut(&self) {
        self.rules.send_modify(|rules| rules.reset = true);
    }

    /// Delays every chunk of data.
    pub fn delay(&self, delay: Duration) {
        self.rules.send_modify(|rules| rules.delay = delay);
    }

    /// How often a cut or a delay has affected a connection.
    pub fn affected(&self) -> u64 {
        self.affected.load(Ordering::Relaxed)
    }

    /// Ends all cuts and delays.
    pub fn clear(&self) {
        self.rules.send_replace(Rules::default());
    }
}

impl Drop for PeerProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// One connection and the rules that apply to it.
#[derive(Clone)]
struct Connection {
    sources: Sources,
    ports: (u16, u16),
    source: Option<u64>,
    rules: watch::Receiver<Rules>,
    affected: Arc<AtomicU64>,
}

async fn relay(near: TcpStream, target: u16, mut connection: Connection) -> Result<()> {
    if !connection.is_open().await {
        return Ok(());
    }
    let far = TcpStream::connect((Ipv4Addr::LOCALHOST, target)).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let (near_read, near_write) = near.into_split();
    let (far_read, far_write) = far.into_split();
    tokio::select! {
        _ = pump(near_read, far_write, connection.clone()) => {}
        _ = pump(far_read, near_write, connection) => {}
    }
    Ok(())
}

async fn pump(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    mut connection: Connection,
) {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let read = tokio::select! {
            read = from.read(&mut buffer) => read,
            changed = connection.rules.changed() => match changed {
                Ok(()) if connection.is_open().await => continue,
                _ => return,
            },
        };
        let Ok(length @ 1..) = read else { return };
        if !connection.is_open().await {
            return;
        }
        let delay = connection.rules.borrow().delay;
        if !delay.is_zero() {
            connection.affected.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(delay).await;
        }
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}

impl Connection {
    /// Waits while the connection is cut. Returns false if it must be closed instead.
    async fn is_open(&mut self) -> bool {
        loop {
            {
                let now = self.rules.borrow_and_update();
                // The search reads every descriptor of the nodes, so it waits until a rule needs it.
                if self.source.is_none() && !now.cut_from.is_empty() {
                    self.source = self.sources.of_connection(self.ports.0, self.ports.1);
                }
                if !now.cut_all && !self.source.is_some_and(|node| now.cut_from.contains(&node)) {
                    return true;
                }
                self.affected.fetch_add(1, Ordering::Relaxed);
                if now.reset {
                    return false;
                }
            }
            if self.rules.changed().await.is_err() {
                return false;
            }
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
#[path = "proxy_test.rs"]
mod tests;
