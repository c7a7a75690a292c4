//! Compares this node's store with those of the other Raft members.

use super::verdict::{self, Comparison, Verdict};
use crate::Components;
use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_node_metadata::NodeId;
use headwater_node_peer::{RpcError, StoreMatch, compare_store};
use headwater_node_raft::Member;
use headwater_node_store::{Store, StoreError, Stores};
use std::collections::BTreeSet;
use std::time::Duration;

/// Includes the peer's requests to the store.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether Raft has no other member.
pub(crate) fn is_alone(parts: &Components) -> bool {
    let status = parts.metadata.status();
    status.voters == [status.me] && status.learners.is_empty()
}

/// Writes a marker and asks the other members whether they see it.
pub(crate) async fn compare(parts: &Components) -> Verdict {
    if is_alone(parts) {
        return Verdict::Agreed;
    }
    let marker = match parts.stores.main.create_marker().await {
        Ok(marker) => Some(marker),
        Err(StoreError::Full(_)) => None,
        Err(error) => return Verdict::Undecided(error.to_string()),
    };
    let decided = ask_members(parts, marker, Comparison::decides).await;
    if let Some(marker) = marker {
        parts.stores.main.delete_marker(marker).await;
    }
    decided.unwrap_or_else(|all| verdict::by_majority(&all))
}

/// Like [`compare`] for a WAL store, which only the sessions of the nodes in `users` have recorded.
pub(crate) async fn compare_wal_stores(
    parts: &Components,
    store: &Store,
    users: &BTreeSet<NodeId>,
) -> Verdict {
    if users.is_empty() {
        return Verdict::Agreed;
    }
    let marker = match store.create_marker().await {
        Ok(marker) => marker,
        Err(error) => return Verdict::Undecided(error.to_string()),
    };
    let decides = |it: &Comparison| it.decides().filter(|_| users.contains(&it.node));
    let decided = ask_members(parts, Some(marker), decides).await;
    store.delete_marker(marker).await;
    decided.unwrap_or_else(|all| verdict::among_users(&all, users))
}

/// Returns the first verdict that a single response decides, or else all responses.
async fn ask_members(
    parts: &Components,
    marker: Option<u128>,
    decides: impl Fn(&Comparison) -> Option<Verdict>,
) -> Result<Verdict, Vec<Comparison>> {
    let status = parts.metadata.status();
    let members = status.voters.iter().chain(&status.learners);
    let mut pending: FuturesUnordered<_> =
        members.map(|member| compare_with(parts, *member, status.voters.contains(member), marker)).collect();
    let mut all = Vec::new();
    while let Some(comparison) = pending.next().await {
        if let Some(verdict) = decides(&comparison) {
            return Ok(verdict);
        }
        all.push(comparison);
    }
    Err(all)
}

/// Markers have random names, so the peer need not say to which of its stores it wrote one.
async fn has_marker(stores: &Stores, marker: u128) -> Result<bool, StoreError> {
    let in_main = stores.main.has_marker(marker).await;
    match stores.separate() {
        Some((_, wal_store)) if !matches!(in_main, Ok(true)) => {
            Ok(wal_store.has_marker(marker).await? || in_main?)
        }
        _ => in_main,
    }
}

/// Looks for a peer's marker. `None` means that the peer's store is full, so it could not write one.
pub(crate) async fn respond(stores: &Stores, marker: Option<u128>) -> StoreMatch {
    let result = match marker {
        Some(marker) => has_marker(stores, marker)
            .await
            .map(|found| if found { StoreMatch::Same } else { StoreMatch::Different }),
        None => match stores.main.create_marker().await {
            // Nodes must be able to restart on a full store, because only they can free space.
            Err(StoreError::Full(_)) => Ok(StoreMatch::Same),
            Err(error) => Err(error),
            Ok(marker) => {
                stores.main.delete_marker(marker).await;
                Ok(StoreMatch::Unknown("its store has free space, but this node's is full".into()))
            }
        },
    };
    result.unwrap_or_else(|error| StoreMatch::Unknown(error.to_string()))
}

async fn compare_with(parts: &Components, member: Member, votes: bool, marker: Option<u128>) -> Comparison {
    let metadata = &parts.metadata;
    let node = member.node;
    let comparison = |serves, result| Comparison { node, votes, serves, result };
    if member == metadata.me() {
        return comparison(false, StoreMatch::Same);
    }
    let response = parts.env.timeout(TIMEOUT, compare_store(metadata.transport(), member, marker)).await;
    match response.unwrap_or(Err(RpcError::Timeout)) {
        Ok(response) => {
            let serves = response.session.is_some() && response.session == metadata.view().session_of(node);
            comparison(serves, response.result)
        }
        Err(error) => comparison(false, StoreMatch::Unknown(error.to_string())),
    }
}
