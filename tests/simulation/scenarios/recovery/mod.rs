//! The metadata archive, and restoring a cluster from it.

mod archive;
mod copies;
mod recent_in_main_store;
mod recent_segments;
mod restore;
