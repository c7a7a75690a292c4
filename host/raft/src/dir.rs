//! The data directory's lock and identity file (node, Raft member, cluster).
//!
//! The member id is random and created with the directory. A node that loses its disk therefore rejoins as a
//! new member, and never votes under an identity whose log and vote it has lost.

use crate::error::{DirError, StartError};
use crate::state_machine::recover::ArchiveLoader;
use headwater_node_env::{Env, Lock};
use headwater_node_metadata::{LockIdentity, NodeId};
use headwater_node_transport::{self as transport, ClusterId};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

/// A data directory locked by this process.
pub struct DataDir {
    pub(crate) paths: Paths,
    pub(crate) identity: Identity,
    pub(crate) env: Env,
    pub(crate) engine: headwater_node_metadata_disk::Options,
    pub(crate) archive: Option<ArchiveLoader>,
    lock: Box<dyn Lock>,
}

/// Contents of the identity file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub node: NodeId,
    pub member: u64,
    pub cluster: Option<ClusterId>,
    /// Whether this directory bootstrapped the cluster.
    pub bootstrapped: bool,
    /// The log file was created, and must exist from then on.
    pub log_created: bool,
    /// Orders the processes that used the directory, regardless of their clocks.
    pub process: u64,
}

const MAGIC: &[u8; 8] = b"hwident2";

impl Identity {
    /// A new member that belongs to no cluster.
    pub(crate) fn new(env: &Env, node: NodeId) -> Identity {
        // Exclude 0, which could be mistaken for "none".
        let member = env.entropy.u64().max(1);
        Identity { node, member, cluster: None, bootstrapped: false, log_created: false, process: 0 }
    }
}

impl DataDir {
    /// Takes the lock, and reads or creates the identity.
    pub fn open(env: &Env, path: &Path, node: NodeId) -> Result<DataDir, DirError> {
        match DataDir::open_even_if_damaged(env, path, node)? {
            (dir, None) => Ok(dir),
            (_, Some(damage)) => Err(damage),
        }
    }

    /// Like [`DataDir::open`], but returns the damage of the identity file with the directory. It is then unchanged,
    /// and fit only for [`DataDir::set_aside`].
    pub fn open_even_if_damaged(
        env: &Env,
        path: &Path,
        node: NodeId,
    ) -> Result<(DataDir, Option<DirError>), DirError> {
        let paths = Paths { root: path.to_owned() };
        env.disk.create_dir_all(path).map_err(|e| DirError::io(path, e))?;
        let lock = env.disk.lock(&paths.lock()).map_err(|e| match e.kind() {
            io::ErrorKind::WouldBlock => DirError::InUse(path.to_owned()),
            _ => DirError::io(paths.lock(), e),
        })?;
        let (identity, damage) = match Self::read_identity(env, &paths) {
            Ok(Some(identity)) => (identity, None),
            Ok(None) => (Identity::new(env, node), None),
            Err(damage @ DirError::Damaged { .. }) => (Identity::new(env, node), Some(damage)),
            Err(error) => return Err(error),
        };
        if identity.node != node {
            return Err(DirError::ForeignNode { path: path.to_owned(), found: identity.node, wanted: node });
        }
        let dir =
            DataDir { paths, identity, env: env.clone(), engine: Default::default(), archive: None, lock };
        if damage.is_none() {
            dir.save()?;
        }
        Ok((dir, damage))
    }

    /// Returns `None` for a new directory.
    fn read_identity(env: &Env, paths: &Paths) -> Result<Option<Identity>, DirError> {
        let file = paths.identity();
        match env.disk.read(&file) {
            Ok(bytes) => {
                crate::wire::decode_file(MAGIC, &bytes).map(Some).map_err(|why| DirError::decode(&file, why))
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                for left in [paths.log(), paths.snapshots(), paths.book()] {
                    if Self::exists(env, &left) {
                        return Err(DirError::damaged(&file, "identity file is missing"));
                    }
                }
                Ok(None)
            }
            Err(e) => Err(DirError::io(file, e)),
        }
    }

    /// Sets the memory for the pages of the metadata.
    pub fn set_cache_bytes(&mut self, bytes: usize) {
        self.engine.cache_bytes = bytes;
        headwater_node_env::fail_point_blocking!("raft.engine.tiny", {
            self.engine.cache_bytes = 16 << 10;
        });
    }

    /// Sets where damaged metadata is repaired from if no peer can provide it.
    pub fn set_archive(&mut self, archive: ArchiveLoader) {
        self.archive = Some(archive);
    }

    fn exists(env: &Env, path: &Path) -> bool {
        env.disk.open(path, false).is_ok() || env.disk.list(path).is_ok()
    }

