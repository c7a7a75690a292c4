//! Background work that reclaims space in the store and the metadata.

mod compact;
mod deleted;
pub mod erase;
mod live;
pub(crate) mod orphans;
pub(crate) mod planner;
pub mod relocate;
mod rewrite;
pub(crate) mod surplus;
mod sweep;
mod tiers;
pub(crate) mod trim;
