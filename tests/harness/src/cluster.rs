//! A cluster of real processes on this machine.

use crate::http::Client;
use crate::node::{self, Node, Settings, held};
use crate::proxy::{PeerProxy, Sources};
use crate::s3::StoreProxy;
use crate::tls::{self, Authority};
use crate::{eventually, ports, run};
use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// Which store the nodes share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// A directory, `file://`.
    File,
    /// MinIO behind a proxy that can inject faults, `s3://`.
    S3,
}

type Change = Box<dyn Fn(&mut Settings) + Send + Sync>;

/// Configures a cluster.
pub struct Builder {
    binary: PathBuf,
    nodes: u64,
    store: Store,
    peer_proxies: bool,
    tls: bool,
    admin_token: Option<&'static str>,
    change: Vec<Change>,
}

impl Builder {
    /// Sets the number of nodes. Ids start at 1, and the default is three nodes.
    pub fn nodes(mut self, nodes: u64) -> Self {
        self.nodes = nodes;
        self
    }

    /// Sets the store. The default is a directory.
    pub fn store(mut self, store: Store) -> Self {
        self.store = store;
        self
    }

    /// Puts a proxy in front of each peer listener, so that nodes can be partitioned.
    pub fn peer_proxies(mut self) -> Self {
        self.peer_proxies = true;
        self
    }

    /// Turns on TLS and peer TLS. URLs are then `https`, and [`Cluster::client`] and [`Node::command`] trust the
    /// cluster's CA. Other clients need [`Cluster::ca_file`].
    pub fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    /// Protects the admin API with `token`, which [`Cluster::client`] sends. [`Node::command`] does not.
    pub fn admin_token(mut self, token: &'static str) -> Self {
        self.admin_token = Some(token);
        self.each(move |settings| {
            settings.set_file("HEADWATER_ADMIN_TOKEN_FILE", token).expect("cannot write the admin token");
        })
    }

    /// Raises the eviction timeout so that a busy machine evicts no node. For tests that need no failover.
    pub fn slow_eviction(self) -> Self {
        self.env("HEADWATER_EVICT_AFTER", "20s")
    }

    /// Adds a flag to every node.
    pub fn arg(self, flag: &str, value: &str) -> Self {
        let (flag, value) = (flag.to_owned(), value.to_owned());
        self.each(move |settings| settings.args.extend([flag.clone(), value.clone()]))
    }

    /// Sets an environment variable on every node.
    pub fn env(self, name: &str, value: &str) -> Self {
        let (name, value) = (name.to_owned(), value.to_owned());
        self.each(move |settings| {
            settings.env.insert(name.clone(), value.clone());
        })
    }

    /// `--slots` of the nodes, in order of their ids.
    pub fn slots(self, slots: &'static [u32]) -> Self {
        self.each(move |settings| {
            settings.slots = usize::try_from(settings.id - 1).ok().and_then(|i| slots.get(i)).copied();
        })
    }

    /// Applies a change to the settings of every node.
    pub fn each(mut self, change: impl Fn(&mut Settings) + Send + Sync + 'static) -> Self {
        self.change.push(Box::new(change));
        self
    }

    /// Starts the nodes and waits until all are ready.
    pub async fn start(self) -> Result<Cluster> {
        let cluster = self.prepare().await?;
        cluster.start_all().await?;
        cluster.formed().await?;
        Ok(cluster)
    }

    /// Creates the cluster without starting its nodes.
    pub async fn prepare(self) -> Result<Cluster> {
        let dir = new_directory(&self.binary)?;
        let secret = dir.join("secret");
        node::write(&secret, "a secret of this test, long enough to be one\n")?;
        let (store_url, store_proxy) = match self.store {
            Store::File => {
                let path = dir.join("store");
                fs::create_dir_all(&path)?;
                (format!("file://{}", path.display()), None)
            }
            Store::S3 => (crate::minio::STORE_URL.to_owned(), Some(StoreProxy::with_server(&dir).await?)),
        };
        let authority = self.tls.then(|| Authority::new("test cluster")).transpose()?;
        let client = match &authority {
            Some(authority) => {
                node::write(&tls::ca_file(&dir), &authority.pem())?;
                Client::trusting(&authority.pem(), false)?
            }
            None => Client::new(),
        };
        let client = match self.admin_token {
            Some(token) => client.with_token(token)?,
            None => client,
        };
        let mut cluster = Cluster {
            binary: self.binary,
            dir,
            secret,
            store_url,
            client,
            authority,
            sources: Sources::default(),
            nodes: Vec::new(),
            peer_proxies: BTreeMap::new(),
            with_peer_proxies: self.peer_proxies,
            change: self.change,
            store_proxy,
        };
        for id in 1..=self.nodes {
            cluster.add(id).await?;
        }
        Ok(cluster)
    }
}

