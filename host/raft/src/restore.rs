//! The Raft side of a restore: looks for a live quorum, and seeds the data directory of the first voter.

use crate::barrier::ReadIndexResponse;
use crate::dir::{self, DataDir, Paths};
use crate::error::DirError;
use crate::fatal::FatalCell;
use crate::log_store::LogStore;
use crate::peer::client::Client;
use crate::state_machine::snapshots::{Snapshots, StateWithEngine};
use crate::types::{LeaderId, LogId, MemberInfo, SnapshotMeta, StoredMembership};
use crate::wire;
use headwater_node_env::Env;
use headwater_node_metadata::State;
use headwater_node_metadata::version::LATEST;
use headwater_node_transport::{
    ClusterId, HandshakeError, Identity, Lane, PeerError, SECRET_MISMATCH, Settings, TLS_REQUIRED, Transport,
};
use openraft::Membership;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// What a peer address responded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerProbe {
    /// No member of the cluster responded.
    Absent,
    /// A member that is not the leader, or has no quorum.
    Running,
    /// A member that rejected the secret.
    WrongSecret,
    /// A listener whose TLS settings differ, and how.
    TlsMismatch(String),
    /// The leader, confirmed by a quorum.
    Quorum,
}

/// Sends a read barrier to `address` without joining the cluster.
pub async fn probe_peer(env: &Env, cluster: ClusterId, secret: &[u8], address: &str) -> PeerProbe {
    // The transport reports a failed connection only as text.
    match env.timeout(PROBE_TIMEOUT, env.net.connect(address)).await {
        Some(Ok(_)) => {}
        Some(Err(error)) if error.get_ref().is_some_and(|it| it.is::<HandshakeError>()) => {
            return PeerProbe::TlsMismatch(error.to_string());
        }
        Some(Err(_)) | None => return PeerProbe::Absent,
    }
    // No member has the id 0.
    let identity = Identity { cluster, member: 0, process: 0, max_version: LATEST };
    let settings = Settings { secret: secret.to_vec(), ..Settings::default() };
    let transport = Transport::new(env.clone(), identity, settings);
    let client = Client::new(env.clone(), transport.clone(), Arc::default(), FatalCell::new());
    let response =
        client.request_at(address, None, Lane::Control, "/barrier", client.message(&()), PROBE_TIMEOUT).await;
    transport.disconnect();
    match response.map(|bytes| wire::read_message::<Result<ReadIndexResponse, String>>(&bytes)) {
        Ok(Ok(Ok(ReadIndexResponse::Index { .. }))) => PeerProbe::Quorum,
        Ok(_) => PeerProbe::Running,
        Err(PeerError::Refused { why, .. }) if why == SECRET_MISMATCH => PeerProbe::WrongSecret,
        Err(PeerError::Refused { why, .. }) if why == TLS_REQUIRED => PeerProbe::TlsMismatch(why),
        Err(_) => PeerProbe::Absent,
    }
}

impl DataDir {
    /// Whether a node or a restore has used `path`.
    pub fn exists_at(env: &Env, path: &Path) -> bool {
        env.disk.open(&Paths { root: path.to_owned() }.identity(), false).is_ok()
    }

    /// Whether the directory holds a vote or log entry. A node that failed to join leaves neither.
    pub async fn has_raft_state(&mut self) -> Result<bool, DirError> {
        if !self.has_log() {
            return Ok(false);
        }
        let log = LogStore::open(self, Default::default(), Arc::default(), FatalCell::new())?;
        let is_pristine = log.is_pristine();
        log.close().await;
        Ok(!is_pristine)
    }

    /// Whether the directory holds a snapshot, as it does after a restore.
    pub fn has_snapshot(&self) -> bool {
        self.env.disk.list(&self.paths.snapshots()).is_ok_and(|files| !files.is_empty())
    }

    /// Empties the directory, which becomes that of a new member. Blocks.
    pub fn discard(&mut self) -> Result<(), DirError> {
        if self.identity.cluster.is_none() {
            return Ok(());
        }
        // No store names this cluster, so no node starts from what an interruption leaves.
        self.identity.cluster = Some(ClusterId(self.env.entropy.u128()));
        self.identity.member = self.env.entropy.u64().max(1);
        self.identity.bootstrapped = false;
        self.identity.log_created = false;
        self.save()?;

        let disk = &self.env.disk;
        let mut files = vec![self.paths.log(), self.paths.book(), self.paths.divergence_marker()];
        let snapshots = self.paths.snapshots();
        let listed = disk.create_dir_all(&snapshots).and_then(|()| disk.list(&snapshots));
        files.extend(listed.map_err(|error| DirError::io(&snapshots, error))?);
        for file in files {
            disk.remove(&file).map_err(|error| DirError::io(&file, error))?;
        }
        // Otherwise, a power failure could bring a snapshot back for the next cluster.
        disk.flush(&snapshots).map_err(|error| DirError::io(&snapshots, error))?;
        self.identity.cluster = None;
        self.save()
    }

    /// Like [`DataDir::discard`] for a damaged directory, but moves its files to a subdirectory and returns that. They
    /// replace those of an earlier call. Blocks.
    pub fn set_aside(&mut self) -> Result<PathBuf, DirError> {
        let disk = &self.env.disk;
        let paths = &self.paths;
        let target = paths.set_aside();
        let move_files = || -> io::Result<()> {
            disk.create_dir_all(&target)?;
            for earlier in disk.list(&target)? {
                disk.remove(&earlier)?;
            }
            // In this order, an interruption leaves a directory that is still damaged.
            let mut files = vec![paths.log(), paths.book(), paths.divergence_marker()];
            disk.create_dir_all(&paths.snapshots())?;
            files.extend(disk.list(&paths.snapshots())?);
            files.push(paths.identity());
            for file in files {
                match disk.rename(&file, &target.join(file.file_name().unwrap_or_default())) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => {}
                }
            }
            disk.flush(&paths.snapshots())
        };
        move_files().map_err(|error| DirError::io(&target, error))?;
        self.identity =
            dir::Identity { process: self.identity.process, ..dir::Identity::new(&self.env, self.node()) };
        self.save()?;
        Ok(target)
    }

    /// Makes this member the only voter of `cluster`, starting from `state`. Replaces the directory's contents.
    /// Blocks.
    pub fn seed(&mut self, cluster: ClusterId, state: &State) -> Result<(), DirError> {
        // Until the store names this cluster, no node starts from the directory. So an interruption is safe.
        self.identity.cluster = Some(cluster);
        (self.identity.bootstrapped, self.identity.log_created) = (false, false);
        self.save()?;

        let member = self.member();
        let last = Some(LogId::new(LeaderId { term: 0, node_id: member }, state.index()));
        let nodes = BTreeMap::from([(member, MemberInfo { node: self.node() })]);
        let voters = Membership::new(vec![BTreeSet::from([member])], nodes).expect("the voter is a member");
        let meta = SnapshotMeta { last_log_id: last, last_membership: StoredMembership::new(last, voters) };

        let disk = &self.env.disk;
        let snapshots = self.paths.snapshots();
        let write = || {
            disk.create_dir_all(&snapshots)?;
            for file in disk.list(&snapshots)?.into_iter().chain([self.paths.book()]) {
                disk.remove(&file)?;
            }
            let snapshots = Snapshots::new(self, FatalCell::new());
            snapshots
                .build(meta, StateWithEngine { state: state.clone(), engine_file: snapshots.new_engine() }, 0)
                .map(drop)
        };
        write().map_err(|error| DirError::io(&snapshots, error))
    }
}
