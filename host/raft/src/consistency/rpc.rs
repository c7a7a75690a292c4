//! The digest RPC: a member sends its state digests at a log index and requests a peer's. The messages are
//! small and use the control lane.

use crate::core::Core;
use crate::counters::Counters;
use crate::membership::Members;
use crate::peer::client::Client;
use crate::wire;
use futures_util::future::join_all;
use headwater_node_env::Env;
use headwater_node_metadata::{Digests, version};
use headwater_node_transport::Lane;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Later cluster versions keep this digest scheme, so members on both sides of an upgrade can compare.
const DIGEST_FORMAT: u32 = version::V14;

/// Requests a member's digests immediately after the entry at `index`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct DigestRequest {
    pub index: u64,
    /// Digests of different schemes are not comparable.
    format_version: u32,
    /// The sender's digests, if it has a usable state.
    own: Option<Digests>,
}

impl DigestRequest {
    pub(crate) fn new(index: u64, own: Option<Digests>) -> DigestRequest {
        DigestRequest { index, format_version: DIGEST_FORMAT, own }
    }
}

/// Response to a [`DigestRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DigestResponse {
    /// The value at the requested index.
    Digests(Digests),
    /// The member has not applied that index yet, or no longer has its digests.
    Unknown {
        /// The member's applied index.
        applied: u64,
    },
    /// The member has discarded its state and is repairing it.
    Diverged,
}

/// How long the handler waits for the requested index to be applied.
const APPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of one digest request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Client for other members' digests and snapshots. Usable before Raft starts.
pub(crate) struct StateClient {
    pub me: u64,
    pub client: Arc<Client>,
    pub env: Env,
    pub counters: Arc<Counters>,
}

impl StateClient {
    /// Returns `None` if the member does not respond.
    pub(crate) async fn request(&self, member: u64, request: DigestRequest) -> Option<DigestResponse> {
        let message = self.client.message(&request);
        let response =
            self.client.request(member, Lane::Control, "/state", message, REQUEST_TIMEOUT).await.ok()?;
        wire::read_message::<Result<DigestResponse, String>>(&response).ok()?.ok()
    }

    /// Queries all other members concurrently, omitting those that do not respond.
    pub(crate) async fn collect_digests(
        &self,
        members: &Members,
        request: DigestRequest,
    ) -> BTreeMap<u64, DigestResponse> {
        self.digests_of(Vec::from_iter(members.others(self.me)), request).await
    }

    pub(super) async fn digests_of(
        &self,
        members: Vec<u64>,
        request: DigestRequest,
    ) -> BTreeMap<u64, DigestResponse> {
        let calls = members
            .into_iter()
            .map(async |member| self.request(member, request).await.map(|response| (member, response)));
        join_all(calls).await.into_iter().flatten().collect()
    }
}

/// Serves a digest request, and triggers a consistency check if the sender's digests differ.
pub(crate) async fn handle(core: &Core, request: DigestRequest) -> DigestResponse {
    if core.consistency.is_diverged() {
        return DigestResponse::Diverged;
    }
    let reached = core.env.timeout(APPLY_TIMEOUT, core.published.wait_applied(request.index)).await;
    let own = reached.and_then(|()| core.published.recent.at(request.index));
    let Some(own) = own.filter(|_| request.format_version == DIGEST_FORMAT) else {
        return DigestResponse::Unknown { applied: core.published.applied() };
    };
    if request.own.is_some_and(|theirs| theirs != own) {
        core.consistency.trigger_check();
    }
    DigestResponse::Digests(own)
}
