//! Receives a snapshot in chunks. A transfer resumes after a broken connection, because the sender first
//! queries the received length. Only a complete, verified snapshot is installed.

use crate::consistency::opposing_majority;
use crate::consistency::rpc::{DigestRequest, StateClient};
use crate::core::Core;
use crate::dir::check_disk_full;
use crate::error::{DecodeError, Fatal};
use crate::fatal::FatalCell;
use crate::membership::Members;
use crate::state_machine::file::SnapshotFile;
use crate::state_machine::snapshot::Snapshot;
use crate::state_machine::space;
use crate::types::{Raft, SnapshotMeta, Vote};
use bytes::Bytes;
use headwater_node_env::{DiskFile, count};
use headwater_node_metadata::snapshot::peek;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;

/// One chunk of a snapshot. The first is empty.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct InstallChunkRequest {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    pub len: u64,
    pub offset: u64,
    pub data: Bytes,
}

/// Response to an [`InstallChunkRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum InstallChunkResponse {
    /// Bytes received so far.
    Received(u64),
    /// The transfer is over: the snapshot is installed, or this member knows of a later leader.
    Done {
        /// This member's vote.
        vote: Vote,
    },
}

/// Receives snapshots, one at a time.
pub(crate) struct Receiver {
    path: PathBuf,
    peers: Arc<StateClient>,
    fatal: FatalCell,
    current: tokio::sync::Mutex<Option<Receiving>>,
}

struct Receiving {
    meta: SnapshotMeta,
    len: u64,
    have: u64,
    file: Arc<dyn DiskFile>,
}

/// Runs in its own task to survive a broken connection: Raft may already be reading the file when the sender
/// retries. The retry waits for this task.
pub(crate) async fn handle_chunk(
    core: Arc<Core>,
    chunk: InstallChunkRequest,
) -> Result<InstallChunkResponse, String> {
    let task = tokio::spawn(async move { core.receiver.receive(&core.raft, chunk).await });
    task.await.unwrap_or_else(|error| Err(error.to_string()))
}

impl Receiver {
    pub(crate) fn new(path: PathBuf, peers: Arc<StateClient>, fatal: FatalCell) -> Receiver {
        Receiver { path, peers, fatal, current: tokio::sync::Mutex::new(None) }
    }

    async fn receive(&self, raft: &Raft, chunk: InstallChunkRequest) -> Result<InstallChunkResponse, String> {
        let mut current = self.current.lock().await;
        let (vote, applied) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.last_applied)
        };
        // This also covers a lost response to the last chunk.
        if vote > chunk.vote || applied >= chunk.meta.last_log_id {
            return Ok(InstallChunkResponse::Done { vote });
        }

        let same = current.as_ref().is_some_and(|at| at.meta == chunk.meta && at.len == chunk.len);
        if !same {
            *current = Some(self.begin(&chunk).await?);
        }
        let Some(receiving) = current.as_mut() else {
            return Err("no snapshot transfer in progress".to_owned());
        };

        if receiving.have < receiving.len {
            if chunk.data.is_empty() || chunk.offset != receiving.have {
                return Ok(InstallChunkResponse::Received(receiving.have));
            }
            if chunk.offset + chunk.data.len() as u64 > chunk.len {
                return Err("chunk extends past the end of the snapshot".to_owned());
            }

            count(&self.peers.counters.snapshot_chunks_received);
            let file = receiving.file.clone();
            let offset = chunk.offset;
            let data = chunk.data.clone();
            let write = move || check_disk_full().and_then(|()| file.write_at(offset, &data));
            if let Err(error) = self.peers.env.blocking(write).await {
                space::stop_if_full(&self.fatal, &error, chunk.len);
                return Err(error.to_string());
            }
            receiving.have += chunk.data.len() as u64;
            if receiving.have < receiving.len {
                return Ok(InstallChunkResponse::Received(receiving.have));
            }
        }

        // The snapshot is complete.
        let checked = self.check(receiving.file.clone(), &chunk.meta).await;
        *current = None;
        if let Err(DecodeError::OtherVersion(why)) = &checked {
            // The local state is kept, but the leader has no entries that could follow it.
            self.fatal.report(Fatal::Version(why.clone()));
        }

        let snapshot = Snapshot::of_file(checked.map_err(|why| why.to_string())?, 0);
        let snapshot = openraft::storage::Snapshot { meta: chunk.meta, snapshot };
        let response = raft.install_full_snapshot(chunk.vote, snapshot).await.map_err(|e| e.to_string())?;
        Ok(InstallChunkResponse::Done { vote: response.vote })
    }

    async fn begin(&self, chunk: &InstallChunkRequest) -> Result<Receiving, String> {
        let env = self.peers.env.clone();
        let path = self.path.clone();
        let open = move || {
            env.disk.remove(&path)?;
            env.disk.open(&path, true)
        };
        let file = self.peers.env.blocking(open).await.map_err(|e| e.to_string())?;
        Ok(Receiving { meta: chunk.meta.clone(), len: chunk.len, have: 0, file: file.into() })
    }

    async fn check(&self, file: Arc<dyn DiskFile>, meta: &SnapshotMeta) -> Result<SnapshotFile, DecodeError> {
        let open = move || {
            let file = SnapshotFile::open(file)?;
            let start = file.body_start(1 << 10).map_err(|error| error.to_string())?;
            Ok::<_, DecodeError>((file, peek(&start)?))
        };
        let (file, (digests, index)) = self.peers.env.blocking(open).await?;
        if file.meta != *meta {
            return Err("snapshot does not match its announced metadata".into());
        }
        // The leader itself may have diverged.
        let members = Members::of(&meta.last_membership);
        let responses = self.peers.collect_digests(&members, DigestRequest::new(index, None)).await;
        if let Some(majority) = opposing_majority(&digests, &responses, &members) {
            count(&self.peers.counters.states_refused);
            tracing::error!(index, ?majority, "rejected the leader's snapshot: it differs from the majority");
            return Err(format!("state differs from the majority at index {index}").into());
        }
        Ok(file)
    }
}
