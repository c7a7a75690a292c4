//! Clients against a real cluster, during transfers and failovers: the official TypeScript and Python clients,
//! the Rust library, the CLI, `curl`, `fetch` and a browser. Third-party clients are unmodified.
//!
//! `tests/run install` installs what the JavaScript and Python programs in this directory need. The tests wait
//! for conditions and assert no durations.

#![allow(clippy::disallowed_methods, reason = "the tests use real files, processes and sockets")]

mod access;
mod browser;
mod cli;
mod close_reasons;
mod common;
mod copy;
mod cors;
mod dashboard;
mod deployed;
mod ecosystem;
mod events;
mod examples;
mod guide;
mod history;
mod jobs;
mod library;
mod moves;
mod nginx;
mod npm;
mod pipelined;
mod plain;
mod producers;
mod program;
mod python_client;
mod replies;
mod shell;
