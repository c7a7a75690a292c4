//! Each stream keeps one owner through crashes, pauses, partitions and clock skew.

mod clocks;
mod divergence;
mod duration;
mod fast;
mod fences;
mod first_use;
mod half_working;
mod no_quorum;
mod ownership;
mod partitions;
mod power_cut;
mod producers;
mod stale_views;
mod takeover;
