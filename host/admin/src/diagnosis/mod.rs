//! Finds the cluster's problems. Needs no quorum.
//!
//! - `observe`, `durations`: what a node knows about itself, and since when
//! - `node_rules`: turns that into the findings of its report. Pure
//! - `damage_rule`: the finding for stored data that the node could not read. Pure
//! - `growth`: the findings for memory and for stalled background work. Pure
//! - `link_rule`: the findings for broken, slow and lossy links. Pure
//! - `wal_store_rule`: the findings for WAL stores that the node cannot open
//! - `notices`: the findings that other parts of the node report
//! - `survey`: collects the reports of all nodes
//! - `cluster_rules`: turns the reports and the metadata into problems. Pure
//! - `rollback`: rehearses a rollback, and advises it if it helps
//! - `tenant_rules`: the findings for full quotas and failing subscriptions. Pure
//! - `history`: the node's recent request counters
//! - `cached`: shares work between callers

mod cached;
mod cluster_rules;
mod damage_rule;
mod durations;
mod growth;
pub(crate) mod history;
mod link_rule;
mod node_rules;
mod notices;
mod observe;
mod rollback;
mod survey;
mod tenant_rules;
mod text;
mod wal_store_rule;

pub use notices::{Notice, Notices};
pub use observe::{Diagnosis, DiagnosisSources};
pub(crate) use survey::is_stale;
pub(crate) use survey::survey;
pub(crate) use tenant_rules::failing_subscriptions;
