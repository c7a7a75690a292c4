//! Request handlers and the responses they build.

pub(crate) mod action;
pub(crate) mod batch;
pub(crate) mod data;
mod history;
mod if_match;
pub(crate) mod json_splitter;
pub(crate) mod listing;
pub(crate) mod live;
pub(crate) mod reserved;
pub(crate) mod signed_url;
pub(crate) mod stream;
pub(crate) mod subscriptions;
mod usage;
