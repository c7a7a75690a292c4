//! The SDK for `headwater:policy@0.3.0`.
//!
//! ```
//! use headwater_policy_sdk::v3::{Candidate, Description, Policy, Subject, Verdict, export_policy, least_ratio};
//!
//! pub struct InZone(String);
//!
//! impl Policy for InZone {
//!     fn describe() -> Description {
//!         Description::new("in-zone", "1.0.0", "Keeps all streams in one zone.").with_labels()
//!     }
//!
//!     fn configure(text: &str) -> Result<Self, String> {
//!         match text.trim() {
//!             "" => Err("expected the name of a zone".into()),
//!             zone => Ok(InZone(zone.into())),
//!         }
//!     }
//!
//!     fn place(&self, _: &Subject, candidates: &[Candidate]) -> Verdict {
//!         match least_ratio(candidates.iter().filter(|node| node.label("zone") == Some(&self.0))) {
//!             Some(node) => Verdict::node(node, "lowest ratio in the zone"),
//!             None => Verdict::refuse(format!("no node in zone {}", self.0)),
//!         }
//!     }
//! }
//!
//! export_policy!(InZone);
//! ```

mod cluster;
mod context;
pub mod draw;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod exports;
mod labels;
pub mod pack;
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
pub mod panic;
pub mod report;
pub mod spread;
mod types;
pub mod writers;

#[doc(inline)]
pub use crate::__export_v3 as export_policy;
pub use cluster::*;
pub use context::*;
pub use labels::*;
pub use spread::{by_ratio, least_ratio};
pub use types::*;

