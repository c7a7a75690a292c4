//! A client for Headwater, which serves durable, append-only streams over HTTP. It runs on tokio.
//!
//! ```no_run
//! use headwater_client::{Client, START};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::builder("https://node1.example:4437")
//!     .node("https://node2.example:4437")
//!     .ca_pem(std::fs::read("ca.pem")?)
//!     .token(std::env::var("HEADWATER_TOKEN")?)
//!     .build()?;
//! let orders = client.stream("/shop/orders");
//! orders.create("application/json").await?;
//!
//! let producer = orders.producer().await?;
//! for id in 0..1000 {
//!     producer.send(format!(r#"{{"id": {id}}}"#)).await?;
//! }
//! producer.flush().await?;
//!
//! let mut tail = orders.tail(START).await?;
//! while let Some(chunk) = tail.next().await? {
//!     for order in chunk.messages::<serde_json::Value>()? {
//!         println!("{order}");
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Routing
//!
//! Any node accepts any request and redirects it to the stream's owner. A [`Client`] remembers owners, so later
//! requests take one round trip. If an owner fails, the client asks one of its configured nodes again. If only
//! the client cannot reach an owner, it asks its node to forward requests.
//!
//! # Retries
//!
//! A request is retried only where that cannot store data twice. [`Stream::append`] therefore fails if its
//! response is lost, while a [`Producer`] keeps trying. `Retry-After` is respected. A client that has never
//! connected fails once it has tried each node, because its URLs are then probably wrong.
//!
//! Once an address has responded as Headwater, a 404 that is not a node's counts as an outage of the server
//! behind a proxy, like a 502.

mod address;
mod appends;
mod attempt;
mod batch;
mod client;
mod closure;
mod connector;
#[cfg(test)]
mod contract_test;
mod download;
mod error;
mod history;
mod intermediary;
mod list;
#[cfg(test)]
mod mock;
#[cfg(test)]
mod network_test;
mod owners;
mod producer;
mod progress;
mod protocol;
mod proxy;
mod reader;
mod redirect;
mod request;
mod response;
mod retry;
mod roots;
mod session;
#[cfg(test)]
mod session_test;
mod stream;
#[cfg(test)]
mod timeout_test;
mod token;
#[cfg(test)]
mod token_test;
mod transport;
mod usage;
mod verifier;

pub use appends::Batch;
pub use client::{Builder, Client};
pub use closure::{CloseReason, Closure};
pub use error::{Error, ErrorKind, Result};
pub use history::History;
pub use list::{ListOptions, ListedStream, Page};
pub use producer::Producer;
pub use reader::{Chunk, NOW, Reader, START};
pub use stream::{AppendOptions, CreateOptions, Expiry, Metadata, Stream};
pub use usage::{Quota, Usage, UsagePage};

/// Shared with the `headwater` binary. Not part of the public API.
#[doc(hidden)]
pub mod internal {
    pub use crate::address::{escape_path, node_url, parse_url};
    pub use crate::connector::Connector;
    pub use crate::download::Download;
    pub use crate::intermediary::{explain_foreign, is_gateway_error};
    pub use crate::protocol::{FOLLOW_REDIRECTS, MAX_BODY, MAX_DEPTH};
    pub use crate::proxy::Proxies;
    pub use crate::redirect::{check_redirect, check_token_redirect, is_local_host, is_loopback};
    pub use crate::response::ErrorBody;
    pub use crate::roots::{Roots, system_config};
    pub use crate::stream::Retention;
    pub use crate::token::{Token, bearer};
    pub use crate::transport::Transport;
    pub use crate::verifier::explain_tls;
}
