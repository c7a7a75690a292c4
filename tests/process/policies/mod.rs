//! Placement and routing policies in a running cluster, and the commands that manage them.

mod configured;
mod constraints;
mod deploy;
mod hostile_policy;
mod imports;
mod initial;
mod locality;
mod mistakes;
mod newcomer;
mod offline;
mod outages;
mod pipeline;
mod proxied;
mod pull;
mod routing;
mod rules;
mod swap;
mod tools;
mod typescript;
