//! Opens and probes a store, and manages its cluster-wide objects: the cluster id and peer addresses.

pub(crate) mod generation;
pub(crate) mod id_object;
pub(crate) mod identity;
pub(crate) mod pairing;
pub(crate) mod pinned;
pub(crate) mod race;
pub(crate) mod set;
pub(crate) mod versioning;
pub(crate) mod watermark;

use crate::backend::Backend;
use crate::backend::database::Database;
use crate::backend::folders::Folders;
use crate::backend::local::LocalFiles;
use crate::bucket::{self, Provider, Refresher};
use crate::error::diagnosis::describe;
use crate::error::failure::{Failure, FailureKind, Reason};
use crate::layout;
use crate::memory::MemoryBudget;
use crate::metrics::counters::Counters;
use crate::metrics::stats::{Method, Stats};
use crate::postgres::{self, Postgres};
use crate::redact;
use crate::request::create::Created;
use crate::request::hedge::Hedging;
use crate::request::request_timeout;
use crate::request::throttle::Throttle;
use crate::store::watermark::Watermarks;
use bytes::Bytes;
use headwater_node_env::{BoxFuture, Env, Folder, Outage};
use headwater_node_metadata::{NodeId, Session, WalFormat};
use object_store::ObjectStore;
use object_store::memory::InMemory;
use object_store::path::Path;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use url::Url;

/// The store backend, which determines how writes become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A local directory.
    File,
    /// A remote store: an S3-compatible bucket, Azure Blob Storage, Google Cloud Storage or PostgreSQL.
    S3,
    /// The memory of this process.
    Memory,
}

/// A shared store. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

#[derive(Clone)]
struct Inner {
    objects: Arc<dyn ObjectStore>,
    backend: Backend,
    /// Set if the store supports file WALs.
    wal_folders: Option<Arc<Folders>>,
    env: Env,
    throttle: Throttle,
    hedging: Arc<Hedging>,
    /// The failures to refresh the credentials of a bucket.
    refresh_outage: Arc<Outage>,
    counters: Arc<Counters>,
    stats: Arc<Stats>,
    prepared: Arc<Mutex<Prepared>>,
    watermarks: Arc<Watermarks>,
    pinned_cluster: PinnedClusterId,
    /// Set once the store has passed the probe of concurrent creates.
    raced: Arc<AtomicBool>,
    /// Prefix of the keys that belong to one generation.
    scope: Path,
    memory: MemoryBudget,
    /// The store is a separate one for WALs.
    is_separate: bool,
    /// Where the store is, in one spelling and without credentials. `None` for a store in memory.
    location: Option<Arc<str>>,
}

impl Inner {
    fn new(objects: Arc<dyn ObjectStore>, backend: Backend, env: Env) -> Inner {
        Inner {
            objects,
            backend,
            wal_folders: None,
            throttle: Throttle::new(env.clone()),
            hedging: Arc::default(),
            refresh_outage: Arc::default(),
            env,
            counters: Arc::default(),
            stats: Arc::default(),
            prepared: Arc::default(),
            watermarks: Arc::default(),
            pinned_cluster: PinnedClusterId::default(),
            raced: Arc::default(),
            scope: Path::default(),
            memory: MemoryBudget::default(),
            is_separate: false,
            location: None,
        }
    }

    fn into_store(self) -> Store {
        Store { inner: Arc::new(self) }
    }
}

/// The first cluster id that this process saw in the store.
pub(crate) type PinnedClusterId = Arc<OnceLock<u128>>;

/// WAL directories created for sessions. An entry becomes `None` once its WAL has started.
type Prepared = BTreeMap<Session, Option<(Box<dyn Folder>, PathBuf)>>;

