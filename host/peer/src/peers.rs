//! Sends requests to nodes by id, behind a trait so that tests can replace the network.

use headwater_node_env::BoxFuture;
use headwater_node_metadata::NodeId;
use headwater_node_raft::Metadata;
use headwater_node_transport::{Body, Peer, PeerError, Transport};
use http::{Request, Response};
use http_body_util::BodyExt;

/// A request or response body in transit between nodes.
pub type ForwardBody = Body;

/// Sends requests to other nodes.
pub trait Peers: Send + Sync + 'static {
    /// Sends a request once, without retries.
    fn forward(
        &self,
        node: NodeId,
        request: Request<ForwardBody>,
    ) -> BoxFuture<'_, Result<Response<ForwardBody>, PeerError>>;

    /// Announces this node's applied index. Returns whether `node` acknowledged it.
    fn tell_seen(&self, node: NodeId, index: u64) -> BoxFuture<'_, bool>;
}

/// Sends over the transport, to the process that has the node's session in the current view.
#[derive(Clone)]
pub struct ClusterPeers {
    transport: Transport,
    metadata: Metadata,
}

impl ClusterPeers {
    /// Uses the transport and the views of `metadata`.
    pub fn new(metadata: Metadata) -> ClusterPeers {
        ClusterPeers { transport: metadata.transport().clone(), metadata }
    }
}

impl Peers for ClusterPeers {
    fn forward(
        &self,
        node: NodeId,
        request: Request<ForwardBody>,
    ) -> BoxFuture<'_, Result<Response<ForwardBody>, PeerError>> {
        Box::pin(async move {
            let peer = self.transport.book().serving(node, self.metadata.view().session_of(node));
            send(&self.transport, peer.ok_or(PeerError::UnknownNode(node))?, request).await
        })
    }

    fn tell_seen(&self, node: NodeId, index: u64) -> BoxFuture<'_, bool> {
        Box::pin(async move { crate::announce_index(self, node, index).await.is_ok() })
    }
}

/// Sends a request to one member.
pub(crate) async fn send(
    transport: &Transport,
    peer: Peer,
    request: Request<ForwardBody>,
) -> Result<Response<ForwardBody>, PeerError> {
    let response = transport.send(peer, request).await?;
    Ok(response.map(|body| body.map_err(Into::into).boxed_unsync()))
}
