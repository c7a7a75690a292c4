//! Request handlers and the responses they build.

pub mod action;
pub mod appends;
pub mod data;
mod follow;
mod history;
pub mod listing;
pub mod live;
pub mod reserved;
pub mod signed_url;
pub mod stream;
pub mod subscriptions;
mod tail;
mod usage;
