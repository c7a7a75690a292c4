//! Request handlers and the responses they build.

pub mod data;
mod follow;
pub mod live;
pub mod stream;
pub mod subscriptions;
