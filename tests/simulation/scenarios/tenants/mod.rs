//! Defaults, quotas and erasure by prefix.

mod defaults;
pub mod erasure;
mod quotas;
