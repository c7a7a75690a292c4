//! The client listener. A request passes through these modules in order:
//!
//! 1. `conn` accepts the connection and enforces its timeouts.
//! 2. `frontend` assigns a request id and a deadline, `access` checks the credential, and `request` parses the
//!    headers. `process` takes probes and admin requests before that.
//! 3. `route` decides whether to serve, redirect or forward it. `channel` carries small appends to their owner.
//! 4. `handlers` runs the stream or subscription operation. Live reads get their data from `fanout`.
//! 5. `error` maps a failure to a status, and `response` adds the common headers.
//! 6. `observation` records the latency and ends the span.
//!
//! At each step, `capacity` accounts for the memory that the client causes.

#![warn(unreachable_pub)]

mod access;
mod body;
mod capacity;
mod channel;
mod compression;
mod conn;
mod cors;
mod counters;
mod error;
mod etag;
mod exchange;
mod fanout;
mod frontend;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod handlers;
pub mod ignored;
mod observation;
mod process;
mod quorum;
mod quota;
mod request;
mod response;
mod route;
mod settings;
mod shared;
mod target;
mod upload;

pub use body::Body;
pub(crate) use body::BoxError;
pub use capacity::memory::{MemoryOptions, Pressure};
pub use capacity::overload::{Limit, Overload};
pub use conn::listener::{listen, listen_without_node};
pub use conn::{connection, rejection};
pub use cors::parse_origin;
pub use counters::Counters;
pub(crate) use fanout::FanoutCounterSnapshot;
pub use frontend::peer_handler::{register_frontend, register_starting};
pub use frontend::{Dependencies, Frontend, starting};
pub use process::ProcessRoutes;
pub use process::probe::{Probe, ProbeCheck, StartedFlag};
pub use process::public_admin::{AdminService, ClientAddress, PublicAdmin};
pub use settings::{Routing, Settings};