/// A cluster under test.
pub struct Cluster {
    binary: PathBuf,
    dir: PathBuf,
    secret: PathBuf,
    store_url: String,
    client: Client,
    authority: Option<Authority>,
    sources: Sources,
    nodes: Vec<Node>,
    peer_proxies: BTreeMap<u64, PeerProxy>,
    with_peer_proxies: bool,
    change: Vec<Change>,
    store_proxy: Option<StoreProxy>,
}

impl Cluster {
    /// Configures a cluster of three nodes that run `binary`, usually `env!("CARGO_BIN_EXE_headwater")`.
    pub fn builder(binary: &str) -> Builder {
        Builder {
            binary: PathBuf::from(binary),
            nodes: 3,
            store: Store::File,
            peer_proxies: false,
            tls: false,
            admin_token: None,
            change: Vec::new(),
        }
    }

    /// The HTTP client of this cluster.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The CA of a cluster with [`Builder::tls`].
    pub fn authority(&self) -> Result<&Authority> {
        self.authority.as_ref().context("this cluster has no TLS")
    }

    /// The file with that CA's certificate.
    pub fn ca_file(&self) -> PathBuf {
        tls::ca_file(&self.dir)
    }

    /// The directory that holds the cluster's data directories, store and logs.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The store's URL.
    pub fn store_url(&self) -> &str {
        &self.store_url
    }

    /// The directory behind a `file://` store.
    pub fn store_dir(&self) -> PathBuf {
        self.dir.join("store")
    }

    /// The proxy in front of an `s3://` store.
    pub fn store_proxy(&self) -> Result<&StoreProxy> {
        self.store_proxy.as_ref().context("this cluster's store has no proxy")
    }

    /// The proxy in front of a node's peer listener.
    pub fn peer_proxy(&self, id: u64) -> Result<&PeerProxy> {
        self.peer_proxies.get(&id).context("this cluster's peers have no proxies")
    }

    /// Partitions one node from all others, in both directions.
    pub fn isolate(&self, id: u64) -> Result<()> {
        for (owner, proxy) in &self.peer_proxies {
            if *owner == id { proxy.cut_all() } else { proxy.cut_from(id) }
        }
        ensure!(!self.peer_proxies.is_empty(), "this cluster's peers have no proxies");
        Ok(())
    }

    /// Blocks this node's requests to its peers. Their requests and its responses still get through.
    pub fn mute(&self, id: u64) -> Result<()> {
        ensure!(!self.peer_proxies.is_empty(), "this cluster's peers have no proxies");
        self.peer_proxies.iter().filter(|(owner, _)| **owner != id).for_each(|(_, proxy)| proxy.cut_from(id));
        Ok(())
    }

    /// Ends all partitions and delays between nodes.
    pub fn heal(&self) {
        self.peer_proxies.values().for_each(PeerProxy::clear);
    }

    /// All nodes.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The ids of all nodes.
    pub fn ids(&self) -> Vec<u64> {
        self.nodes.iter().map(Node::id).collect()
    }

