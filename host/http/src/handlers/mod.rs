//! Request handlers and the responses they build.

pub mod action;
pub mod batch;
pub mod data;
mod history;
mod if_match;
pub mod json_splitter;
pub mod listing;
pub mod live;
pub mod reserved;
pub mod signed_url;
pub mod stream;
pub mod subscriptions;
mod usage;