/// Why the store cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// The store URL is invalid.
    #[error("invalid store URL {url}: {reason}")]
    Url {
        /// The URL as given, without anything that may be a credential.
        url: String,
        /// The cause.
        reason: String,
    },
    /// A request failed permanently or ran out of retries.
    #[error("the store failed to {what}: {reason}")]
    Failed {
        /// The operation.
        what: String,
        /// The cause.
        reason: String,
    },
    /// The store does not implement conditional puts correctly.
    #[error("the store does not support fencing: {0}")]
    CannotFence(String),
    /// An operation of the startup probe failed, usually for lack of permission.
    #[error("store probe failed to {right}: {reason}")]
    Right {
        /// The operation: create, read, list or delete.
        right: &'static str,
        /// The cause.
        reason: String,
    },
    /// The store has no space for the probe object, but may otherwise work.
    #[error("the store is full: {0}")]
    Full(String),
    /// The WAL directory already exists, so another process has the same session.
    #[error("{folder} exists: it belongs to another process with the same epoch")]
    Taken {
        /// The directory.
        folder: String,
    },
    /// The store belongs to another cluster.
    #[error("the store belongs to cluster {found:032x}, not {wanted:032x}")]
    ForeignCluster {
        /// The id in the store.
        found: u128,
        /// The expected id.
        wanted: u128,
    },
    /// A WAL store belongs to a main store at another location, of which this one may be a copy.
    #[error(
        "the WAL store {url} belongs to the store at {recorded}, but --store is at {own}. Nothing was fenced. If \
         --store is a copy, run `headwater restore --older-copy` on it with an empty data directory, and start it \
         with an empty --wal-store or none. If the store has only moved or has another address, or that WAL store \
         is itself a copy, delete the object `{}` from it and try again",
        layout::main_store()
    )]
    PairedElsewhere {
        /// The WAL store.
        url: Box<str>,
        /// The locations that it has recorded.
        recorded: Box<str>,
        /// The location of this process's main store.
        own: Box<str>,
    },
    /// An object cannot be decoded.
    #[error("object {object} is damaged: {reason}")]
    Damaged {
        /// The object's path.
        object: String,
        /// The cause.
        reason: String,
    },
}

impl Store {
    /// Opens `file:///path` (created if missing), `memory://` (private to this process), or
    /// `s3://bucket/prefix`, `az://container/prefix` or `gs://bucket/prefix` (credentials and endpoint from
    /// `AWS_*`, `AZURE_*` or `GOOGLE_*`), or `postgres://user@host/database` (password from `PGPASSWORD` or
    /// `PGPASSFILE`).
    pub fn open(url: &str, env: Env) -> Result<Store, StoreError> {
        Store::open_with(url, env, variables())
    }

