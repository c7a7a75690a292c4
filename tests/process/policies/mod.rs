//! Placement and routing policies in a running cluster, and the commands that manage them.

mod balance;
mod configured;
mod constraints;
mod deploy;
mod hostile_policy;
mod imports;
mod initial;
mod load;
mod locality;
mod mistakes;
mod newcomer;
mod node_changes;
mod offline;
mod outages;
mod pipeline;
mod placing;
mod pull;
mod rollback;
mod routing;
mod rules;
mod shadow;
mod simulated;
mod swap;
mod tools;
mod typescript;
