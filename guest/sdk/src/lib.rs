//! Write placement and routing policies for Headwater in Rust.
//!
//! A policy chooses the node that owns each stream, and routes the requests that reach other nodes. It runs in
//! the cluster as a WebAssembly component. `headwater policy new NAME` creates a project for one.
//!
//! # Writing a policy
//!
//! The current interface, 0.3.0, is in the [`v3`] module. Enable its feature:
//!
//! ```toml
//! [dependencies]
//! headwater-policy-sdk = { version = "0.1", features = ["v3"] }
//! ```
//!
//! Then implement [`v3::Policy`], and export the type with [`v3::export_policy!`]:
//!
//! ```
//! # #[cfg(feature = "v3")] {
//! use headwater_policy_sdk::v3::*;
//!
//! /// Prefers fast nodes for the streams under a configured prefix.
//! pub struct Tiers {
//!     prefix: String,
//! }
//!
//! impl Policy for Tiers {
//!     fn describe() -> Description {
//!         Description::new("tiers", "1.0.0", "Fast nodes for one prefix.").with_labels()
//!     }
//!
//!     fn configure(text: &str) -> Result<Self, String> {
//!         let prefix = text.trim();
//!         if !prefix.starts_with('/') {
//!             return Err("expected a prefix, such as /paid/".into());
//!         }
//!         Ok(Tiers { prefix: prefix.into() })
//!     }
//!
//!     fn place(&self, stream: &Subject, nodes: &[Candidate]) -> Verdict {
//!         if !stream.name.starts_with(&self.prefix) {
//!             return Verdict::no_preference("outside the prefix");
//!         }
//!         let fast = nodes.iter().filter(|node| node.label("tier") == Some("fast"));
//!         match least_ratio(fast) {
//!             Some(node) => Verdict::node(node, "the emptiest fast node"),
//!             None => Verdict::no_preference("no fast node is available"),
//!         }
//!     }
//! }
//!
//! export_policy!(Tiers);
//! # }
//! ```
//!
//! Every result must depend only on the configuration and the arguments. A component has no imports, so it has
//! no clock, randomness or I/O. This policy keeps the default [`route`](v3::Policy::route), which redirects each
//! request to the owner.
//!
//! Two helpers cover the usual choices. [`least_ratio`] selects the node with the fewest streams per slot, and
//! [`draw`] provides hashing that moves few streams when nodes join or leave.
//!
//! # Testing and deploying
//!
//! On native targets a policy is an ordinary library, so `cargo test` needs no WebAssembly.
//! `headwater policy test` builds the component and runs the project's scenarios without a cluster.
//! `headwater policy deploy` also activates it in a running cluster.
//!
//! # Features
//!
//! Both are off by default.
//!
//! - `v3`: the [`v3`] module.
//! - `console`: the `log!` macro, for debugging.
//!
//! # Interface 0.2.0
//!
//! [`Policy`] and [`export_policy!`] in the crate root implement the earlier interface, which clusters still run.
//! It has no configuration, refusals or request-aware routing. Use [`v3`] for new policies.

// The links to `v3` resolve only with its feature.
#![cfg_attr(not(feature = "v3"), allow(rustdoc::broken_intra_doc_links))]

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

/// A policy of the earlier interface, 0.2.0. New policies implement [`v3::Policy`].
///
/// Every result must depend only on the arguments: there is no clock, no randomness and no state between calls.
/// Each placement runs on a fresh instance.
///
/// ```
/// use headwater_policy_sdk::{Candidate, Description, NodeId, Policy, Subject, export_policy};
///
/// /// Places every stream on the node with the lowest id.
/// pub struct Lowest;
///
/// impl Policy for Lowest {
///     fn describe() -> Description {
///         Description::new("lowest", "1.0.0", "The lowest node id takes everything.")
///     }
///
///     fn place(_: &Subject, candidates: &[Candidate]) -> Option<NodeId> {
///         candidates.iter().map(|candidate| candidate.id).min()
///     }
/// }
///
/// export_policy!(Lowest);
/// ```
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
