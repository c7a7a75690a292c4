//! Supplies live readers with the data of a stream, whichever node owns it. See `docs/design/requests.md`.
//!
//! - `reader`: one reader, and the audience with which it shares reads
//! - `feed`: the shared read that waits for appends, and the recent data that it keeps
//! - `delivery`: runs the connections that a feed wakes
//! - `source`: finds the owner for each read, and retries while the stream moves
//! - `query`: one read on the owner
//! - `upstream`: sends that read to another node
//! - `push`: continues that node's response with further appends

mod delivery;
mod feed;
mod push;
mod query;
mod reader;
mod source;
pub(crate) mod upstream;

pub(crate) use delivery::deliverable;
pub(crate) use feed::MAX_PIECE;
pub(crate) use query::ReadError;
pub(crate) use reader::{Audiences, Next, Reader};

headwater_node_env::counters! {
    /// Counters of the reads behind long-polls and SSE responses.
    FanoutCounters, FanoutCounterSnapshot {
        /// Reads that this node sent to a stream's owner for its live readers.
        upstream_reads,
        /// Reads that this node served for the live readers of other nodes.
        peer_reads,
        /// Appends that a stream's owner sent to this node without a further read.
        pushes,
        /// Results that live readers took from a read that they share.
        shared_reads,
        /// Reads that were repeated because the stream moved or its owner was unavailable.
        retries,
    }
}
