//! Defaults, quotas and erasure by prefix.

mod commands;
mod defaults;
pub mod erasure;
mod quotas;
