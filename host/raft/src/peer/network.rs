//! openraft's network traits, implemented on the transport.

use super::client::Client;
use super::messages::{self, AppendResponse};
use super::receive::{InstallChunkRequest, InstallChunkResponse};
use crate::counters::Counters;
use crate::state_machine::snapshot::Snapshot;
use crate::types::{Config, MemberInfo, Vote};
use crate::wire;
use bytes::Bytes;
use headwater_node_env::{Env, count};
use headwater_node_transport::{Lane, PeerError};
use openraft::OptionalSend;
use openraft::alias::SnapshotOf;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// The peer syncs entries before responding, and a slow disk should not cause retries.
const APPEND_TIMEOUT: Duration = Duration::from_secs(4);
const CHUNK_BYTES: usize = 1 << 20;
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// The last chunk gets its response only after the snapshot is installed.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(120);
/// In bytes per second. A larger snapshot gets more time.
const MIN_INSTALL_RATE: u64 = 2 << 20;

/// Creates the RPC client of each member.
pub(crate) struct Network {
    pub client: Arc<Client>,
    pub env: Env,
    pub counters: Arc<Counters>,
}

impl RaftNetworkFactory<Config> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _: &MemberInfo) -> Link {
        Link { target, client: self.client.clone(), env: self.env.clone(), counters: self.counters.clone() }
    }
}

/// Raft RPC client for one member.
pub(crate) struct Link {
    target: u64,
    client: Arc<Client>,
    env: Env,
    counters: Arc<Counters>,
}

fn rpc_error(error: &PeerError) -> RPCError<Config> {
    match error {
        // Raft backs off before it retries.
        PeerError::NotSent { .. } | PeerError::UnknownNode(_) | PeerError::Refused { .. } => {
            RPCError::Unreachable(Unreachable::from_string(error))
        }
        PeerError::Broken { .. } => RPCError::Network(NetworkError::from_string(error)),
    }
}

/// Extra timeout for a large message: one second per 256 KiB.
pub(crate) fn size_timeout(bytes: usize) -> Duration {
    Duration::from_secs(u64::try_from(bytes).unwrap_or(u64::MAX) >> 18)
}

impl Link {
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        lane: Lane,
        path: &str,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, RPCError<Config>> {
        let message = self.client.message(request);
        let timeout = timeout + size_timeout(message.len());
        let response = self.client.request(self.target, lane, path, message, timeout).await;
        let response = response.map_err(|error| rpc_error(&error))?;
        let response: Result<A, String> = wire::read_message(&response)
            .map_err(|why| RPCError::Unreachable(Unreachable::from_string(why)))?;
        response.map_err(|why| RPCError::Unreachable(Unreachable::from_string(why)))
    }

    async fn send_chunks(
        &self,
        vote: Vote,
        snapshot: &Snapshot,
    ) -> Result<SnapshotResponse<Config>, RPCError<Config>> {
        let file = snapshot.file(&self.env).await.map_err(|error| {
            tracing::warn!(%error, "cannot export the metadata for another node; check the space in --data");
            RPCError::Unreachable(Unreachable::from_string(error))
        })?;
        let install_timeout = INSTALL_TIMEOUT + Duration::from_secs(file.len / MIN_INSTALL_RATE);
        let mut chunk = InstallChunkRequest {
            vote,
            meta: file.meta.clone(),
            len: file.len,
            offset: 0,
            data: Bytes::new(),
        };
        let mut progress = (0, 0);

        loop {
            // The first chunk is empty and queries how much the peer already has.
            let last = chunk.offset + chunk.data.len() as u64 == file.len;
            let timeout = if last { install_timeout } else { CHUNK_TIMEOUT };
            let response: InstallChunkResponse =
                self.call(Lane::Bulk, "/raft/snapshot", &chunk, timeout).await?;
            count(&self.counters.snapshot_chunks_sent);
            let have = match response {
                InstallChunkResponse::Done { vote } => {
                    count(&self.counters.snapshots_sent);
                    return Ok(SnapshotResponse::new(vote));
                }
                InstallChunkResponse::Received(have) => have.min(file.len),
            };

            progress = if have > progress.0 { (have, 0) } else { (progress.0, progress.1 + 1) };
            if progress.1 > 8 {
                let why = "snapshot transfer stalled";
                return Err(RPCError::Unreachable(Unreachable::from_string(why)));
            }

            headwater_node_env::fail_point!("raft.snapshot.send");
            let from = file.clone();
            let data = self.env.blocking(move || from.read(have, CHUNK_BYTES)).await;
            let data = data.map_err(|e| RPCError::Unreachable(Unreachable::from_string(e)))?;
            chunk.offset = have;
            chunk.data = data.into();
        }
    }
}

impl RaftNetworkV2<Config> for Link {
    type SnapshotData = Snapshot;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Config>,
        option: RPCOption,
    ) -> Result<AppendResult<Config>, RPCError<Config>> {
        let timeout = if rpc.entries.is_empty() { option.hard_ttl() } else { APPEND_TIMEOUT };
        let response: AppendResponse = self.call(Lane::Control, "/raft/append", &rpc, timeout).await?;
        let why = "the peer reported a conflict before the first log entry";
        response.load(&rpc).ok_or_else(|| RPCError::Unreachable(Unreachable::from_string(why)))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Config>,
        option: RPCOption,
    ) -> Result<VoteResponse<Config>, RPCError<Config>> {
        self.call(Lane::Control, "/raft/vote", &messages::VoteRequest::from(rpc), option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Config>,
        option: RPCOption,
    ) -> Result<VoteResponse<Config>, RPCError<Config>> {
        self.call(Lane::Control, "/raft/prevote", &messages::VoteRequest::from(rpc), option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Config, Snapshot>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Config>, StreamingError<Config>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.send_chunks(vote, &snapshot.snapshot) => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Config>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Config>, RPCError<Config>> {
        self.call(Lane::Control, "/raft/transfer", &request, option.hard_ttl()).await
    }
}
