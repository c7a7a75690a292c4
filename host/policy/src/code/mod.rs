//! Compiled components: built once, loaded into every engine and cached across restarts.
//!
//! `compile.rs` compiles in a resource-limited subprocess. `cache.rs` stores the result on disk.
//!
//! # Why this is sound
//!
//! wasmtime runs what [`Component::deserialize`] is given without looking into it, so that function is
//! `unsafe`: its bytes must be what the compiler of a compatible wasmtime wrote, unaltered. Here they are,
//! because a [`Code`] comes from two places only (its field is private to this module):
//!
//! - from the compiler itself, in this process or in one that this very program started, over a pipe;
//! - from a file of the data directory whose tag is right: HMAC-SHA256 over the engine's fingerprint (which
//!   covers wasmtime's version and settings), the component's digest and the code, with a random key that
//!   this node made and that only its own user can read. What is verified is what is loaded: the bytes in
//!   memory, not the file.
//!
//! So neither a damaged disk nor a file from another machine, another version or another component gets
//! through. Who can read the key runs as the node's own user, and could replace the program as well.
//! wasmtime's `cache` feature makes the same files, but trusts the folder, cleans it by threads and clocks
//! of its own, and compresses with a C library; so this is smaller and stricter.

mod cache;
mod compile;

pub use cache::CompilationCache;
pub(crate) use compile::{Budget, CompileError, compile, compile_in_process, program};
pub use compile::{compiler, limit_compiler_memory};

use std::sync::Arc;
use wasmtime::Engine;
use wasmtime::component::Component;

/// Machine code of one component, for all engines of this program.
#[derive(Clone)]
pub(crate) struct Code(Arc<[u8]>);

impl Code {
    /// Gives it to an engine. wasmtime refuses what was made for other settings.
    #[allow(unsafe_code, reason = "the bytes are the compiler's own: see the top of this file")]
    pub(crate) fn load(&self, engine: &Engine) -> wasmtime::Result<Component> {
        // SAFETY: the compiler of this version wrote these bytes, and nobody has altered them since.
        unsafe { Component::deserialize(engine, &self.0) }
    }
}
