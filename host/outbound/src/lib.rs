//! Requests from a node to outside services: JWT issuers, webhook receivers and trace collectors.

#![warn(unreachable_pub)]

mod request;
mod tls;

pub use headwater_client::internal::is_local_host;
pub use request::{exchange, send};
pub use tls::secure;
