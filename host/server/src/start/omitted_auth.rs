//! Keeps a node without `--auth` out of a cluster that requires tokens. It would serve its streams to every user of its
//! machine, and create tokens for them.
//!
//! Only running members are asked, and nothing is stored, so a restored copy is free to be local.

use crate::retries::Retries;
use crate::{Components, NodeError, Settings};
use futures_util::future::join_all;
use headwater_node_env::Env;
use headwater_node_peer::{RpcError, requires_tokens_at};
use headwater_node_raft::StartError;
use headwater_node_transport::Transport;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Asks the peers before Raft starts, so that a refused node has not become a member or replaced a predecessor.
pub(crate) async fn check_peers(
    settings: &Settings,
    env: &Env,
    transport: &Transport,
    addresses: &[String],
) -> Result<(), NodeError> {
    if settings.access.is_local_only() {
        ask(env, transport, addresses).await?;
    }
    Ok(())
}

/// Asks again before the first session, because the members may have started after this node.
pub(crate) async fn check_members(parts: &Components) -> Result<(), NodeError> {
    if !parts.settings.access.is_local_only() {
        return Ok(());
    }

    let metadata = &parts.metadata;
    let transport = metadata.transport();
    let mut retries = Retries::new(&parts.env, "asking whether the cluster requires tokens", RETRY_INTERVAL);
    loop {
        let status = metadata.status();
        let others = status.voters.iter().chain(&status.learners).filter(|member| **member != status.me);
        let peers = others.filter_map(|member| transport.book().get(member.member));
        let addresses = Vec::from_iter(peers.map(|peer| peer.address));

        let has_response = ask(&parts.env, transport, &addresses).await?;
        if has_response || metadata.is_sole_voter() {
            return Ok(());
        }
        retries.wait("no other member responds").await;
    }
}

/// Fails if any of these members requires tokens. Returns whether any has responded.
async fn ask(env: &Env, transport: &Transport, addresses: &[String]) -> Result<bool, StartError> {
    let responses =
        join_all(addresses.iter().map(|address| requires_tokens_at(env, transport, address))).await;

    let mut has_response = false;
    for (address, response) in addresses.iter().zip(responses) {
        match response {
            Ok(true) => return Err(refusal(address)),
            Ok(false) | Err(RpcError::Unsupported) => has_response = true,
            Err(error) => tracing::debug!(address, %error, "cannot ask a peer whether it requires tokens"),
        }
    }
    Ok(has_response)
}

fn refusal(address: &str) -> StartError {
    StartError::Refused(format!(
        "it has no --auth, but the member at {address} requires tokens. Start it with --auth required \
         (HEADWATER_AUTH) and that member's other access settings. To serve its streams without tokens on purpose, \
         set --auth none"
    ))
}
