//! Linearizable reads (ReadIndex). Before a node reports on a stream that it does not own, its view must
//! contain everything committed before the request.
//!
//! A leader that has committed an entry in its own term returns its commit index once a quorum confirms it,
//! in a round that began after the request. A request therefore serves only the callers that were waiting
//! when it was sent; later callers share the next one.

use crate::consistency::{ConsistencyStatus, NO_MAJORITY, confirm};
use crate::core::Core;
use crate::error::Unavailable;
use crate::wire;
use headwater_node_env::count;
use headwater_node_env::task::spawn_critical;
use headwater_node_metadata::Digest;
use headwater_node_transport::Lane;
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How long a barrier waits.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// The leader's response to a read index request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ReadIndexResponse {
    /// Everything committed before the request is at or below this index.
    Index {
        /// That index.
        index: u64,
        /// Fencing digest at that index, if the response comes from another member.
        state: Option<Digest>,
    },
    /// The member is not the leader, or has no quorum.
    Rejected(String),
}

/// Maximum number of queued callers.
const QUEUE_CAPACITY: usize = 65_536;
/// Timeout after which a read index request is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(30);
/// How long the leader waits to apply the index that it returns.
const APPLY_TIMEOUT: Duration = Duration::from_millis(100);

/// Batches read barriers into one read index request at a time.
#[derive(Clone)]
pub(crate) struct Barrier {
    core: Arc<Core>,
    queue: mpsc::Sender<oneshot::Sender<()>>,
    last_error: Arc<Mutex<String>>,
}

impl Barrier {
    pub(crate) fn start(core: Arc<Core>) -> Barrier {
        let (queue, waiting) = mpsc::channel(QUEUE_CAPACITY);
        let last_error = Arc::new(Mutex::new("no response from a leader".to_owned()));
        spawn_critical("read-barrier", run(core.clone(), waiting, last_error.clone()));
        Barrier { core, queue, last_error }
    }

    /// Waits until the local view contains everything committed before this call.
    pub(crate) async fn wait(&self) -> Result<(), Unavailable> {
        count(&self.core.counters.barriers);
        if self.core.consistency.status() == ConsistencyStatus::Unsettled {
            return Err(Unavailable(NO_MAJORITY.to_owned()));
        }
        self.core.wait_for_generation(BARRIER_TIMEOUT).await?;
        let (done, passed) = oneshot::channel();
        if let Err(error) = self.queue.try_send(done) {
            return Err(Unavailable(match error {
                mpsc::error::TrySendError::Full(_) => "too many pending reads".to_owned(),
                mpsc::error::TrySendError::Closed(_) => "the raft member has stopped".to_owned(),
            }));
        }
        match self.core.env.timeout(BARRIER_TIMEOUT, passed).await {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) => Err(Unavailable("the raft member has stopped".to_owned())),
            None => Err(Unavailable(self.core.root_cause_or(self.last_error.lock().clone()))),
        }
    }
}

async fn run(
    core: Arc<Core>,
    mut queue: mpsc::Receiver<oneshot::Sender<()>>,
    last_error: Arc<Mutex<String>>,
) {
    let mut waiting: Vec<oneshot::Sender<()>> = Vec::new();
    let mut stop = core.stop.subscribe();
    loop {
        waiting.retain(|waiter| !waiter.is_closed());
        if waiting.is_empty() {
            tokio::select! {
                biased;
                waiter = queue.recv() => match waiter {
                    Some(waiter) => waiting.push(waiter),
                    None => return,
                },
                _ = stop.wait_for(|stop| *stop) => return,
            }
        }

        // Only callers that queued before the request is sent may use its result.
        while let Ok(waiter) = queue.try_recv() {
            waiting.push(waiter);
        }

        count(&core.counters.barrier_rounds);
        match core.env.timeout(REQUEST_TIMEOUT, read_index(&core)).await {
            Some(ReadIndexResponse::Index { index, state }) => {
                let served = std::mem::take(&mut waiting);
                let core = core.clone();
                tokio::spawn(async move {
                    core.published.wait_applied(index).await;
                    confirm(&core, index, state).await;
                    for waiter in served {
                        let _ = waiter.send(());
                    }
                });
            }
            Some(ReadIndexResponse::Rejected(why)) => {
                *last_error.lock() = why;
                core.env.clock.sleep(RETRY_DELAY).await;
            }
            None => *last_error.lock() = "request to the leader timed out".to_owned(),
        }
    }
}

/// Requests the commit index. A result also proves that there is a quorum.
pub(crate) async fn read_index(core: &Arc<Core>) -> ReadIndexResponse {
    let sent = core.env.clock.monotonic();
    let response = ask_leader(core).await;
    if matches!(response, ReadIndexResponse::Index { .. }) {
        core.record_quorum(sent);
    }
    response
}

async fn ask_leader(core: &Arc<Core>) -> ReadIndexResponse {
    match core.leader() {
        None => ReadIndexResponse::Rejected("there is no leader".to_owned()),
        Some(leader) if leader == core.me.member => on_leader(core).await,
        Some(leader) => {
            let message = core.client.message(&());
            let call = core.client.request(leader, Lane::Control, "/barrier", message, REQUEST_TIMEOUT);
            let Some(response) = core.while_leading(leader, call).await else {
                return ReadIndexResponse::Rejected("the leader has changed".to_owned());
            };
            let response = response.map_err(crate::error::leader_failure);
            let read =
                response.and_then(|bytes| wire::read_message::<Result<ReadIndexResponse, String>>(&bytes)?);
            read.unwrap_or_else(ReadIndexResponse::Rejected)
        }
    }
}

/// Serves a follower's read index request.
pub(crate) async fn handle_read_index(core: &Arc<Core>) -> ReadIndexResponse {
    match on_leader(core).await {
        ReadIndexResponse::Index { index, .. } => {
            // The entry is committed, so it will be applied shortly.
            core.env.timeout(APPLY_TIMEOUT, core.published.wait_applied(index)).await;
            let state = core.published.recent.at(index).map(|digests| digests.fencing);
            ReadIndexResponse::Index { index, state }
        }
        rejected => rejected,
    }
}

async fn on_leader(core: &Arc<Core>) -> ReadIndexResponse {
    match core.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
        Ok((read, _)) => ReadIndexResponse::Index { index: read.index(), state: None },
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(quorum))) => {
            ReadIndexResponse::Rejected(format!(
                "no quorum: the leader reaches only {} voters, including itself",
                quorum.got.len()
            ))
        }
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
            ReadIndexResponse::Rejected("the contacted member is not the leader".to_owned())
        }
        Err(error) => ReadIndexResponse::Rejected(error.to_string()),
    }
}
