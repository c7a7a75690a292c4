//! A cluster of `headwater serve` child processes, for `dev` and the benchmarks.
//!
//! Each child exits when its stdin pipe closes, so none outlives this process, even after SIGKILL.

mod free_ports;

use self::free_ports::FreePorts;
use crate::client::AdminClient;
use crate::dev::tls::DevCertificates;
use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use headwater_client::internal::Roots;
use headwater_client::{Builder, Client};
use headwater_node_env::Env;
use http::{Method, StatusCode};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, ChildStdin, Command};

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// The ID and listen addresses of a node.
pub(crate) struct LocalNode {
    pub id: u16,
    pub client: SocketAddr,
    pub admin: SocketAddr,
    peer: SocketAddr,
    /// The CA of a node that serves HTTPS.
    roots: Option<Roots>,
}

impl LocalNode {
    pub(crate) fn client_url(&self) -> String {
        format!("{}://{}", self.scheme(), self.client)
    }

    pub(crate) fn admin_url(&self) -> String {
        format!("{}://{}", self.scheme(), self.admin)
    }

    fn scheme(&self) -> &'static str {
        if self.roots.is_some() { "https" } else { "http" }
    }

    pub(crate) fn client_builder(&self, env: &Env) -> Builder {
        Client::builder(self.client_url()).env(env.clone()).roots(self.roots.clone().unwrap_or_default())
    }

    pub(crate) fn admin_client(&self, env: &Env) -> anyhow::Result<AdminClient> {
        AdminClient::new(env.clone(), &self.admin_url(), None, self.roots.clone().unwrap_or_default())
    }
}

pub(crate) struct LocalCluster {
    /// Absolute path of the cluster's directory.
    pub dir: PathBuf,
    pub nodes: Vec<LocalNode>,
    /// The process of each node, once started.
    pub children: Vec<Child>,
    /// Kept outside `children`, because `Child::wait` closes stdin.
    pipes: Vec<Option<ChildStdin>>,
    program: PathBuf,
    slots: Vec<u32>,
    serve_args: Vec<String>,
    memory_limit: Option<String>,
    certificates: Option<DevCertificates>,
    free_ports: FreePorts,
    env: Env,
}

impl LocalCluster {
    /// Assigns ports and prepares the directory, without starting any node.
    pub(crate) async fn prepare(
        env: &Env,
        dir: &Path,
        count: u16,
        port: u16,
    ) -> anyhow::Result<LocalCluster> {
        let nodes = assign_ports(count, port)?;
        check_ports(env, &nodes).await?;
        LocalCluster::new(env, dir, nodes, FreePorts::default())
    }

    /// Like [`prepare`](Self::prepare), with ports that the system chooses.
    pub(crate) fn prepare_on_free_ports(env: &Env, dir: &Path, count: u16) -> anyhow::Result<LocalCluster> {
        let mut ports = FreePorts::default();
        let mut nodes = Vec::new();
        for id in 1..=count {
            let client = ports.reserve()?;
            let admin = ports.reserve()?;
            let peer = ports.reserve()?;
            nodes.push(LocalNode { id, client, admin, peer, roots: None });
        }
        LocalCluster::new(env, dir, nodes, ports)
    }

    fn new(
        env: &Env,
        dir: &Path,
        nodes: Vec<LocalNode>,
        free_ports: FreePorts,
    ) -> anyhow::Result<LocalCluster> {
        Ok(LocalCluster {
            dir: prepare_dir(env, dir)?,
            nodes,
            children: Vec::new(),
            pipes: Vec::new(),
            program: std::env::current_exe().context("cannot locate the current executable")?,
            slots: Vec::new(),
            serve_args: Vec::new(),
            memory_limit: None,
            certificates: None,
            free_ports,
            env: env.clone(),
        })
    }

    /// Sets each node's slots. The last value applies to the remaining nodes; the default is 1.
    pub(crate) fn slots(self, slots: Vec<u32>) -> LocalCluster {
        LocalCluster { slots, ..self }
    }

    /// Sets each node's `--memory-limit`, unless the extra flags do.
    pub(crate) fn memory_limit(self, limit: String) -> LocalCluster {
        LocalCluster { memory_limit: Some(limit), ..self }
    }

    /// Sets extra flags for every node.
    pub(crate) fn serve_args(self, serve_args: Vec<String>) -> LocalCluster {
        LocalCluster { serve_args, ..self }
    }

