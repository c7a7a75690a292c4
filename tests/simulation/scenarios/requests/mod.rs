//! Appends and other requests: forwarding, batches, conditions, deadlines and cost.

mod append_cost;
mod batches;
mod conditional_changes;
mod forwarding;
mod if_match;
mod ignored;
mod in_flight;
mod redirects;
mod responses;
mod uploads;
mod wire;
