//! A stream from its first append until it is released, trimmed or expired.

mod expiry;
mod finished;
mod first_token;
mod limits;
mod retention;
mod short_streams;
