//! Defaults, quotas and erasure by prefix.

mod commands;
mod defaults;
pub mod erasure;
mod holds;
mod label_commands;
mod metering;
mod quotas;
mod ttls;
