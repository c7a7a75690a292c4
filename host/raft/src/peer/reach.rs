//! Checks at startup that a process and its peers can connect to each other.
//!
//! After a restart with a new IP address, each peer's DNS learns it at another time. A node that registered earlier
//! would take streams, and then be set aside for its broken links.

use crate::core::Core;
use crate::upgrade::status;
use crate::{Metadata, health, wire};
use futures_util::future::join_all;
use headwater_node_metadata::{NodeId, Session};
use headwater_node_transport::{Lane, Peer, PeerError, host_name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Asks a peer to connect to the sender.
pub(crate) const PATH: &str = "/reach";

const CONNECT_BACK_TIMEOUT: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why a process does not register yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    /// A peer that responds cannot connect to this node.
    #[error("node {peer} cannot reach this node: {cause}")]
    NotReached {
        /// The peer.
        peer: NodeId,
        /// Its error.
        cause: String,
    },
    /// This node has no address for a peer that others reach.
    #[error("name resolution fails for node {peer}: {cause}")]
    Unresolved {
        /// The peer.
        peer: NodeId,
        /// The resolver's error.
        cause: String,
    },
}

impl Obstacle {
    /// What an operator can do.
    pub const REMEDY: &str = "the node continues by itself once that works; if it lasts, check DNS, \
        --advertise-peer and the firewalls between the peer listeners";
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReachResponse {
    /// Why the responder cannot reach the sender.
    failure: Option<String>,
    /// The other nodes that it cannot reach.
    outages: BTreeSet<NodeId>,
}

/// Connects to `sender`. Only a healthy node reports a failure, so that no other can hold up a restart.
pub(crate) async fn handle(core: &Core, sender: Peer) -> ReachResponse {
    let is_healthy = {
        let view = core.published.view();
        let live = view.node(core.me.node).and_then(|node| node.live.as_ref());
        live.is_some_and(|live| live.session.epoch.0 >= core.epoch() && !live.leaving)
            && view.set_aside(core.me.node).is_none()
    };
    let failure = if is_healthy { connect_back(core, &sender).await.err() } else { None };
    ReachResponse { failure, outages: health::unreachable_nodes(core) }
}

async fn connect_back(core: &Core, Peer { member, address, .. }: &Peer) -> Result<(), String> {
    let message = core.client.message(&());
    let request = core.client.request_at(
        address,
        Some(*member),
        Lane::Control,
        status::PATH,
        message,
        CONNECT_BACK_TIMEOUT,
    );
    let Err(error) = request.await else { return Ok(()) };
    let Some(name) = host_name(address) else { return Err(error.to_string()) };
    Err(match core.env.net.resolve(name).await {
        Ok(addresses) => format!("{error}; its name resolution gives {addresses:?} for {name}"),
        Err(error) => format!("its name resolution fails: {error}"),
    })
}

/// Waits until each registered peer that this node reaches can reach it.
pub async fn wait_for_peers(metadata: &Metadata) {
    let core = &*metadata.core;
    loop {
        let found = find_obstacle(core).await;
        let previous = std::mem::replace(&mut *core.obstacle.lock(), found.clone());
        let Some(obstacle) = found else { return };
        if previous.is_none() {
            tracing::warn!("cannot register yet: {obstacle}; {}", Obstacle::REMEDY);
        }
        core.env.clock.sleep(RETRY_INTERVAL).await;
    }
}

/// What [`wait_for_peers`] is waiting for.
pub fn obstacle(metadata: &Metadata) -> Option<Obstacle> {
    metadata.core.obstacle.lock().clone()
}

enum Outcome {
    Responded(ReachResponse),
    Unresolved(String),
    /// It is dead, or is starting.
    Unknown,
}

async fn find_obstacle(core: &Core) -> Option<Obstacle> {
    let sessions = Vec::from_iter(core.published.view().sessions().map(|live| live.session));
    let others = sessions.into_iter().filter(|session| session.node != core.me.node);
    let requests = others.map(|session| async move { (session.node, ask(core, session).await) });
    let outcomes = join_all(requests).await;
    // The name of a dead pod does not resolve either.
    let is_alive = |peer: &NodeId| {
        outcomes
            .iter()
            .any(|(_, it)| matches!(it, Outcome::Responded(response) if !response.outages.contains(peer)))
    };
    outcomes.iter().find_map(|(peer, outcome)| match outcome {
        Outcome::Responded(response) => {
            Some(Obstacle::NotReached { peer: *peer, cause: response.failure.clone()? })
        }
        Outcome::Unresolved(cause) if is_alive(peer) => {
            Some(Obstacle::Unresolved { peer: *peer, cause: cause.clone() })
        }
        _ => None,
    })
}

async fn ask(core: &Core, session: Session) -> Outcome {
    let Some(peer) = core.transport.book().serving(session.node, Some(session)) else {
        return Outcome::Unknown;
    };
    if let Some(name) = host_name(&peer.address)
        && let Err(error) = core.env.net.resolve(name).await
    {
        return Outcome::Unresolved(error.to_string());
    }
    let message = core.client.message(&core.my_peer());
    let response = tokio::select! {
        biased;
        response = core.client.request(peer.member, Lane::Control, PATH, message, REQUEST_TIMEOUT) => response,
        () = wait_until_lost(core, session) => return Outcome::Unknown,
    };
    match response {
        Ok(bytes) => match wire::read_message::<Result<ReachResponse, String>>(&bytes) {
            Ok(Ok(response)) => Outcome::Responded(response),
            _ => Outcome::Unknown,
        },
        Err(PeerError::Refused { .. }) => {
            // Readiness needs to know that the peer is alive.
            super::hello::ping(core, peer.member).await;
            Outcome::Unknown
        }
        Err(_) => Outcome::Unknown,
    }
}

/// Keeps a dead peer from costing a whole timeout.
async fn wait_until_lost(core: &Core, session: Session) {
    loop {
        core.env.clock.sleep(POLL_INTERVAL).await;
        let has_ended = core.published.view().session_of(session.node) != Some(session);
        if has_ended || core.health.unreachable_for(session).is_some() {
            return;
        }
    }
}
