//! Node-to-node calls other than Raft: forwarded client requests and small RPCs.
//!
//! Both are sent over the transport, through [`Peers`]. [`PeerClient`] sends RPCs. The server implements
//! [`PeerService`] to handle them, and passes it to [`register`].

#![warn(unreachable_pub)]

mod balance;
mod client;
mod excerpt;
mod page;
mod peers;
mod report;
mod rpc;
mod service;
mod store_check;
mod traffic;
mod versions;
mod watermark;

pub use balance::{AutoReport, BalanceReport, StreamSample};
pub(crate) use client::announce_index;
pub use client::{PeerClient, PerNode, RpcError, announce_outage, requires_tokens_at, uncommitted_tails};
pub use excerpt::{Excerpt, ExcerptRequest};
pub use page::{Extent, Page, PageError, PageRequest};
pub use peers::{ClusterPeers, ForwardBody, Peers};
pub use report::{Finding, NodeReport, TrafficCounters, WakeError};
pub use service::{PeerService, register};
pub use store_check::{StoreComparison, StoreMatch, compare_store};
pub use traffic::{ClusterTraffic, forwarded_appends, owner_of};
pub use watermark::Watermarks;
