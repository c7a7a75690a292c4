//! Keeps a node from serving on a copy of the store, or on an older state of it. A copy has the same cluster id,
//! so bootstrapping cannot tell. The contract is in `docs/design/storage.md`.
//!
//! - `position`: before Raft starts, the archive must reach as far as this data directory has seen it
//! - `peers`, `verdict`: before each registration, the peers must see what this node writes
//! - `contents`: if no peer serves yet, the store must have the newest objects of the metadata
//! - `wal_store`: the last two for a separate WAL store
//! - `pairing`: before the first registration, a WAL store must not belong to another copy of the store
//! - `files`: while the node serves, a directory must keep the store and the file WAL
//! - `watch`: while the node serves, a store must keep what it has made durable

mod contents;
pub(crate) mod files;
pub(crate) mod pairing;
mod peers;
pub(crate) mod position;
mod verdict;
pub(crate) mod wal_store;
pub(crate) mod watch;

pub(crate) use peers::respond;

use crate::{Components, NodeError};
use headwater_node_env::Env;
use headwater_node_metadata::NodeId;
use headwater_node_raft::StartError;
use headwater_node_store::StoreError;
use std::collections::BTreeSet;
use std::time::Duration;
use verdict::Verdict;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Who has shown that a store is the cluster's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Witness {
    /// A node that serves from it.
    ServingNode,
    /// The members' data directories, which may have returned to a snapshot together with the store.
    Metadata,
}

/// Waits until the store is known to be the cluster's, and fails if it is known not to be.
pub(crate) async fn verify(parts: &Components) -> Result<Witness, NodeError> {
    // Planted bug: see tests/simulation/workloads/planted.rs.
    headwater_node_env::fail_point!("bug.skip_store_check", {
        return Ok(Witness::Metadata);
    });
    let waiting = "cannot register yet: verifying that --store is the cluster's store";
    until_decided(&parts.env, waiting, || round(parts)).await
}

async fn round(parts: &Components) -> Round<Witness> {
    if let Err(error) = parts.metadata.barrier().await {
        return Round::Undecided(error.to_string());
    }
    match peers::compare(parts).await {
        Verdict::InUse => Round::Passed(Witness::ServingNode),
        Verdict::Agreed => match contents::find_missing(parts).await {
            Ok(None) => Round::Passed(Witness::Metadata),
            Ok(Some(object)) => Round::Outdated(outdated(&format!("it lacks {object}")).into()),
            Err(error) => Round::Undecided(error.to_string()),
        },
        Verdict::Different(nodes) => Round::Different(different(&nodes)),
        Verdict::Undecided(cause) => Round::Undecided(cause),
    }
}

/// The result of checking a store once.
enum Round<T> {
    Passed(T),
    Outdated(NodeError),
    Different(StartError),
    /// With the cause.
    Undecided(String),
}

/// Repeats a check, and logs `waiting` with each new cause.
async fn until_decided<T, F: Future<Output = Round<T>>>(
    env: &Env,
    waiting: &str,
    check: impl Fn() -> F,
) -> Result<T, NodeError> {
    let mut differed = false;
    let mut logged = None;
    loop {
        let round = check().await;
        // Exiting needs two rounds in a row, each with its own marker.
        let is_confirmed = std::mem::replace(&mut differed, matches!(round, Round::Different(_)));
        match round {
            Round::Passed(result) => return Ok(result),
            Round::Outdated(error) => return Err(error),
            Round::Different(error) if is_confirmed => return Err(error.into()),
            Round::Undecided(cause) if logged.as_ref() != Some(&cause) => {
                tracing::warn!(cause, "{waiting}");
                logged = Some(cause);
            }
            Round::Different(_) | Round::Undecided(_) => {}
        }
        env.clock.sleep(RETRY_INTERVAL).await;
    }
}

fn different(nodes: &BTreeSet<NodeId>) -> StartError {
    StartError::Refused(format!(
        "--store is a copy, not the store of {}. Serving from it would lose acknowledged appends. Set --store and \
         its endpoint variables as on the other nodes. To move the cluster, stop all nodes, copy the store and \
         start them all on the copy",
        verdict::list(nodes)
    ))
}

fn outdated(evidence: &str) -> StoreError {
    StoreError::Failed {
        what: "match the metadata".into(),
        reason: format!(
            "{evidence}, so it is an older copy of the cluster's store. Set --store to the current store, or copy \
             that again while all nodes are stopped. If only this copy is left, run \
             `headwater restore --older-copy` on it with an empty data directory, which discards the later changes"
        ),
    }
}
