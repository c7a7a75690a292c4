//! Request handlers and the responses they build.

pub mod data;
pub mod feed;
mod follow;
pub mod live;
pub mod stream;
pub mod subscriptions;