    /// Uses TLS on all listeners, with certificates that are kept in the cluster's directory.
    pub(crate) fn enable_tls(&mut self) -> anyhow::Result<()> {
        let certificates = DevCertificates::prepare(&self.env, &self.dir.join("tls"))?;
        let roots = Roots::from_pem(&self.env.disk.read(&certificates.ca)?)?;
        for node in &mut self.nodes {
            node.roots = Some(roots.clone());
        }
        self.certificates = Some(certificates);
        Ok(())
    }

    /// The CA certificate, if the cluster uses TLS.
    pub(crate) fn ca_file(&self) -> Option<&Path> {
        self.certificates.as_ref().map(|certificates| &*certificates.ca)
    }

    /// Starts every node, without waiting for readiness.
    pub(crate) fn start(mut self) -> anyhow::Result<LocalCluster> {
        self.free_ports.share();
        for node in &self.nodes {
            let (child, pipe) = self.spawn(node)?;
            self.children.push(child);
            self.pipes.push(pipe);
        }
        Ok(self)
    }

    /// Waits for a killed node to exit, then starts it again.
    pub(crate) async fn restart(&mut self, index: usize) -> anyhow::Result<()> {
        self.children[index].wait().await?;
        (self.children[index], self.pipes[index]) = self.spawn(&self.nodes[index])?;
        Ok(())
    }

    /// Waits until every node is ready. Fails if one exits first.
    pub(crate) async fn wait_ready(&mut self) -> anyhow::Result<()> {
        for index in 0..self.children.len() {
            self.wait_node_ready(index).await?;
        }
        Ok(())
    }

