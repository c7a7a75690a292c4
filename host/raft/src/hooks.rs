//! Callbacks from the Raft member into the node.

use crate::error::BoxError;
use bytes::Bytes;
use headwater_env::BoxFuture;
use headwater_metadata::Digest;
use http_body_util::combinators::UnsyncBoxBody;

/// Body of a peer request or response.
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

/// Callbacks into the node. Invoked from dedicated tasks, never from apply.
pub trait Hooks: Send + Sync + 'static {
    /// A policy is in the state: applied, found in a snapshot, or there at the start. Called once for
    /// each time that it was put there, in the order of arrival; may take long (it compiles).
    fn policy_arrived(&self, digest: Digest, component: &Bytes);

    /// Peer addresses (`host:port`) discovered outside Raft. Queried while there is no leader, because all
    /// members may have changed address at once.
    fn addresses(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async { Vec::new() })
    }

    /// Serves a client request forwarded by another node, with its original path and query.
    fn serve_forward(
        &self,
        request: http::Request<hyper::body::Incoming>,
    ) -> BoxFuture<'static, http::Response<Body>>;
}
