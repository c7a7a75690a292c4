//! The error of an outgoing request.

use headwater_node_metadata::NodeId;

/// Why a peer request failed.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// No address is known for the node.
    #[error("no peer address is known for node {0}")]
    UnknownNode(NodeId),
    /// Nothing of the request was sent: it may be tried elsewhere.
    #[error("{peer} is unreachable: {why}")]
    NotSent {
        /// Its address.
        peer: String,
        /// The cause.
        why: String,
    },
    /// The request was at least partly sent but got no response. It must not be retried.
    #[error("request to {peer} was interrupted: {why}")]
    Broken {
        /// Its address.
        peer: String,
        /// The cause.
        why: String,
    },
    /// The peer rejected this node: wrong cluster, secret or protocol version.
    #[error("{peer} rejected the request: {why}")]
    Refused {
        /// Its address.
        peer: String,
        /// The cause.
        why: String,
    },
}
