//! Write placement and routing policies for Headwater in Rust.
//!
//! A policy implements [`Policy`]. On native targets it is an ordinary library that can be unit tested
//! without WebAssembly. On `wasm32`, [`export_policy!`] adds the exports of the world in `wit/policy.wit`. It
//! adds no imports, because the host rejects a policy that has any.
//!
//! ```
//! use headwater_policy_sdk::{Candidate, Description, NodeId, Policy, Subject, export_policy};
//!
//! /// Places every stream on the node with the lowest id.
//! pub struct Lowest;
//!
//! impl Policy for Lowest {
//!     fn describe() -> Description {
//!         Description::new("lowest", "1.0.0", "The lowest node id takes everything.")
//!     }
//!
//!     fn place(_: &Subject, candidates: &[Candidate]) -> Option<NodeId> {
//!         candidates.iter().map(|candidate| candidate.id).min()
//!     }
//! }
//!
//! export_policy!(Lowest);
//! ```
//!
//! The shipped policies share two helpers. [`least_ratio`] selects the node with the fewest streams per slot,
//! and [`draw`] provides hashing that moves few streams when nodes join or leave.
//!
//! The crate root implements interface 0.2.0. The `v3` feature and module implement 0.3.0, which adds
//! configuration, refusals and request-aware routing. The `console` feature adds `log!`, for debugging.

mod choose;
#[cfg(feature = "console")]
pub mod console;
pub mod draw;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod exports;
mod types;
#[cfg(feature = "v3")]
pub mod v3;

pub use choose::{by_ratio, least_ratio};
pub use types::*;

/// A placement and routing policy. Every result must depend only on the arguments: there is no clock, no
/// randomness and no state between calls. Each placement runs on a fresh instance.
pub trait Policy {
    /// Returns the policy's name and the inputs it needs.
    fn describe() -> Description;

    /// Chooses a stream's owner from `candidates`, which are sorted by id. Returns a candidate's id, or
    /// `None` to use the host's built-in rule.
    fn place(subject: &Subject, candidates: &[Candidate]) -> Option<NodeId>;

    /// Routes a request. Called for every request. The default redirects to the owner, and serves the request
    /// locally if there is none.
    fn route(here: NodeId, operation: Operation, ownership: Ownership) -> Decision {
        let _ = operation;
        ownership.owner().filter(|owner| *owner != here).map_or(Decision::ServeHere, Decision::Redirect)
    }
}

/// Exports a [`Policy`] as a component when the crate is built for `wasm32`. Does nothing on other targets,
/// so that one native test binary can link several policies.
#[macro_export]
macro_rules! export_policy {
    ($policy:ty) => {
        #[cfg(target_arch = "wasm32")]
        const _: () = {
            struct Exported;
            $crate::__implement_exports!(Exported, $policy);
    $crate::exports::bindings::export_world!(Exported with_types_in $crate::exports::bindings);
        };
    };
}
