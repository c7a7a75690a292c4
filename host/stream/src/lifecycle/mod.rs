//! Stream creation, ownership changes, expiry and deletion.

pub(crate) mod acquire;
pub(crate) mod create;
mod delete;
pub(crate) mod evict;
pub(crate) mod expiry;
mod fork;
pub(crate) mod idle;
mod open_ahead;
pub(crate) mod place;
pub mod recover;
pub(crate) mod release;
pub(crate) mod step;
mod stop;
