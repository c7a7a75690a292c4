//! Stream creation, ownership changes, expiry and deletion.

pub(crate) mod acquire;
pub(crate) mod create;
mod delete;
pub(crate) mod expiry;
mod fork;
mod idle;
mod open_ahead;
pub(crate) mod place;
pub mod recover;
pub(crate) mod release;
pub(crate) mod step;
