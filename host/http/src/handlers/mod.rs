//! Request handlers and the responses they build.

pub mod data;
pub mod events;
mod follow;
pub mod live;
pub mod stream;
pub mod subscriptions;
