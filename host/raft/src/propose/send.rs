//! One attempt to submit an entry to the leader. The caller retries: numbered entries and registrations are
//! idempotent.

use super::placements::{PLACE_PATH, write_unless_redundant};
use super::request::Ids;
use crate::consistency::confirm;
use crate::core::Core;
use crate::peer::network::size_timeout;
use crate::types::Proposal;
use crate::upgrade::finalize;
use crate::wire;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use headwater_node_env::count;
use headwater_node_metadata::{Digest, Entry, Outcome, Session};
use headwater_node_transport::Lane;
use openraft::errors::{ClientWriteError, RaftError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Result of one attempt.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Attempt {
    /// The entry was committed and applied.
    Applied {
        /// The log index.
        index: u64,
        /// One outcome for each command.
        outcomes: Vec<Outcome>,
        /// The responder's fencing digest at that index.
        state: Option<Digest>,
    },
    /// The outcome is unknown: the entry may have applied, or may still apply.
    Retry(String),
    /// The member has stopped.
    Stopped(String),
    /// The entry was not appended, and never will be.
    Skipped {
        /// The entry is redundant at this index.
        index: u64,
    },
}

/// Whether the leader must append an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Always,
    UnlessRedundant,
}

/// Base timeout of a forwarded entry. Large entries get extra time for both hops, to the leader and on to a
/// quorum.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one attempt waits for a leader.
const LEADER_WAIT: Duration = Duration::from_millis(500);

/// Submits an entry to the leader. On success it is in the local view and the responder's state is confirmed.
pub(super) async fn once(core: &Arc<Core>, entry: &Arc<Entry>, requests: &[String], need: Need) -> Attempt {
    let attempt = submit(core, entry, requests, need).await;
    if let Attempt::Applied { index, state, .. } = attempt {
        core.published.wait_applied(index).await;
        if !confirm(core, index, state).await {
            return Attempt::Retry("the leader's state had diverged".to_owned());
        }
    }
    attempt
}

async fn submit(core: &Arc<Core>, entry: &Arc<Entry>, requests: &[String], need: Need) -> Attempt {
    headwater_node_env::fail_point!("raft.propose.send");
    let Some(leader) = core.leader() else {
        core.env.timeout(LEADER_WAIT, core.leader_changes(None)).await;
        return Attempt::Retry("there is no leader".to_owned());
    };
    if leader == core.me.member {
        return match need {
            Need::Always => locally(core, entry.clone()).await,
            Need::UnlessRedundant => write_unless_redundant(core, entry.clone()).await,
        };
    }

    count(&core.counters.forwards_sent);
    let message = core.client.message(&(&**entry, requests));
    let limit = FORWARD_TIMEOUT + 2 * size_timeout(message.len());
    let path = if need == Need::Always { "/propose" } else { PLACE_PATH };
    let call = core.client.request(leader, Lane::Control, path, message, limit);
    let Some(response) = core.while_leading(leader, call).await else {
        return Attempt::Retry("the leader has changed".to_owned());
    };
    headwater_node_env::fail_point!("raft.propose.answer", {
        return Attempt::Retry("fail point raft.propose.answer".to_owned());
    });

    let attempt = response.map_err(crate::error::leader_failure);
    let attempt = attempt.and_then(|bytes| wire::read_message::<Result<Attempt, String>>(&bytes)?);
    match attempt {
        // Only the other member has stopped.
        Ok(Attempt::Stopped(why)) | Err(why) => Attempt::Retry(why),
        Ok(attempt) => attempt,
    }
}

/// An entry forwarded by a follower, with its request ids.
pub(crate) type ForwardedEntry = (Entry, Vec<String>);

/// Proposes an entry forwarded by a follower.
pub(crate) async fn on_leader(core: &Arc<Core>, entry: Entry, requests: Vec<String>, need: Need) -> Attempt {
    if let Entry::Batch(batch) = &entry {
        let session = batch.session;
        let number = batch.number;
        tracing::debug!(%session, number, requests = %Ids(&requests), "received forwarded proposal");
    }
    if !core.is_leader() {
        return Attempt::Retry("not the leader".to_owned());
    }

    let attempt = match need {
        Need::Always => write_once(core, Arc::new(entry)).await,
        Need::UnlessRedundant => write_unless_redundant(core, Arc::new(entry)).await,
    };
    match attempt {
        Attempt::Applied { index, outcomes, .. } => {
            let state = core.published.recent.at(index).map(|digests| digests.fencing);
            Attempt::Applied { index, outcomes, state }
        }
        attempt => attempt,
    }
}

/// The latest uncommitted entry of each session, if it was forwarded or could have been skipped.
#[derive(Default)]
pub(crate) struct InFlight(Mutex<BTreeMap<Session, (Arc<Entry>, Writing)>>);

type Writing = Shared<BoxFuture<'static, Attempt>>;

impl InFlight {
    pub(super) fn find(&self, is_wanted: impl Fn(&Entry) -> bool) -> Option<Writing> {
        self.0.lock().values().find(|(entry, _)| is_wanted(entry)).map(|(_, writing)| writing.clone())
    }
}

/// Appends an entry. A retry waits for the copy in flight, so that a slow quorum does not fill the log with
/// duplicates.
pub(super) async fn write_once(core: &Arc<Core>, entry: Arc<Entry>) -> Attempt {
    let Entry::Batch(batch) = &*entry else { return locally(core, entry).await };
    let session = batch.session;
    let writing = {
        let mut in_flight = core.forwarded.0.lock();
        match in_flight.get(&session) {
            Some((same, writing)) if *same == entry => writing.clone(),
            _ => {
                let writing = write(core.clone(), session, entry.clone());
                in_flight.insert(session, (entry, writing.clone()));
                writing
            }
        }
    };
    writing.await
}

/// Writes in a separate task that survives cancellation and clears the in-flight record.
fn write(core: Arc<Core>, session: Session, entry: Arc<Entry>) -> Writing {
    let writing = tokio::spawn(async move {
        let attempt = locally(&core, entry.clone()).await;
        let mut in_flight = core.forwarded.0.lock();
        if in_flight.get(&session).is_some_and(|(last, _)| Arc::ptr_eq(last, &entry)) {
            in_flight.remove(&session);
        }
        attempt
    });
    writing.map(|attempt| attempt.unwrap_or_else(|error| Attempt::Retry(error.to_string()))).boxed().shared()
}

async fn locally(core: &Arc<Core>, entry: Arc<Entry>) -> Attempt {
    if let Some(upgrade) = finalize::initial_entry(core) {
        let attempt = append(core, Arc::new(upgrade)).await;
        if !matches!(attempt, Attempt::Applied { .. }) {
            return attempt;
        }
    }
    append(core, entry).await
}

async fn append(core: &Core, entry: Arc<Entry>) -> Attempt {
    match core.raft.client_write(Proposal(entry)).await {
        Ok(written) => {
            Attempt::Applied { index: written.log_id.index, outcomes: written.data.outcomes, state: None }
        }
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
            // Also right after an election, until a quorum has confirmed the new leader.
            Attempt::Retry("no leader is confirmed by a quorum".to_owned())
        }
        Err(RaftError::APIError(error)) => Attempt::Retry(error.to_string()),
        Err(RaftError::Fatal(error)) => Attempt::Stopped(error.to_string()),
    }
}
