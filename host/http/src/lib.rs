//! The client listener. A request passes from `listener` through `frontend`, `access` and `route` to `handlers`.
//!
//! # Layers
//!
//! A module uses only those that are named before it, and adds no methods to their types.
//! The test in `tests/harness/tests/dependencies.rs` reads this list.
//!
//! 1. Values: `body`, `counters`, `etag`, `json_splitter`, `payer`, `pace`, `setback`, `settings`, `target`.
//! 2. Messages: `cors`, `response`, `error`, `request`, `compression`, `observation`.
//! 3. Connections and their timeouts in `conn`, and the limits on clients and their memory in `capacity`.
//! 4. Probes and the public admin API, which need no node: `process`.
//! 5. The node: `channel` carries small appends to their owner, and `shared` has the handles to the cluster.
//! 6. One request: `exchange` holds its body, and `policy`, `quota`, `access` and `ignored` may refuse it.
//! 7. Other nodes: `forward` sends a request to the owner, and `fanout` supplies live readers.
//! 8. Operations: `handlers` runs them, and `route` decides whether to serve, redirect or forward.
//! 9. Entry points: `frontend` takes a request, `listener` a connection, and `fuzz` any bytes.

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
mod forward;
mod frontend;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
mod handlers;
pub mod ignored;
mod json_splitter;
mod listener;
mod observation;
mod pace;
mod payer;
mod policy;
mod process;
mod quota;
mod request;
mod response;
mod route;
mod setback;
mod settings;
mod shared;
mod target;

pub use body::Body;
pub use capacity::memory::Pressure;
pub use capacity::overload::{Limit, Overload};
pub use conn::{connection, rejection};
pub use cors::parse_origin;
pub use counters::Counters;
pub use frontend::peer_handler::{register_frontend, register_starting};
pub use frontend::{Dependencies, Frontend};
pub use listener::{listen, listen_without_node};
pub use process::ProcessRoutes;
pub use process::probe::{Probe, ProbeCheck, StartedFlag};
pub use process::public_admin::{AdminService, ClientAddress, PublicAdmin};
pub use settings::{MemoryOptions, Routing, Settings};
