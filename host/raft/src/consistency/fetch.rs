//! Fetches a peer's state as a snapshot, in chunks. A state that differs from the majority at its index is
//! rejected, whichever member sent it.

use super::opposing_majority;
use super::rpc::{DigestRequest, DigestResponse, StateClient};
use crate::core::Core;
use crate::membership::Members;
use crate::state_machine::file::SnapshotFile;
use crate::state_machine::snapshot::Snapshot;
use crate::state_machine::snapshots::{Snapshots, StateWithEngine};
use crate::state_machine::space::{self, FetchError};
use crate::types::SnapshotMeta;
use crate::wire;
use bytes::Bytes;
use headwater_node_env::{DiskFile, count};
use headwater_node_metadata::snapshot::LoadError;
use headwater_node_transport::Lane;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Requests one chunk of a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotChunkRequest {
    /// The snapshot must cover this index.
    min_index: u64,
    /// The snapshot being transferred; `None` in the first request.
    of: Option<SnapshotMeta>,
    offset: u64,
}

/// Response to a [`SnapshotChunkRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    meta: SnapshotMeta,
    len: u64,
    data: Bytes,
}

const CHUNK_BYTES: usize = 1 << 20;
/// The first chunk gets `BUILD_TIMEOUT` instead, because the peer may have to build the snapshot.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
const BUILD_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// How long a snapshot is kept after a request for it.
const SERVED_LIFETIME: Duration = Duration::from_secs(120);

/// The snapshot that a peer is fetching, and when it last asked. A large one outlasts several newer ones.
#[derive(Default)]
pub(crate) struct Served(Mutex<Option<(Snapshot, Duration)>>);

impl Served {
    pub(crate) fn expire(&self, now: Duration) {
        self.0.lock().take_if(|(_, requested)| now > *requested + SERVED_LIFETIME);
    }

    /// The served or the current snapshot, if it is wanted.
    fn find(core: &Core, is_wanted: impl Fn(&Snapshot) -> bool) -> Option<Snapshot> {
        let mut served = core.served.0.lock();
        let current = core.snapshots.current()?;
        // A repair since then has replaced the state that it was taken from.
        let earlier =
            served.as_ref().map(|(it, _)| it.clone()).filter(|it| it.generation == current.generation);
        let found = earlier.into_iter().chain([current]).find(is_wanted)?;
        *served = Some((found.clone(), core.env.clock.monotonic()));
        Some(found)
    }
}

impl StateClient {
    /// Fetches a state that covers `min_index`, preferring the members in `sources`.
    pub(crate) async fn fetch_state(
        &self,
        snapshots: &Arc<Snapshots>,
        members: &Members,
        sources: &BTreeSet<u64>,
        min_index: u64,
    ) -> Result<StateWithEngine, FetchError> {
        let responses = self.collect_digests(members, DigestRequest::new(min_index, None)).await;
        let reaches = |response: &DigestResponse| match response {
            DigestResponse::Digests(_) => true,
            DigestResponse::Unknown { applied } => *applied >= min_index,
            DigestResponse::Diverged => false,
        };
        let mut candidates: Vec<u64> =
            responses.iter().filter(|(_, response)| reaches(response)).map(|(member, _)| *member).collect();
        candidates.sort_by_key(|member| !sources.contains(member));

        let mut last_error = format!("no peer can provide the state at index {min_index}");
        for member in candidates {
            match self.fetch_from(snapshots, member, members, min_index).await {
                Ok(loaded) => {
                    count(&self.counters.states_taken);
                    tracing::warn!(
                        member,
                        index = loaded.state.index(),
                        "fetched metadata state from a peer"
                    );
                    return Ok(loaded);
                }
                Err(FetchError::Source(why)) => last_error = format!("member {member}: {why}"),
                Err(local) => return Err(local),
            }
        }
        Err(last_error.into())
    }