    /// The nodes whose process is running.
    pub fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_running())
    }

    /// One node.
    pub fn node(&self, id: u64) -> &Node {
        self.nodes.iter().find(|node| node.id() == id).expect("a node of this cluster")
    }

    /// The URL of a stream at one node.
    pub fn url(&self, id: u64, path: &str) -> String {
        self.node(id).url(path)
    }

    /// Adds a node without starting it.
    pub async fn add(&mut self, id: u64) -> Result<&Node> {
        let settings = self.settings(id, &format!("node-{id}")).await?;
        let node = self.make(settings);
        self.nodes.push(node);
        Ok(self.node(id))
    }

    /// A second process with the same node id, and its own ports and data directory. It is not in [`Cluster::nodes`].
    pub async fn twin(&self, id: u64) -> Result<Node> {
        let settings = Settings {
            port: ports::reserve(),
            admin_port: ports::reserve(),
            peer_port: ports::reserve(),
            advertise_peer: None,
            data: self.dir.join(format!("twin-{id}")),
            join: self.joins(),
            ..self.node(id).settings()
        };
        Ok(self.make(settings))
    }

    fn make(&self, settings: Settings) -> Node {
        let (binary, secret) = (self.binary.clone(), self.secret.clone());
        Node::new(binary, &self.dir, secret, settings, self.client.clone(), self.sources.clone())
    }

    fn joins(&self) -> Vec<String> {
        self.nodes.first().map(Node::peer_url).into_iter().collect()
    }

    async fn settings(&mut self, id: u64, name: &str) -> Result<Settings> {
        let peer_port = ports::reserve();
        let advertise_peer = if self.with_peer_proxies {
            let proxy = PeerProxy::start(peer_port, self.sources.clone()).await?;
            let url = proxy.url();
            self.peer_proxies.insert(id, proxy);
            Some(url)
        } else {
            None
        };
        let mut settings = Settings {
            id,
            binary: None,
            port: ports::reserve(),
            admin_port: ports::reserve(),
            peer_port,
            advertise_peer,
            data: self.dir.join(name),
            store: self.store_url.clone(),
            join: self.joins(),
            slots: None,
            args: Vec::new(),
            env: self.store_proxy.as_ref().map(|proxy| proxy.environment(id)).unwrap_or_default(),
        };
        if let Some(authority) = &self.authority {
            settings.set_tls(&authority.issue()?)?;
            settings.set_peer_tls(&authority.issue()?, &authority.pem())?;
        }
        for change in &self.change {
            change(&mut settings);
        }
        Ok(settings)
    }

    /// Starts all stopped nodes and waits until all are ready.
    pub async fn start_all(&self) -> Result<()> {
        for node in self.nodes.iter().filter(|node| !node.is_running()) {
            node.spawn()?;
        }
        for node in &self.nodes {
            node.wait_ready().await?;
        }
        Ok(())
    }

    /// Waits until a new cluster can lose a node: three nodes vote, or all if there are fewer, and every node
    /// has applied that membership change. Until then, the old majority of two is also required.
    pub async fn formed(&self) -> Result<()> {
        let voters = self.nodes.len().min(3);
        eventually("the voters", || async {
            for node in &self.nodes {
                let view = node.admin().cluster().await?;
                let found = view["voters"].as_array().map_or(0, Vec::len);
                ensure!(found >= voters, "node {} sees {found} voters", node.id());
            }
            let mut ends = Vec::new();
            for node in &self.nodes {
                for name in ["headwater_raft_last_log", "headwater_raft_applied"] {
                    ends.push(node.admin().metric(name).await?);
                }
            }
            let settled = ends.windows(2).all(|pair| (pair[0] - pair[1]).abs() < 0.5);
            ensure!(settled, "logs and states of the nodes end at {ends:?}");
            Ok(())
        })
        .await
    }

    /// Kills all nodes at once.
    pub async fn kill_all(&self) -> Result<()> {
        let nodes: Vec<&Node> = self.running().collect();
        for node in &nodes {
            node.send_kill()?;
        }
        for node in nodes {
            node.wait_exit(crate::wait::WAIT_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Assigns new ports to a stopped node.
    pub async fn move_addresses(&self, id: u64) -> Result<()> {
        let node = self.node(id);
        ensure!(
            !node.is_running() && !self.with_peer_proxies,
            "cannot change the ports of node {id}: it is running or has a proxy"
        );
        node.configure(|settings| {
            settings.port = ports::reserve();
            settings.admin_port = ports::reserve();
            settings.peer_port = ports::reserve();
        });
        Ok(())
    }

    /// Waits for a leader and returns its id.
    pub async fn leader(&self) -> Result<u64> {
        eventually("a leader", || async {
            let node = self.running().next().context("no node is running")?;
            node.admin().cluster().await?["leader"].as_u64().context("no leader")
        })
        .await
    }

    /// Creates a byte stream, with retries. Accepts an existing stream, because an attempt that got 503 may
    /// have created it.
    pub async fn ensure_stream(&self, url: &str) -> Result<()> {
        eventually(&format!("a create of {url}"), || async {
            let response = self.client.put(url).content_type("application/octet-stream").follow().await?;
            ensure!(response.status.is_success(), "{}", response.describe());
            Ok(())
        })
        .await
    }

    /// The owner of a stream, according to the first running node.
    pub async fn owner(&self, stream: &str) -> Result<Option<u64>> {
        let node = self.running().next().context("no node is running")?;
        Ok(node.admin().stream(stream).await?["owner"].as_u64())
    }

    /// Waits until all running nodes report the same owner for an open or placed stream.
    pub async fn agreed_owner(&self, stream: &str) -> Result<u64> {
        eventually(&format!("one owner of {stream}"), || async {
            let mut owners = Vec::new();
            for node in self.running() {
                owners.push(node.admin().stream(stream).await?["owner"].as_u64());
            }
            match owners.split_first() {
                Some((Some(first), rest)) if rest.iter().all(|o| *o == Some(*first)) => Ok(*first),
                _ => bail!("the nodes report {owners:?}"),
            }
        })
        .await
    }

    /// Any other running node.
    pub fn other_than(&self, id: u64) -> Result<&Node> {
        self.running().find(|node| node.id() != id).context("no other node is running")
    }

    /// Checks that all running nodes have the same state, even while the log grows. Waits for an index at which
    /// every node has reported its digest, and returns it. Fails as soon as two digests for one index differ.
    pub async fn same_state(&self) -> Result<u64> {
        type Reported = BTreeMap<u64, BTreeMap<u64, String>>;
        let reported = Mutex::new(Reported::new());
        let compare = || async {
            for node in self.running() {
                let view = node.admin().cluster().await?;
                let index = view["applied_index"].as_u64().context("no applied index")?;
                let digest = view["state_digest"].as_str().context("no state digest")?.to_owned();
                held(&reported).entry(index).or_default().insert(node.id(), digest);
            }
            let reported = held(&reported);
            let differ =
                |digests: &BTreeMap<u64, String>| digests.values().collect::<BTreeSet<_>>().len() > 1;
            if let Some((index, digests)) = reported.iter().find(|(_, digests)| differ(digests)) {
                return Ok(Err(anyhow!("the states of the nodes differ at index {index}: {digests:?}")));
            }
            let from_all =
                |digests: &BTreeMap<u64, String>| self.running().all(|node| digests.contains_key(&node.id()));
            match reported.iter().rfind(|(_, digests)| from_all(digests)) {
                Some((index, _)) => Ok(Ok(*index)),
                None => {
                    bail!("the nodes have reported no common index; the last is {:?}", reported.keys().last())
                }
            }
        };
        eventually("all nodes to report their state at one index", compare).await?
    }

    /// Waits until all running nodes have applied the same entries, and checks that their digests match.
    /// Returns `GET /admin/cluster` of the first node.
    pub async fn settled(&self) -> Result<Value> {
        let views = eventually("all nodes at one index", || async {
            let mut views = Vec::new();
            for node in self.running() {
                views.push((node.id(), node.admin().cluster().await?));
            }
            let indexes: Vec<_> = views.iter().map(|(id, v)| (*id, v["applied_index"].as_u64())).collect();
            ensure!(indexes.iter().all(|(_, i)| i.is_some()), "no applied index: {indexes:?}");
            ensure!(indexes.windows(2).all(|pair| pair[0].1 == pair[1].1), "the nodes are at {indexes:?}");
            Ok(views)
        })
        .await?;
        let (_, first) = views.first().context("no node is running")?;
        for (id, view) in &views {
            let (own, others) = (&view["state_digest"], &first["state_digest"]);
            ensure!(own == others, "node {id} has the digest {own}, others have {others}");
            ensure!(!own.is_null(), "node {id} shows no digest");
        }
        Ok(first.clone())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.iter().for_each(Node::kill_now);
        run::ended(self.dir.clone());
    }
}

fn new_directory(binary: &Path) -> Result<PathBuf> {
    let target = binary.parent().and_then(Path::parent).context("the binary is in no target directory")?;
    run::create_directory(&target.join("tmp"), "cluster")
}