    /// Like [`Store::open`], with explicit settings instead of environment variables.
    pub fn open_with(
        url: &str,
        env: Env,
        settings: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Store, StoreError> {
        let invalid = |reason: String| StoreError::Url { url: redact::store(url), reason };
        Store::reject_credentials(url)?;
        if postgres::is_url(url) {
            let database = Postgres::open(url, settings, env.clone()).map_err(invalid)?;
            let location = database.location();
            return Ok(Store::from_database(Arc::new(database), env).with_location(&location));
        }

        let parsed = Url::parse(url).map_err(|error| invalid(error.to_string()))?;
        let inner = match (parsed.scheme(), Provider::from_scheme(parsed.scheme())) {
            (_, Some(provider)) => {
                let throttle = Throttle::new(env.clone());
                let refresh_outage = Arc::<Outage>::default();
                let refresher = Refresher { provider, env: env.clone(), outage: refresh_outage.clone() };
                let settings = Vec::from_iter(settings);
                let location = Some(bucket::location(&parsed, provider, &settings).into());
                let bucket = bucket::open(&parsed, settings, throttle.clone(), refresher);
                let is_express =
                    provider == Provider::S3 && parsed.host_str().is_some_and(bucket::is_express);
                let backend = Backend::Bucket { provider, is_express };
                Inner {
                    throttle,
                    refresh_outage,
                    location,
                    ..Inner::new(bucket.map_err(invalid)?, backend, env)
                }
            }
            ("memory", _) => Inner::new(Arc::new(InMemory::new()), Backend::Memory, env),
            ("file", _) => {
                let path = parsed.to_file_path().map_err(|()| invalid("not a local file path".into()))?;
                env.disk.create_dir_all(&path).map_err(|e| invalid(describe(&e)))?;
                let pinned_cluster = PinnedClusterId::default();
                let files = LocalFiles::new(&path, env.clone(), pinned_cluster.clone());
                let files = Arc::new(files.map_err(|e| invalid(describe(&e)))?);
                let wal_folders = Some(files.folders.clone());
                let backend = Backend::Directory(Some(files.clone()));
                let location = Some(files.folders.path(&Path::default()).to_string_lossy().into());
                Inner { wal_folders, pinned_cluster, location, ..Inner::new(files, backend, env) }
            }
            (other, _) => return Err(invalid(unsupported_scheme(other))),
        };
        Ok(inner.into_store())
    }

    /// Fails if a value that was given as a store may hold credentials. The error names the variables for them.
    pub fn reject_credentials(url: &str) -> Result<(), StoreError> {
        if !redact::may_hold_secret(url) {
            return Ok(());
        }

        let invalid = |reason| StoreError::Url { url: redact::store(url), reason };
        let scheme = redact::scheme(url).map(str::to_ascii_lowercase);
        if scheme.is_some() && postgres::is_url(url) {
            return postgres::check_no_secrets(url).map_err(invalid);
        }
        if let Some(provider) = scheme.as_deref().and_then(Provider::from_scheme) {
            return Err(invalid(format!(
                "it must hold only a name and a prefix; for credentials, set the environment variables {}",
                provider.credential_variables()
            )));
        }

        let cause = match scheme.as_deref() {
            None | Some("file" | "memory") => "expected ./path, /path or a URL".to_owned(),
            Some(other) => unsupported_scheme(other),
        };
        Err(invalid(format!(
            "{cause}. Credentials go in variables: use s3://bucket/prefix with {}, az://container/prefix with {}, \
             gs://bucket/prefix with {}, or postgres://user@host/database with PGPASSWORD",
            Provider::S3.credential_variables(),
            Provider::Azure.credential_variables(),
            Provider::Google.credential_variables(),
        )))
    }

    /// A store over any object store, for tests and simulations.
    pub fn from_object_store(objects: Arc<dyn ObjectStore>, kind: Kind, env: Env) -> Store {
        Inner::new(objects, Backend::simulating(kind), env).into_store()
    }

    /// A store in any database.
    pub fn from_database(database: Arc<dyn Database>, env: Env) -> Store {
        Inner::new(database.objects(None), Backend::Database(database), env).into_store()
    }

    /// A store for simulations: objects live in `objects`, and file WALs in the existing directory `root` of
    /// `env.disk`.
    #[cfg(any(debug_assertions, feature = "faults"))]
    pub fn with_file_wal(objects: Arc<dyn ObjectStore>, root: &std::path::Path, env: Env) -> Store {
        // The cluster id is not on that disk, so the directories must not check for it.
        let folders = Folders::new(root.to_owned(), env.disk.clone(), PinnedClusterId::default());
        let wal_folders = Some(Arc::new(folders));
        Inner { wal_folders, ..Inner::new(objects, Backend::Directory(None), env) }.into_store()
    }

    /// The same store behind a wrapper (faults, limits).
    pub fn wrapped(&self, wrap: impl FnOnce(Arc<dyn ObjectStore>) -> Arc<dyn ObjectStore>) -> Store {
        let objects = wrap(self.inner.objects.clone());
        let (counters, stats, hedging) = Default::default();
        Inner { objects, counters, stats, hedging, ..Inner::clone(&self.inner) }.into_store()
    }

    /// The same store, with a memory budget for everything that uses it.
    pub fn with_memory(&self, memory: MemoryBudget) -> Store {
        Inner { memory, ..Inner::clone(&self.inner) }.into_store()
    }

    /// The node's memory budget.
    pub fn memory(&self) -> MemoryBudget {
        self.inner.memory
    }

    /// The same store, which WAL stores know to be at `location`.
    pub fn with_location(&self, location: &str) -> Store {
        Inner { location: Some(location.into()), ..Inner::clone(&self.inner) }.into_store()
    }

    pub(crate) fn for_wals_only(&self) -> Store {
        Inner { is_separate: true, ..Inner::clone(&self.inner) }.into_store()
    }

    pub(crate) fn is_separate(&self) -> bool {
        self.inner.is_separate
    }

    fn with_objects(&self, objects: Arc<dyn ObjectStore>) -> Store {
        Inner { objects, ..Inner::clone(&self.inner) }.into_store()
    }

    pub(crate) fn with_scope(&self, scope: Path) -> Store {
        Inner { scope, watermarks: Arc::default(), ..Inner::clone(&self.inner) }.into_store()
    }

    pub(crate) fn scope(&self) -> &Path {
        &self.inner.scope
    }

    pub(crate) fn pinned_cluster(&self) -> Option<u128> {
        self.inner.pinned_cluster.get().copied()
    }

    /// Tests the store: creates an object, reads it, checks that a second create is rejected and changes
    /// nothing, lists it and deletes it. The error names the failed operation. Also verifies the cluster id
    /// once it is known. The first probe of a bucket also races concurrent creates.
    pub fn probe(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.run_probe())
    }