    /// Waits until one node is ready. Fails if it exits first.
    pub(crate) async fn wait_node_ready(&mut self, index: usize) -> anyhow::Result<()> {
        let env = &self.env;
        let node = &self.nodes[index];
        let child = &mut self.children[index];
        let client = node.admin_client(env)?.timeout(Duration::from_secs(2));
        let started = env.clock.monotonic();
        let mut warned = false;

        loop {
            if let Some(status) = child.try_wait()? {
                bail!(
                    "node {} failed to start ({status}); see its log above. If another cluster is \
                     using this directory, choose a different --dir",
                    node.id
                );
            }

            match client.request(Method::GET, "/ready", Bytes::new()).await.map(|response| response.status) {
                Ok(StatusCode::OK) => break,
                Ok(StatusCode::BAD_REQUEST) => {
                    bail!("node {} requires TLS; use `headwater dev --tls` instead of --tls-cert", node.id)
                }
                _ => {}
            }

            let late = env.clock.monotonic().saturating_sub(started) > Duration::from_secs(60);
            if late && !std::mem::replace(&mut warned, true) {
                // Keep waiting: recovery can be slow, and a restart would repeat it.
                note!("node {} is not ready yet; set HEADWATER_LOG=info to see its progress", node.id);
            }
            env.clock.sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// The number of nodes whose exit has not been seen.
    pub(crate) fn running(&self) -> usize {
        self.children.iter().filter_map(Child::id).count()
    }

    /// Stops every node gracefully, and kills those that exceed the timeout.
    pub(crate) async fn stop(&mut self) {
        self.pipes.clear();
        let exits = futures_util::future::join_all(self.children.iter_mut().map(Child::wait));
        if self.env.timeout(SHUTDOWN_TIMEOUT, exits).await.is_none() {
            note!("shutdown timed out; killing the remaining nodes");
            self.kill().await;
        }
    }

    /// Kills every node, and waits until all have exited.
    pub(crate) async fn kill(&mut self) {
        futures_util::future::join_all(self.children.iter_mut().map(Child::kill)).await;
    }

    /// The data directory of a node.
    pub(crate) fn data_dir(&self, node: &LocalNode) -> PathBuf {
        self.dir.join(format!("node-{}", node.id))
    }

    /// A subcommand with the node's ID, data directory, store and cluster secret.
    pub(crate) fn command(&self, subcommand: &str, node: &LocalNode) -> anyhow::Result<Command> {
        let store = url::Url::from_directory_path(self.dir.join("store"))
            .map_err(|()| anyhow!("invalid store path"))?;
        let mut command = Command::new(&self.program);
        command
            .args([subcommand, "--node-id", &node.id.to_string(), "--store", store.as_str()])
            .arg("--data")
            .arg(self.data_dir(node))
            .arg("--cluster-secret-file")
            .arg(self.dir.join("secret"));
        Ok(command)
    }

    fn spawn(&self, node: &LocalNode) -> anyhow::Result<(Child, Option<ChildStdin>)> {
        let slots = self.slots.get(usize::from(node.id - 1)).or(self.slots.last()).copied().unwrap_or(1);
        let mut command = self.command("serve", node)?;
        command
            .args(["--slots", &slots.to_string()])
            .args(["--listen", &node.client.to_string()])
            .args(["--admin", &node.admin.to_string()])
            .args(["--peer", &node.peer.to_string()])
            .arg("--allow-loopback-webhooks")
            .arg("--exit-with-stdin");

        if node.id > 1 {
            command.args(["--join", &self.nodes[0].peer.to_string()]);
        }
        for (flag, file) in self.certificates.iter().flat_map(DevCertificates::flags) {
            command.arg(flag).arg(file);
        }
        if let Some(limit) = &self.memory_limit {
            command.env("HEADWATER_MEMORY_LIMIT", limit);
        }
        command.args(&self.serve_args);

        // Per-node settings must not be inherited by every node.
        for name in [
            "CONFIG",
            "NODE_ID",
            "DATA",
            "STORE",
            "LISTEN",
            "ADVERTISE",
            "ADVERTISE_NAMED",
            "ADMIN",
            "PEER",
            "ADVERTISE_PEER",
            "JOIN",
            "AUTO_RESTORE",
            "SINGLE",
            "ADMIN_TOKEN",
            "ADMIN_READ_TOKEN",
            "SLOTS",
        ] {
            command.env_remove(format!("HEADWATER_{name}"));
        }
        if std::env::var_os("HEADWATER_ALLOW_LISTING").is_none() {
            command.env("HEADWATER_ALLOW_LISTING", "true");
        }
        if std::env::var_os("HEADWATER_LOG").is_none() {
            command.env("HEADWATER_LOG", "warn,openraft=off");
        }

        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().with_context(|| format!("cannot start node {}", node.id))?;
        if let Some(stderr) = child.stderr.take() {
            tokio::spawn(forward_log(node.id, stderr));
        }
        let pipe = child.stdin.take();
        Ok((child, pipe))
    }
}

/// Assigns IDs and listen addresses.
fn assign_ports(count: u16, port: u16) -> anyhow::Result<Vec<LocalNode>> {
    if count > 100 || port == 0 || port.checked_add(200 + count).is_none() {
        bail!("invalid --port {port} for {count} nodes: must be from 1 to {}", u16::MAX - 200 - count);
    }
    let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let node = |i| LocalNode {
        id: i + 1,
        client: loopback(port + i),
        admin: loopback(port + 100 + i),
        peer: loopback(port + 200 + i),
        roots: None,
    };
    Ok((0..count).map(node).collect())
}

/// Reports a port conflict before any node is started.
async fn check_ports(env: &Env, nodes: &[LocalNode]) -> anyhow::Result<()> {
    for node in nodes {
        for (listener, address) in [("clients", node.client), ("admin", node.admin), ("peers", node.peer)] {
            if let Err(e) = env.net.bind(address).await {
                let port = address.port();
                let id = node.id;
                bail!(
                    "cannot bind port {port} (node {id}, {listener}): {e}. Free it or choose another --port"
                );
            }
        }
    }
    Ok(())
}

/// Creates `dir` and the cluster secret if needed. Returns the absolute path of `dir`.
fn prepare_dir(env: &Env, dir: &Path) -> anyhow::Result<PathBuf> {
    let dir = std::path::absolute(dir).with_context(|| format!("cannot resolve {}", dir.display()))?;
    if dir.to_str().is_none() {
        bail!("{} cannot be used in a store URL: the path is not valid UTF-8", dir.display());
    }
    env.disk.create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let secret = dir.join("secret");
    if env.disk.read(&secret).is_err() {
        let random = format!("{:032x}{:032x}\n", env.entropy.u128(), env.entropy.u128());
        env.disk
            .write_secret(&secret, random.as_bytes())
            .with_context(|| format!("cannot write {}", secret.display()))?;
    }
    Ok(dir)
}

/// Copies a node's log to stderr, prefixed with its ID.
async fn forward_log(id: u16, stderr: impl AsyncRead + Unpin) {
    let mut lines = BufReader::new(stderr).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        note!("node {id} | {line}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_offset_by_node_index() {
        let nodes = assign_ports(3, 4437).unwrap();
        let ports: Vec<_> =
            nodes.iter().map(|n| (n.id, n.client.port(), n.admin.port(), n.peer.port())).collect();
        assert_eq!(ports, [(1, 4437, 4537, 4637), (2, 4438, 4538, 4638), (3, 4439, 4539, 4639)]);
        assert!(assign_ports(3, 65_500).is_err());
        assert!(assign_ports(1, 0).is_err());
    }
}
