//! The admin API: JSON over HTTP/1 on its own listener. It never serves stream data.
//!
//! `routes.rs` lists the handlers in `resources/`. Both the router and the OpenAPI document are built from that
//! list. Request and response types are in `headwater-node-api`, which the CLI shares.

mod access;
mod body;
mod deadline;
mod extract;
mod listener;
mod metadata;
mod openapi;
mod policy_settings;
mod policy_status;
mod problem;
mod quorum;
mod resources;
mod router;
mod routes;
mod state;

pub use body::Body;
pub use listener::Admin;
pub use problem::Problem;
pub use state::{AdminSource, AdminState};
