//! The client listener. A request passes through these modules in order:
//!
//! 1. `conn` accepts the connection and enforces its timeouts.
//! 2. `frontend` assigns a request id and a deadline, `access` checks the credential, and `request` parses the
//!    headers. `probe` and `public_admin` take their requests before that.
//! 3. `route` decides whether to serve, redirect or forward it. `batch` carries small appends to their owner.
//! 4. `handlers` runs the stream or subscription operation. Live reads get their data from `fanout`.
//! 5. `error` maps a failure to a status, and `response` adds the common headers.
//! 6. `observation` records the latency and ends the span.
//!
//! At each step, `capacity` accounts for the memory that the client causes.

mod access;
mod admission;
mod batch;
mod body;
mod capacity;
mod clients;
pub mod compat;
mod compression;
mod conn;
mod cors;
mod counters;
mod detach;
mod error;
mod etag;
mod fanout;
mod frontend;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod handlers;
mod json_splitter;
mod memory;
mod observation;
mod overload;
mod peer_handler;
mod present;
mod probe;
mod process;
mod public_admin;
mod quorum;
mod quota;
mod request;
mod response;
mod route;
mod settings;
mod shared;
mod shares;
mod spelling;
mod target;
mod upload;
mod versions;

pub use body::{Body, BoxError};
#[doc(hidden)]
pub use capacity::CapacityCounterSnapshot;
pub use conn::listener::{listen, listen_without_node};
pub use conn::{connection, rejection};
pub use cors::parse_origin;
pub use counters::{CounterSnapshot, Counters};
#[doc(hidden)]
pub use fanout::FanoutCounterSnapshot;
pub use frontend::{Dependencies, Frontend, starting};
pub use memory::{MemoryOptions, Pressure};
pub use observation::{RequestLatency, Traffic};
pub use overload::{Limit, Overload};
pub use peer_handler::{register_frontend, register_starting};
pub use probe::{Probe, ProbeCheck, StartedFlag};
pub use process::ProcessRoutes;
pub use public_admin::{AdminService, PublicAdmin};
pub use settings::{Routing, Settings};
