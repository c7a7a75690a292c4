//! Request handlers and the responses they build.

mod action;
pub(crate) mod data;
mod history;
mod if_match;
pub(crate) mod listing;
mod live;
pub(crate) mod reserved;
pub(crate) mod signed_url;
pub(crate) mod stream;
pub(crate) mod subscriptions;
mod usage;
