//! Builds the workspace's policies as components, and checks the prebuilt components against their sources.
//!
//! This is a build and test tool, so it may use the file system and start processes. `headwater policy build`
//! uses it, but nodes do not. `workspace.rs` finds a policy's inputs, `build.rs` compiles and wraps it,
//! `outside.rs` does the same for an external crate and `javascript.rs` for JavaScript, `imports.rs` rejects what
//! needs a host, `manifest.rs` records and compares inputs, and `hostile.rs` generates faulty policies for tests.

// The ban on direct file system and process calls applies to the server, not to this tool.
#![allow(clippy::disallowed_methods)]

#[cfg(test)]
mod bindings_test;
mod build;
#[cfg(feature = "hostile")]
pub mod hostile;
mod imports;
mod javascript;
mod manifest;
mod outside;
mod rustflags;
mod workspace;

pub use build::{Toolchain, build, encode, wrap};
pub use imports::check_no_imports;
pub use javascript::JavaScriptPolicy;
pub use manifest::{Built, Manifest, differences};
pub use outside::{Outside, build_outside};
pub use workspace::{Workspace, sha256};
