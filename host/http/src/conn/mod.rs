//! Serves one connection with hyper, and enforces its timeouts. Start at `connection`.

mod activity;
pub(crate) mod chunked;
pub mod connection;
pub(crate) mod executor;
pub mod rejection;
pub(crate) mod repoll;
mod socket;

pub(crate) use socket::PREFACE;
