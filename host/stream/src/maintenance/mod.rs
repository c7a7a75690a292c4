//! Background work that reclaims space in the store and the metadata.

mod compact;
pub(crate) mod orphans;
pub mod relocate;
mod rewrite;
mod sweep;
mod tiers;
mod trim;
