//! Write placement and routing policies for Headwater in Rust.
//!
//! A policy chooses the node that owns each stream, and routes the requests that reach other nodes. It runs in
//! the cluster as a WebAssembly component. `headwater policy new NAME` creates a project for one.
//!
//! # Writing a policy
//!
//! The [`v3`] module is named after version 0.3.0 of the interface. Implement [`v3::Policy`], and export the type with [`v3::export_policy!`]:
//!
//! ```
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
//! ```
//!
//! Every result must depend only on the configuration and the arguments. A component has no imports, so it has
//! no clock, randomness or I/O. This policy keeps the default [`route`](v3::Policy::route), which redirects each
//! request to the owner.
//!
//! A policy usually filters the candidates, and then passes the rest to a *strategy*:
//!
//! - [`v3::spread::choose`] keeps the nodes even.
//! - [`v3::pack::choose`] fills one node before it uses the next.
//! - [`v3::writers::follow`] keeps a stream near its writers.
//!
//! To decide by the labels of a stream's prefixes, such as a tenant's plan, name them in
//! [`label_keys`](v3::Policy::label_keys).
//!
//! [`v3::draw`] provides hashing that moves few streams when nodes join or leave.
//!
//! # Testing and deploying
//!
//! On native targets a policy is an ordinary library, so `cargo test` needs no WebAssembly.
//! `headwater policy test` builds the component and runs the project's scenarios without a cluster.
//! `headwater policy deploy` also activates it in a running cluster.
//!
//! # Features
//!
//! - `console`: the `log!` macro, for debugging. It is off by default.
//! - `v3`: has no effect.

#[cfg(feature = "console")]
pub mod console;
pub mod v3;

/// The output of wit-bindgen. Its macro would take most of the time of a policy's first build.
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
#[allow(missing_docs, unsafe_code, clippy::all)]
#[rustfmt::skip]
pub mod bindings {
    #[cfg(feature = "console")]
    pub mod console;
    pub mod policy;
}