    async fn fetch_from(
        &self,
        snapshots: &Arc<Snapshots>,
        member: u64,
        members: &Members,
        min_index: u64,
    ) -> Result<StateWithEngine, FetchError> {
        let file = self.download(snapshots, member, min_index).await?;
        let snapshots = snapshots.clone();
        let load = move || {
            let file = SnapshotFile::open(file).map_err(String::from)?;
            snapshots.load(&file).map_err(|why| match why {
                LoadError::Sink(error) => FetchError::Local(space::explain(error, file.len)),
                why => FetchError::Source(why.to_string()),
            })
        };
        let loaded = self.env.blocking(load).await?;
        let index = loaded.state.index();
        let digests = loaded.state.digests();
        if index < min_index {
            return Err(format!("snapshot ends at index {index}, before the requested index").into());
        }
        let responses = self.collect_digests(members, DigestRequest::new(index, None)).await;
        if opposing_majority(&digests, &responses, members).is_some() {
            count(&self.counters.states_refused);
            return Err(format!("state differs from the majority at index {index}").into());
        }
        Ok(loaded)
    }

    /// Copies a member's snapshot into a file without a name.
    async fn download(
        &self,
        snapshots: &Snapshots,
        member: u64,
        min_index: u64,
    ) -> Result<Arc<dyn DiskFile>, FetchError> {
        let disk = self.env.disk.clone();
        let path = snapshots.temporary_path();
        let create = move || disk.open(&path, true).and_then(|file| disk.remove(&path).map(|()| file));
        let file: Arc<dyn DiskFile> =
            self.env.blocking(create).await.map_err(|error| FetchError::Local(error.to_string()))?.into();

        let mut request = SnapshotChunkRequest { min_index, of: None, offset: 0 };
        loop {
            let timeout = if request.of.is_some() { CHUNK_TIMEOUT } else { BUILD_TIMEOUT };
            let call = self.client.request(
                member,
                Lane::Bulk,
                "/state/snapshot",
                self.client.message(&request),
                timeout,
            );
            let response = call.await.map_err(|error| error.to_string())?;
            let chunk =
                wire::read_message::<Result<SnapshotChunk, String>>(&response).map_err(String::from)??;

            let target = file.clone();
            let offset = request.offset;
            let data = chunk.data.clone();
            self.env
                .blocking(move || target.write_at(offset, &data))
                .await
                .map_err(|error| FetchError::Local(space::explain(error, chunk.len)))?;

            request.offset += chunk.data.len() as u64;
            request.of = Some(chunk.meta);
            if request.offset >= chunk.len {
                return Ok(file);
            }
            if chunk.data.is_empty() {
                return Err("snapshot is truncated".to_owned().into());
            }
        }
    }
}

/// Serves a chunk of the local snapshot, building a recent enough one first if needed.
pub(crate) async fn serve_chunk(
    core: &Arc<Core>,
    request: SnapshotChunkRequest,
) -> Result<SnapshotChunk, String> {
    if core.consistency.is_diverged() {
        return Err("state has diverged and is being repaired".to_owned());
    }
    let snapshot = match &request.of {
        Some(meta) => {
            Served::find(core, |it| it.meta == *meta).ok_or("snapshot was replaced by a newer one")?
        }
        None => core
            .env
            .timeout(BUILD_TIMEOUT, snapshot_covering(core, request.min_index))
            .await
            .ok_or("timed out waiting for a snapshot")?,
    };
    let file = snapshot.file(&core.env).await.map_err(|error| error.to_string())?;
    let len = file.len;
    let read = move || file.read(request.offset, CHUNK_BYTES);
    let data = core.env.blocking(read).await.map_err(|error| error.to_string())?;
    if request.offset + data.len() as u64 >= len {
        core.served.0.lock().take();
    }
    Ok(SnapshotChunk { meta: snapshot.meta, len, data: data.into() })
}

/// Waits for a snapshot that covers `index`.
async fn snapshot_covering(core: &Core, index: u64) -> Snapshot {
    core.published.wait_applied(index).await;
    loop {
        if let Some(snapshot) = Served::find(core, |it| it.index() >= index) {
            return snapshot;
        }
        // Ignored while a snapshot is being built.
        if let Err(error) = core.raft.trigger().snapshot().await {
            tracing::debug!(%error, "failed to trigger a snapshot");
        }
        core.env.clock.sleep(RETRY_DELAY).await;
    }
}