    async fn run_probe(&self) -> Result<(), StoreError> {
        let nonce = self.env().entropy.u128();
        let path = layout::probe(nonce);
        let body = [Bytes::copy_from_slice(&nonce.to_le_bytes())];
        let probe_failed = |right: &'static str| move |reason: Reason| reason.probe_failed(right);

        let created = self.retry(|| self.create_once(&path, &body)).await;
        if created.as_ref().is_err_and(|reason| reason.cause == FailureKind::Full) {
            // The full store may not be ours.
            self.check_cluster().await?;
        }
        let created = created.map_err(probe_failed("create"))?;
        if !matches!(created, Some(Created::Stored)) {
            return Err(StoreError::CannotFence(
                "a new probe key already exists with different contents".into(),
            ));
        }

        let found = self.retry(|| self.get_once(&path, None)).await.map_err(probe_failed("read"))?;
        if found.as_ref() != Some(&body[0]) {
            return Err(probe_failed("read")("the contents read back differ from those written".into()));
        }

        let other = [Bytes::from_static(b"overwritten")];
        let again = self.retry(|| self.create_once(&path, &other)).await.map_err(probe_failed("create"))?;
        if !matches!(again, Some(Created::Taken(found)) if found == body[0]) {
            let why = "an existing object was overwritten; conditional puts (If-None-Match) are required";
            return Err(StoreError::CannotFence(why.into()));
        }

        let listed = self.try_list(layout::probes()).await.map_err(probe_failed("list"))?;
        if !listed.contains(&path) {
            // Listings may lag, and correctness does not depend on them. The permission is confirmed.
            tracing::warn!("store listing is stale: the probe object is missing from it");
        }

        self.retry(|| self.delete_once(&path)).await.map_err(probe_failed("delete"))?;
        self.check_cluster().await?;

        if self.backend().is_remote() && !self.inner.raced.load(Ordering::Relaxed) {
            self.probe_races().await?;
            self.inner.raced.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Tries a request up to five times. Returns `None` if the object does not exist.
    pub(crate) async fn retry<T, F>(&self, request: impl Fn() -> F) -> Result<Option<T>, Reason>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut backoff = self.backoff();
        loop {
            match request().await {
                Ok(response) => return Ok(Some(response)),
                Err(Failure::NotFound) => return Ok(None),
                Err(Failure::Permanent(reason)) => return Err(reason),
                Err(Failure::Transient(reason))
                    if backoff.attempts() >= 4 || reason.cause == FailureKind::LoginRejected =>
                {
                    return Err(reason);
                }
                Err(Failure::Transient(reason)) => {
                    backoff.wait(&reason).await;
                    if reason.cause == FailureKind::KeyThrottled {
                        self.throttle().wait_for_key().await;
                    }
                }
            }
        }
    }

    /// Reads the id of the cluster that owns the store.
    pub async fn cluster_id(&self) -> Result<Option<u128>, StoreError> {
        self.read_cluster_id(|reason| reason.failed("read the cluster id")).await
    }

    pub(crate) async fn read_cluster_id(
        &self,
        failed: impl FnOnce(Reason) -> StoreError,
    ) -> Result<Option<u128>, StoreError> {
        let path = layout::cluster();
        let found = self.retry(|| self.get_once(&path, None)).await.map_err(failed)?;
        let found = found.map(|text| parse_cluster(&path, &text)).transpose()?;
        found.into_iter().for_each(|id| self.pin_cluster(id));
        Ok(found)
    }

    fn pin_cluster(&self, cluster: u128) {
        // The first id wins.
        let _ = self.inner.pinned_cluster.set(cluster);
    }

    /// Fails unless the store still returns the pinned cluster id. Detects a swapped store, or a proxy
    /// responding in its place.
    pub fn check_cluster(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let Some(wanted) = self.pinned_cluster() else { return Ok(()) };
            match self.cluster_id().await? {
                Some(found) if found == wanted => Ok(()),
                Some(found) => Err(StoreError::ForeignCluster { found, wanted }),
                None => Err(StoreError::Failed {
                    what: "return the cluster id".into(),
                    reason: "object not found: is this still the same store?".into(),
                }),
            }
        })
    }

    /// Claims the store for a cluster; finding the same id there is success.
    pub async fn claim_cluster(&self, id: u128) -> Result<(), StoreError> {
        let path = layout::cluster();
        let body = [Bytes::from(format!("{id:032x}\n"))];
        let created = self.retry(|| self.create_once(&path, &body)).await;
        match created.map_err(|reason| reason.failed("write the cluster id"))? {
            Some(Created::Taken(text)) => {
                Err(StoreError::ForeignCluster { found: parse_cluster(&path, &text)?, wanted: id })
            }
            _ => {
                self.pin_cluster(id);
                Ok(())
            }
        }
    }

    /// Publishes a node's peer address for discovery through the store. It is only a hint, and the last write
    /// wins.
    pub async fn put_peer(&self, node: NodeId, address: &str) -> Result<(), StoreError> {
        let path = self.scoped(layout::peer(node));
        let text = Bytes::from(address.to_owned());
        let done = self.retry(|| self.overwrite_once(&path, text.clone(), Duration::from_secs(10))).await;
        done.map(drop).map_err(|reason| reason.failed("publish a peer address"))
    }

    /// The peer addresses that nodes have published.
    pub async fn peers(&self) -> Result<Vec<(NodeId, String)>, StoreError> {
        let failed = |reason: Reason| reason.failed("read the peer addresses");
        let listed = self.try_list(self.scoped(layout::peers())).await.map_err(failed)?;
        let mut peers = Vec::new();
        for path in listed {
            let Some(node) = self.unscoped(&path).as_ref().and_then(layout::parse_peer) else { continue };
            let found = self.retry(|| self.get_once(&path, None)).await.map_err(failed)?;
            if let Some(Ok(address)) = found.map(|bytes| String::from_utf8(bytes.to_vec())) {
                peers.push((node, address));
            }
        }
        peers.sort();
        Ok(peers)
    }

    /// Deletes the published addresses of the nodes that match.
    pub async fn delete_peers(&self, matches: impl Fn(NodeId) -> bool) -> Result<(), StoreError> {
        let listed = self.try_list(self.scoped(layout::peers())).await;
        let mut paths = listed.map_err(|reason| reason.failed("list the peer addresses"))?;
        paths.retain(|path| self.unscoped(path).as_ref().and_then(layout::parse_peer).is_some_and(&matches));
        self.on_any_server().delete_objects(&paths).await
    }

    /// Prepares a session's WAL before registration and returns the format that `Register` must carry.
    ///
    /// A file WAL needs a local file system, and its directory is created here exactly once. On other stores,
    /// or if `wanted` says so, the WAL uses objects. The WAL must be started through this `Store` or a clone.
    pub async fn prepare_log(&self, session: Session, wanted: WalFormat) -> Result<WalFormat, StoreError> {
        let Some(folders) = self.inner.wal_folders.clone().filter(|_| wanted == WalFormat::Files) else {
            return Ok(WalFormat::Objects);
        };
        let path = folders.path(&layout::log_folder(session));
        let to = path.clone();
        let make = move || match folders.is_local()? {
            true => folders.make(&to).map(Some),
            false => Ok(None),
        };
        let made = self.env().spawn_blocking(make).await.map_err(io::Error::other).flatten();
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::AlreadyExists => StoreError::Taken { folder: path.display().to_string() },
            _ => {
                let what = format!("create {}", path.display());
                StoreError::Failed { what, reason: describe(&error) }
            }
        };
        let Some(folder) = made.map_err(failed)? else { return Ok(WalFormat::Objects) };
        self.inner.prepared.lock().insert(session, Some((folder, path)));
        Ok(WalFormat::Files)
    }

    /// Takes the directory prepared for the session's WAL, if any. Panics if it was already taken.
    pub(crate) fn take_folder(&self, session: Session) -> Option<(Box<dyn Folder>, PathBuf)> {
        let mut prepared = self.inner.prepared.lock();
        let folder = prepared.get_mut(&session)?.take();
        Some(folder.expect("a session's WAL is started only once"))
    }

    /// The file system path of a key, if this store supports file WALs.
    pub(crate) fn file_path(&self, path: &Path) -> Option<PathBuf> {
        self.inner.wal_folders.as_ref().map(|folders| folders.path(path))
    }

    /// Makes an existing object durable, in the backends that can show it earlier: files and PostgreSQL.
    pub(crate) async fn flush(&self, path: &Path) -> Result<(), Failure> {
        if let Some(database) = self.backend().database() {
            let started = self.now();
            let response = self.env().timeout(request_timeout(0), database.flush(path)).await;
            self.record_response(Method::Put, started, 0, response.as_ref());
            let response = response
                .ok_or_else(|| self.timed_out(Method::Put, || format!("timed out flushing {path}")))?;
            return response.map_err(|error| self.classify_foreground(Method::Put, error));
        }
        let Some(files) = self.backend().files() else { return Ok(()) };
        files.flush(path).await.map_err(|error| Failure::Permanent(self.diagnose(&error)))
    }

    /// Durably renames an object within its directory, without needing free space. Returns false on failure
    /// or if this is not a file store.
    pub(crate) async fn rename(&self, from: &Path, to: &Path) -> bool {
        match self.backend().files() {
            Some(files) => files.rename(from, to).await.is_ok(),
            None => false,
        }
    }

    /// Deletes temporary files in a directory of the store.
    pub(crate) async fn delete_unfinished(&self, folder: &Path) -> usize {
        match self.backend().files() {
            Some(files) => files.delete_unfinished(folder).await,
            None => 0,
        }
    }

    pub(crate) fn watermarks(&self) -> &Watermarks {
        &self.inner.watermarks
    }

    pub(crate) fn stats(&self) -> &Stats {
        &self.inner.stats
    }

    pub(crate) fn throttle(&self) -> &Throttle {
        &self.inner.throttle
    }

    pub(crate) fn hedging(&self) -> &Hedging {
        &self.inner.hedging
    }

    pub(crate) fn refresh_outage(&self) -> &Outage {
        &self.inner.refresh_outage
    }

    pub(crate) fn backend(&self) -> &Backend {
        &self.inner.backend
    }

    /// The store backend.
    pub fn kind(&self) -> Kind {
        self.backend().kind()
    }

    /// Whether the store is a table in PostgreSQL. Its kind is then [`Kind::S3`].
    pub fn is_database(&self) -> bool {
        self.backend().database().is_some()
    }

    /// The minimum average time between the writes of a WAL in this store, unless the operator sets one.
    pub fn default_wal_interval(&self) -> Duration {
        self.backend().default_wal_interval()
    }

    /// The clock, network and disk.
    pub fn env(&self) -> &Env {
        &self.inner.env
    }

    /// The request counters.
    pub fn counters(&self) -> &Counters {
        &self.inner.counters
    }

    /// The underlying object store.
    pub fn objects(&self) -> &Arc<dyn ObjectStore> {
        &self.inner.objects
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store({})", self.inner.objects)
    }
}

fn unsupported_scheme(scheme: &str) -> String {
    format!("unsupported scheme {scheme}; use file, s3, az, gs, postgres or memory")
}

/// The environment variables of this process.
pub(crate) fn variables() -> impl Iterator<Item = (String, String)> {
    let text =
        |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value.into_string().ok()?));
    std::env::vars_os().filter_map(text)
}

pub(crate) fn parse_cluster(path: &Path, text: &Bytes) -> Result<u128, StoreError> {
    let parsed =
        std::str::from_utf8(text).ok().and_then(|text| u128::from_str_radix(text.trim_end(), 16).ok());
    parsed
        .ok_or_else(|| StoreError::Damaged { object: path.to_string(), reason: "invalid cluster id".into() })
}
