//! Runs nodes of the current build in this process, on real files and loopback sockets.
//!
//! Fixtures contain the times and addresses of their recording. A sandbox therefore resumes the wall clock
//! at the recorded time, and refuses connections to anything but its own listeners.

use crate::fixtures::Release;
use anyhow::{Context, Result, ensure};
use flate2::read::GzDecoder;
use headwater_harness::postgres::{PASSWORD, Postgres};
use headwater_harness::{Client, eventually};
use headwater_node_env::{BoxFuture, Clock, Connection, Env, Listener, Net, faults};
use headwater_node_metadata::NodeId;
use headwater_node_server::config::LogFormat;
use headwater_node_server::{Components, Node, Settings};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use std::{fs, future, io};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::runtime::{Builder, Runtime};

/// Stands for the sandbox's directory.
pub const ROOT: &str = "{root}";

pub struct Sandbox {
    pub release: Release,
    root: TempDir,
    env: Env,
    net: Arc<PrivateNet>,
    frozen: Arc<OnceLock<Readings>>,
    /// Set if the recorded stores are tables.
    database: Option<Postgres>,
}

impl Sandbox {
    /// A directory with the released components and their scenarios.
    pub fn new(release: Release) -> Result<Sandbox> {
        headwater_node_cli::logging::init(LogFormat::Text);
        // The releases left streams on forbidden nodes, and transcripts inspect them there. A move would race with
        // those steps.
        ensure!(faults::set("evacuation.plan", "error"), "invalid fail point action");

        let root = tempfile::tempdir()?;
        for file in fs::read_dir(release.policies())? {
            let file = file?;
            fs::copy(file.path(), root.path().join(file.file_name()))?;
        }
        let mut env = Env::real();
        let net = Arc::new(PrivateNet { real: env.net, listeners: Mutex::default() });
        env.net = net.clone();
        Ok(Sandbox { release, root, env, net, frozen: Arc::default(), database: None })
    }

    /// Also unpacks a recorded data directory and its stores.
    pub async fn restore(release: Release, name: &str) -> Result<Sandbox> {
        let mut sandbox = Sandbox::new(release)?;
        let archive = fs::File::open(release.path(&format!("{name}.tar.gz")))?;
        tar::Archive::new(GzDecoder::new(archive)).unpack(sandbox.root())?;
        if let Ok(dump) = fs::read_to_string(sandbox.root().join("database.sql")) {
            fs::write(sandbox.root().join("password"), PASSWORD)?;
            let database = sandbox.database.insert(Postgres::start().await?);
            database.load(&dump).await?;
            if let Some(started) = release.database_started {
                database.load(&fake_start_time(started)).await?;
            }
        }
        let start_ms = fs::read_to_string(sandbox.root().join("time-ms"))?.parse()?;
        let real = sandbox.env.clock;
        let frozen = sandbox.frozen.clone();
        sandbox.env.clock = Arc::new(ResumedClock { start_ms, started: real.monotonic(), real, frozen });
        Ok(sandbox)
    }

    /// Stops the clocks that measure leases, so that a stall of this process ends none. Timers keep running.
    pub fn freeze_leases(&self) {
        let clock = &self.env.clock;
        let now = Readings { wall_ms: clock.wall_ms(), boot: clock.boot() };
        self.frozen.get_or_init(|| now);
    }

    pub fn root(&self) -> &Path {
        self.root.path()
    }

    pub fn store_url(&self) -> String {
        self.url("store")
    }

    /// The `--wal-store` flag, if the recording has a WAL store. Its URL differs from the recorded one.
    pub fn wal_store_flag(&self) -> Option<String> {
        let exists = self.database.is_some() || self.root().join("wal").exists();
        exists.then(|| format!("--wal-store={}", self.url("wal")))
    }

    fn url(&self, store: &str) -> String {
        let root = self.root().display();
        match &self.database {
            Some(database) => format!("{}&passfile={root}/password", database.url(store)),
            None => format!("file://{root}/{store}"),
        }
    }

    /// The current binary, with an empty environment.
    pub fn command(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
        command.current_dir(self.root()).env_clear().kill_on_drop(true);
        command
    }