/// A configured policy. Every result must depend only on the configuration and the arguments.
pub trait Policy: Sized + 'static {
    /// Returns the policy's name and the inputs it needs.
    fn describe() -> Description;

    /// Parses the operator's configuration, which is empty if none was given. The operator sees the error.
    fn configure(text: &str) -> Result<Self, String>;

    /// Chooses a stream's owner. Candidates are sorted by id. The default has no preference.
    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        let _ = (subject, candidates);
        Verdict::no_preference("")
    }

    /// Selects what [`place_with`](Self::place_with) receives under this configuration. The default is nothing.
    fn inputs(&self) -> Inputs {
        Inputs::NONE
    }

    /// Returns a stream's group: one or more whole segments at the start of its name. See [`segment_after`].
    /// Ignored without [`Inputs::groups`].
    ///
    /// The host places a stream with the rest of its group if the policy permits that node, and moves a group as one.
    fn group<'a>(&self, name: &'a str) -> Option<&'a str> {
        let _ = name;
        None
    }

    /// Chooses the owner of a stream or its group. Implement it instead of [`place`](Self::place) to use
    /// [`inputs`](Self::inputs).
    ///
    /// The default calls `place`. If that has no preference for a group, it takes [`Context::fewest_groups`].
    fn place_with(&self, subject: &Subject, candidates: &[Candidate], context: &Context) -> Verdict {
        let verdict = self.place(subject, candidates);
        let is_open = verdict.choice == Choice::NoPreference && context.group.is_some();
        match is_open.then(|| context.fewest_groups(candidates)).flatten() {
            Some(node) => Verdict::node(node, "fewest groups per slot"),
            None => verdict,
        }
    }

    /// Describes what the configuration cannot do on these nodes. The operator sees the result when activating it.
    /// The candidates have no stream counts or load.
    fn warnings(&self, candidates: &[Candidate]) -> Vec<String> {
        let _ = candidates;
        Vec::new()
    }

    /// Routes a request, which is empty without [`Description::with_request`]. The default redirects to the
    /// owner, and serves locally if there is none.
    fn route(&self, here: NodeId, operation: Operation, ownership: Ownership, request: &Request) -> Decision {
        let _ = (operation, request);
        Decision::to_owner(here, ownership, Decision::Redirect)
    }

    /// Selects what [`route`](Self::route) reads under this configuration. Ignored without
    /// [`Description::with_request`]. The default is everything except headers.
    fn request_fields(&self) -> RequestFields {
        RequestFields { path: true, host: true, client: true, headers: Vec::new() }
    }

    /// Names the stream labels that this configuration reads. The default is none.
    fn label_keys(&self) -> LabelKeys {
        LabelKeys::default()
    }

    /// Chooses the owner of a stream or its group. Implement it instead of [`place`](Self::place) to use
    /// [`label_keys`](Self::label_keys). The default calls [`place_with`](Self::place_with).
    fn place_by_labels(
        &self,
        subject: &Subject,
        candidates: &[Candidate],
        context: &Context,
        labels: &StreamLabels,
    ) -> Verdict {
        let _ = labels;
        self.place_with(subject, candidates, context)
    }

    /// Routes a request. Implement it instead of [`route`](Self::route) to use [`label_keys`](Self::label_keys).
    /// The default calls `route`.
    fn route_by_labels(
        &self,
        here: NodeId,
        operation: Operation,
        ownership: Ownership,
        request: &Request,
        labels: &StreamLabels,
    ) -> Decision {
        let _ = labels;
        self.route(here, operation, ownership, request)
    }

    /// Describes the configuration, which was parsed from `text`, for checks, rehearsals and caching. The default
    /// reports nothing.
    fn report(&self, text: &str) -> report::Report {
        let _ = text;
        report::Report::default()
    }

    /// Returns the index in [`Report::placements`](report::Report::placements) of the rule that places a stream.
    fn placement_rule(&self, name: &str, labels: &StreamLabels) -> Option<usize> {
        let _ = (name, labels);
        None
    }

    /// Whether a change of load can make the policy prefer another node for an open stream. If not, a rebalance
    /// ignores load. Ignored without [`Description::with_load`].
    fn load_moves_streams(&self) -> bool {
        true
    }

    /// Serializes the configuration for [`load`](Self::load). The default, `None`, passes the original text.
    ///
    /// Each placement runs in a new instance. Override both methods if parsing the text there is too slow.
    fn save(&self) -> Option<Vec<u8>> {
        None
    }

    /// Restores the policy in a new instance. The default calls [`configure`](Self::configure).
    fn load(data: Vec<u8>) -> Self {
        match str::from_utf8(&data).map(Self::configure) {
            Ok(Ok(policy)) => policy,
            _ => panic!("cannot load the configuration: a policy that overrides `save` must override `load`"),
        }
    }
}

/// The [`configure`](Policy::configure) of a policy that takes no configuration: returns `policy` for an empty text.
pub fn without_configuration<P>(policy: P, text: &str) -> Result<P, String> {
    match text.trim() {
        "" => Ok(policy),
        _ => Err("this policy takes no configuration".into()),
    }
}

/// Exports a [`Policy`] when the crate is built for `wasm32`. Does nothing on other targets.
#[doc(hidden)]
#[macro_export]
macro_rules! __export_v3 {
    ($policy:ty) => {
        #[cfg(target_arch = "wasm32")]
        const _: () = {
            ::std::thread_local! {
                static POLICY: ::std::cell::OnceCell<$policy> = const { ::std::cell::OnceCell::new() };
            }

            struct __Exported;

            impl $crate::v3::exports::Instance for __Exported {
                type Policy = $policy;

                fn with<R>(call: impl FnOnce(&::std::cell::OnceCell<$policy>) -> R) -> R {
                    POLICY.with(call)
                }
            }

            // Generated bindings would free the list after returning it.
            #[unsafe(export_name = "headwater:policy/diagnostics@0.3.0#panic-buffer")]
            extern "C" fn panic_buffer() -> &'static $crate::v3::panic::List {
                $crate::v3::panic::install_hook()
            }

            $crate::bindings::policy::export! { __Exported with_types_in $crate::bindings::policy }
        };
    };
}
