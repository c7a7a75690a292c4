//! The admin API and the dashboard, on their own listener. With `--public-admin`, the client listener serves the API too.
//!
//! `routes.rs` lists the handlers in `resources/`, each with its effect. The router and the OpenAPI document are built
//! from that list. Request and response types are in `headwater-node-admin-api`, which the CLI shares.

#![warn(unreachable_pub)]

mod access;
mod audit;
mod body;
mod caller;
mod dashboard;
mod deadline;
mod diagnosis;
mod dry_run;
mod events;
mod extract;
mod guard;
mod ignored;
mod listener;
mod metadata;
mod openapi;
mod policy_room;
mod policy_settings;
mod policy_status;
mod problem;
mod quorum;
mod quota_scan;
mod reach;
mod readiness;
mod resources;
mod route;
mod router;
mod routes;
mod session_demand;
mod set_aside;
mod state;
mod wal_stores;

pub use body::Body;
pub use diagnosis::{Diagnosis, DiagnosisSources, Notice, Notices};
pub use dry_run::LastDryRun;
pub use listener::{Admin, Settings};
pub use problem::Problem;
pub use resources::policies::check_policy_name;
pub use session_demand::SessionDemand;
pub use state::AdminState;
