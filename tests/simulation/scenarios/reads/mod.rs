//! Catch-up reads and live readers.

mod browsers;
mod catch_up;
mod compression;
mod fan_out;
mod history;
mod relay_starts;
mod relays;
