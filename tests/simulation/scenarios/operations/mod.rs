//! What an operator can see and repair.

mod admin;
mod commands;
mod conditions;
pub mod diagnosis;
mod inspection;
mod repairs;
mod traffic;
