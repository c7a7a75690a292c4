//! Registers a session in the metadata log.
//!
//! The epoch is the wall clock at process start, or just above the last epoch of the data directory. So a clock
//! that went backwards is rejected only if another directory holds the node's highest epoch.

use crate::retries::Retries;
use headwater_node_env::Env;
use headwater_node_metadata::version::V23;
use headwater_node_metadata::{
    Epoch, NodeId, NodeInfo, Register, RegisterExtension, Rejection, Session, State, WalFormat,
};
use headwater_node_raft::{Metadata, RegisterError};
use headwater_node_store::{Store, StoreError};
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Why registration failed.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The clock of this machine is behind the one that the last process of this node had.
    #[error(
        "cannot register: the clock went backwards. It gives epoch {offered}, but node {node} already \
         used epoch {highest}, {ahead} later. Correct the clock, wait until it has passed {highest}, \
         use the data directory that the node last ran with, or start with a new --node-id and an empty one"
    )]
    ClockWentBackwards {
        /// The node.
        node: NodeId,
        /// What the clock gives.
        offered: Epoch,
        /// What is recorded.
        highest: Epoch,
        /// The formatted difference.
        ahead: String,
    },
    /// Another process of this node exists.
    #[error("node {node} was replaced by a later process at epoch {epoch}")]
    Replaced {
        /// The node.
        node: NodeId,
        /// Of the later process.
        epoch: Epoch,
    },
    /// Any other rejection.
    #[error("the registration of node {0} was rejected: {1}")]
    Rejected(NodeId, Rejection),
    /// The raft member ended.
    #[error("{0}")]
    Stopped(String),
}

/// The data that a process registers with.
#[derive(Clone, Debug)]
pub struct Registration {
    /// The node.
    pub node: NodeId,
    /// Random number of the process.
    pub nonce: u128,
    /// Address, slots, labels, engine and preferred WAL format.
    pub info: NodeInfo,
}

/// The epoch of a process's first session, given its clock at startup.
pub(crate) fn first_epoch(clock: Epoch, metadata: &Metadata) -> Epoch {
    let epoch = Epoch(metadata.process_epoch());
    if epoch.0 > clock.0 + 1_000 {
        let behind = format_skew(epoch.0 - clock.0);
        tracing::warn!(%epoch, behind, "the clock is behind this node's previous epoch; continuing above that epoch");
    }
    epoch
}

/// Registers at `epoch`, or at the next free one when a process of the same millisecond has it.
/// Starts the WAL in `store`. Waits for a quorum as long as it takes.
///
/// `may_have_gone_back` says that no running process knows the metadata to be the latest.
pub(crate) async fn register(
    env: &Env,
    metadata: &Metadata,
    store: &Store,
    who: &Registration,
    mut epoch: Epoch,
    mut continues: Option<Epoch>,
    may_have_gone_back: bool,
) -> Result<Session, SessionError> {
    let mut retries = Retries::new(env, "waiting for a quorum", RETRY_INTERVAL);
    let mut info = who.info.clone();
    let mut prepared = None;

    loop {
        // A removed node keeps voting until the leader lets it exit, or it is readmitted.
        metadata.wait_for(|view| !view.is_removed(who.node)).await;
        let session = Session { node: who.node, epoch };
        if prepared != Some(session) {
            // The WAL directory must exist before recovery can look for it.
            info.wal = match store.prepare_log(session, who.info.wal).await {
                Ok(form) => form,
                Err(StoreError::Taken { .. }) => {
                    epoch = Epoch(epoch.0 + 1);
                    continue;
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot use the file WAL; falling back to the object WAL");
                    WalFormat::Objects
                }
            };

            match store.anchor_log(session, who.nonce, info.wal).await {
                Ok(()) => {}
                Err(StoreError::Taken { .. }) => {
                    epoch = Epoch(epoch.0 + 1);
                    continue;
                }
                Err(error) => return Err(SessionError::Stopped(format!("cannot start the WAL: {error}"))),
            }

            prepared = Some(session);
            if let Err(error) = metadata.record_epoch(epoch.0).await {
                tracing::warn!(%error, "failed to record the session's epoch in the data directory");
            }
        }

        let renews_offsets = may_have_gone_back && can_renew_offsets(&metadata.view());
        let added = RegisterExtension { renews_offsets };
        let register = Register { session, nonce: who.nonce, continues, info: info.clone(), added };
        match metadata.register(register).await {
            Ok(()) => return Ok(session),
            Err(RegisterError::Rejected(Rejection::EpochTaken(taken))) => {
                // The session may have been registered and evicted before the response arrived.
                let ended = metadata.view().retired(Session { epoch: taken, ..session }).cloned();
                if ended.is_some_and(|ended| ended.nonce == who.nonce) {
                    tracing::info!(%session, "session was evicted during registration; registering again");
                    continues = Some(taken);
                }
                epoch = Epoch(taken.0 + 1);
            }
            Err(RegisterError::Rejected(Rejection::NodeRemoved(_))) => {}
            Err(RegisterError::Rejected(why)) => return Err(registration_error(who.node, why, env.now_ms())),
            Err(RegisterError::Stopped(why)) => return Err(SessionError::Stopped(why)),
            Err(RegisterError::Unavailable(why)) => retries.wait(why).await,
        }
    }
}

/// The first node of a cluster chooses a new salt, so it has nothing to renew.
fn can_renew_offsets(state: &State) -> bool {
    state.version() >= V23 && state.nodes().next().is_some()
}

fn registration_error(node: NodeId, why: Rejection, now_ms: u64) -> SessionError {
    match why {
        // The clock is fine: a later process registered first.
        Rejection::LowerEpoch { highest: epoch, .. } if now_ms >= epoch.0 => {
            SessionError::Replaced { node, epoch }
        }
        Rejection::LowerEpoch { offered, highest } => SessionError::ClockWentBackwards {
            node,
            offered,
            highest,
            ahead: format_skew(highest.0.saturating_sub(offered.0)),
        },
        Rejection::LaterProcess(epoch) => SessionError::Replaced { node, epoch },
        why => SessionError::Rejected(node, why),
    }
}

/// Formats a clock difference.
fn format_skew(ms: u64) -> String {
    match ms / 1_000 {
        0 => format!("{ms} ms"),
        s @ 1..=119 => format!("{s} s"),
        s @ 120..=7_199 => format!("{} min", s / 60),
        s @ 7_200..=172_799 => format!("{} h", s / 3_600),
        s => format!("{} days", s / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_went_backwards_is_explained() {
        let why = Rejection::LowerEpoch { offered: Epoch(1_000), highest: Epoch(3_601_000 + 3_600_000) };
        let text = registration_error(NodeId(7), why, 2_000).to_string();
        for word in ["epoch 1000", "epoch 7201000", "2 h later", "Correct the clock", "--node-id"] {
            assert!(text.contains(word), "{word} is missing: {text}");
        }
    }

    #[test]
    fn replacement_is_not_reported_as_clock_error() {
        let why = Rejection::LowerEpoch { offered: Epoch(200), highest: Epoch(300) };
        let refused = registration_error(NodeId(7), why, 400);
        assert!(matches!(refused, SessionError::Replaced { epoch: Epoch(300), .. }), "{refused}");
    }
}