    /// Runs a command that must succeed and returns its output.
    pub async fn cli(&self, args: &[&str]) -> Result<String> {
        let output = self.command().args(args).output().await?;
        ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Starts a node and waits until streams can be placed on it.
    pub async fn serve(&self, id: u16, configure: impl FnOnce(&mut Settings)) -> Result<Server> {
        let mut server = self.start(id, configure).await?;
        let node = server.node.take().context("the node is already running")?;
        let runtime = server.runtime.as_ref().context("the node was killed")?;
        runtime.spawn(async move { eprintln!("node {id} exited: {:?}", node.run(future::pending()).await) });
        let client = Client::new();
        eventually("the node to become ready", || async {
            client.get(server.url("/ready")).send().await?.expect(200)?;
            let view = server.parts.metadata.view();
            ensure!(view.reported(NodeId(id.into())).is_some(), "no load report");
            ensure!(view.unrecovered().next().is_none(), "a WAL is not recovered");
            ensure!(server.parts.policies.active().is_some(), "no active policy");
            Ok(())
        })
        .await?;
        Ok(server)
    }

    /// The settings of a node whose client, admin and peer listeners have these ports.
    fn settings(&self, id: u16, [client, admin, peer]: [u16; 3]) -> Result<Settings> {
        let own = format!(
            "--node-id={id} --listen=127.0.0.1:{client} --admin=127.0.0.1:{admin} --peer=127.0.0.1:{peer} \
             --allow-loopback-webhooks --evict-after=60s --voters=1"
        );
        let data = format!("--data={}/data-{id}", self.root().display());
        let store = format!("--store={}", self.store_url());
        let wal_store = self.wal_store_flag();
        let mut flags = Vec::from_iter(own.split(' '));
        flags.extend([data.as_str(), store.as_str()]);
        flags.extend(wal_store.as_deref());

        // A recording may name flags that its transcript depends on.
        let recorded = fs::read_to_string(self.root().join("flags")).unwrap_or_default();
        let recorded = recorded.replace(ROOT, &self.root().to_string_lossy());
        flags.extend(recorded.split_whitespace());

        // Releases up to 0.1.7 served any origin without `--auth`, and generated no admin token.
        if !flags.iter().any(|flag| ["--auth", "--single"].contains(flag)) {
            flags.push("--auth=none");
        }
        flags.push("--no-admin-token");

        let mut settings = Settings::from_flags(&flags)?;
        settings.cluster.cluster_secret_file = Some(self.root().join("secret")).filter(|file| file.exists());
        Ok(settings)
    }

    /// Starts a node's Raft member and listeners without registering a session.
    pub async fn start(&self, id: u16, configure: impl FnOnce(&mut Settings)) -> Result<Server> {
        let ports = [1, 2, 3].map(|listener| 10 * id + listener);
        let mut settings = self.settings(id, ports)?;
        configure(&mut settings);
        let lock = settings.node.data.join("lock");

        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        match runtime.spawn(headwater_node_server::start(settings, self.env.clone(), None)).await? {
            Ok(node) => {
                let (parts, net) = (node.parts().clone(), self.net.clone());
                Ok(Server { parts, node: Some(node), runtime: Some(runtime), net, ports, lock })
            }
            Err(error) => {
                runtime.shutdown_background();
                Err(error.into())
            }
        }
    }
}

/// A node on its own runtime. Dropping it kills the node.
pub struct Server {
    pub parts: Arc<Components>,
    node: Option<Node>,
    runtime: Option<Runtime>,
    net: Arc<PrivateNet>,
    ports: [u16; 3],
    lock: PathBuf,
}

impl Server {
    /// The base URLs of the client, admin and peer listeners.
    pub fn urls(&self) -> [String; 3] {
        self.ports.map(|port| format!("http://{}", self.net.listeners()[&port]))
    }

    /// The URL of a path on the client or admin listener, whichever serves it.
    pub fn url(&self, path: &str) -> String {
        let [client, admin, _] = self.urls();
        let is_admin = ["/admin", "/health", "/ready", "/metrics"].iter().any(|root| path.starts_with(root));
        format!("{}{path}", if is_admin { admin } else { client })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.net.listeners().retain(|port, _| !self.ports.contains(port));
        let runtime = self.runtime.take();
        // Dropping a runtime waits for its tasks to stop, which tokio forbids in async code.
        let _ = std::thread::spawn(move || drop(runtime)).join();
        // Unlike a killed process, a dropped node may leave its files open and locked.
        let _ = fs::remove_file(&self.lock);
    }
}

struct PrivateNet {
    real: Arc<dyn Net>,
    /// Bound addresses by configured port. The configured port is only a name; the kernel picks the real one.
    listeners: Mutex<BTreeMap<u16, String>>,
}

impl PrivateNet {
    fn listeners(&self) -> MutexGuard<'_, BTreeMap<u16, String>> {
        self.listeners.lock().expect("no panic while the lock is held")
    }
}

impl Net for PrivateNet {
    fn bind(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = self.real.bind(SocketAddr::new(address.ip(), 0)).await?;
            self.listeners().insert(address.port(), listener.local().to_string());
            Ok(listener)
        })
    }

    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        if self.listeners().values().any(|own| own == authority) {
            return self.real.connect(authority);
        }
        Box::pin(future::ready(Err(io::ErrorKind::ConnectionRefused.into())))
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(future::ready(host.parse().map(|ip| vec![ip]).map_err(io::Error::other)))
    }
}

struct Readings {
    wall_ms: u64,
    boot: Duration,
}

struct ResumedClock {
    start_ms: u64,
    started: Duration,
    real: Arc<dyn Clock>,
    frozen: Arc<OnceLock<Readings>>,
}

impl Clock for ResumedClock {
    fn wall_ms(&self) -> u64 {
        match self.frozen.get() {
            Some(frozen) => frozen.wall_ms,
            None => self.start_ms + (self.real.monotonic() - self.started).as_millis() as u64,
        }
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic()
    }

    fn boot(&self) -> Duration {
        self.frozen.get().map_or_else(|| self.real.boot(), |frozen| frozen.boot)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.real.sleep(duration)
    }
}

/// Makes the database pass for the recorded one. On another server, a recovery starts new offset lineages.
fn fake_start_time(micros: u64) -> String {
    format!(
        "CREATE FUNCTION public.pg_postmaster_start_time() RETURNS timestamptz LANGUAGE sql
             AS $$ SELECT timestamptz 'epoch' + interval '{micros} microseconds' $$;
         ALTER ROLE CURRENT_USER SET search_path = public, pg_catalog;"
    )
}
