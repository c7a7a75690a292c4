//! Nodes that join, leave and are replaced, and the version that they share.

mod pruning;
mod raise;
mod redeployment;
mod registration;
mod removal;
mod replacement;
mod snapshots;
mod versions;
mod zones;