    /// The cluster that the directory belongs to; `None` when it is new.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.identity.cluster
    }

    /// Bootstraps a cluster: generates its id and syncs it to the directory before returning it. Idempotent,
    /// in case the process crashes before the id reaches the store.
    pub fn found(&mut self) -> Result<ClusterId, DirError> {
        if let Some(cluster) = self.identity.cluster {
            return Ok(cluster);
        }
        let cluster = ClusterId(self.env.entropy.u128());
        self.identity.cluster = Some(cluster);
        self.identity.bootstrapped = true;
        self.save()?;
        Ok(cluster)
    }

    /// Joins the directory to the cluster named by the store or a peer.
    pub fn belong(&mut self, cluster: ClusterId) -> Result<(), DirError> {
        match self.identity.cluster {
            Some(found) if found != cluster => {
                Err(DirError::ForeignCluster { path: self.paths.root.clone(), found, wanted: cluster })
            }
            Some(_) => Ok(()),
            None => {
                self.identity.cluster = Some(cluster);
                self.save()
            }
        }
    }

    /// Whether this directory bootstrapped the cluster.
    pub fn is_founder(&self) -> bool {
        self.identity.bootstrapped
    }

    /// Whether a Raft log was ever created here, so that this member may have voted.
    pub fn has_log(&self) -> bool {
        self.identity.log_created
    }

    /// Abandons a bootstrap. Valid only while the cluster id is unpublished: it is not in the store and no
    /// log was created.
    pub fn renounce(&mut self) -> Result<(), DirError> {
        if self.identity.bootstrapped && !self.identity.log_created {
            self.identity.cluster = None;
            self.identity.bootstrapped = false;
            self.save()?;
        }
        Ok(())
    }

    /// The Raft member's id.
    pub fn member(&self) -> u64 {
        self.identity.member
    }

    /// The node that owns the directory.
    pub fn node(&self) -> NodeId {
        self.identity.node
    }

    /// Identity of the held lock.
    pub fn lock(&self) -> LockIdentity {
        let (boot, device, inode) = self.lock.identity();
        LockIdentity { boot, device, inode }
    }

    /// Records a new process of this member and returns its identity on the transport. `epoch`, raised above the
    /// previous one if needed, orders the member's processes and their advertised addresses.
    pub fn begin_process(&mut self, epoch: u64) -> Result<transport::Identity, StartError> {
        Ok(transport::Identity {
            cluster: self.cluster().ok_or(StartError::NothingToJoin)?,
            member: self.member(),
            process: self.begin(epoch)?,
            max_version: crate::upgrade::max_version(),
        })
    }

    /// Persists and returns the process epoch: `number`, or the previous epoch plus one if that is higher.
    pub(crate) fn begin(&mut self, number: u64) -> Result<u64, DirError> {
        self.identity.process = number.max(self.identity.process + 1);
        self.save()?;
        Ok(self.identity.process)
    }

    pub(crate) fn mark_log_created(&mut self) -> Result<(), DirError> {
        if !self.identity.log_created {
            self.identity.log_created = true;
            self.save()?;
        }
        Ok(())
    }

    pub(crate) fn save(&self) -> Result<(), DirError> {
        let file = self.paths.identity();
        let bytes = crate::wire::encode_file(MAGIC, &self.identity);
        let saved = check_disk_full().and_then(|()| self.env.disk.write_atomic(&file, &bytes));
        saved.map_err(|e| DirError::io(file, e))
    }
}

/// Fail point that simulates a full disk. Called before each write to the data directory.
pub(crate) fn check_disk_full() -> io::Result<()> {
    headwater_node_env::fail_point_blocking!("data.full", {
        return Err(io::ErrorKind::StorageFull.into());
    });
    Ok(())
}

/// A node's entry in the Raft membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// Random id, generated with the data directory.
    pub member: u64,
    /// The node that owns the data directory.
    pub node: NodeId,
}

/// The file paths of a data directory.
#[derive(Clone, Debug)]
pub(crate) struct Paths {
    pub root: PathBuf,
}

impl Paths {
    pub(crate) fn lock(&self) -> PathBuf {
        self.root.join("lock")
    }
    pub(crate) fn identity(&self) -> PathBuf {
        self.root.join("identity")
    }
    pub(crate) fn log(&self) -> PathBuf {
        self.root.join("raft.redb")
    }
    pub(crate) fn snapshots(&self) -> PathBuf {
        self.root.join("snapshots")
    }
    pub(crate) fn book(&self) -> PathBuf {
        self.root.join("peers")
    }
    pub(crate) fn set_aside(&self) -> PathBuf {
        self.root.join("set-aside")
    }
    pub(crate) fn divergence_marker(&self) -> PathBuf {
        self.root.join("state-apart")
    }
}
