//! Seeded workloads: random faults under client load, verified by a checker.
//!
//! `seeds` runs them, and `planted` shows that they find real bugs.

mod any_node;
mod availability;
mod chaos;
mod constraints;
mod containers;
mod database_failover;
mod disaster;
mod fleet;
mod no_retry;
mod outages;
mod planted;
mod replies;
mod revivals;
mod scale;
mod seeds;
mod wrong_store;
