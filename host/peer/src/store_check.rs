//! The RPC with which a node finds out whether a peer uses the same store.

use crate::rpc::{self, Rpc};
use crate::{RpcError, client, peers};
use headwater_node_metadata::Session;
use headwater_node_raft::Member;
use headwater_node_transport::{PeerError, Transport};
use serde::{Deserialize, Serialize};

/// The result of comparing two nodes' stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreMatch {
    /// They are one store.
    Same,
    /// They are separate.
    Different,
    /// The comparison failed, with the cause.
    Unknown(String),
}

/// The response of [`PeerService::compare_store`](crate::PeerService::compare_store).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoreComparison {
    /// The session that the responding process serves.
    pub session: Option<Session>,
    /// The result.
    pub result: StoreMatch,
}

/// Calls [`PeerService::compare_store`](crate::PeerService::compare_store). The callee is a Raft member, because
/// it may be another process of the caller's node. The caller sets the timeout.
pub async fn compare_store(
    transport: &Transport,
    member: Member,
    marker: Option<u128>,
) -> Result<StoreComparison, RpcError> {
    let request = client::request(Rpc::CompareStore, rpc::encode(&marker));
    let peer = transport.book().get(member.member).ok_or(PeerError::UnknownNode(member.node))?;
    client::decode(peers::send(transport, peer, request).await?).await
}
