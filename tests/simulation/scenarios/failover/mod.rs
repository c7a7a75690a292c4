//! Each stream keeps one owner through crashes, pauses, partitions and clock skew.

mod clocks;
mod duration;
mod fast;
mod half_working;
mod no_quorum;
mod ownership;
mod partitions;
mod power_cut;
mod producers;
mod stale_views;
mod takeover;
