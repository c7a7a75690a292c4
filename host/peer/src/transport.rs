//! The transport between nodes, as a trait so that tests can replace it.

use bytes::Bytes;
use headwater_env::BoxFuture;
use headwater_metadata::NodeId;
use headwater_raft::{Metadata, PeerError};
use http::{Request, Response};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;

/// A request or response body in transit between nodes.
pub type ForwardBody = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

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

impl Peers for Metadata {
    fn forward(
        &self,
        node: NodeId,
        request: Request<ForwardBody>,
    ) -> BoxFuture<'_, Result<Response<ForwardBody>, PeerError>> {
        Box::pin(async move {
            let response = Metadata::forward(self, node, request).await?;
            Ok(response.map(|body| body.map_err(Into::into).boxed_unsync()))
        })
    }

    fn tell_seen(&self, node: NodeId, index: u64) -> BoxFuture<'_, bool> {
        Box::pin(async move { crate::announce_index(self, node, index).await.is_ok() })
    }
}
