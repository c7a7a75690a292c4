//! A handler and what it declares about itself. Authorization, the log of changes and OpenAPI derive from that.

use crate::body::RawBody;
use crate::reach::Reach;
use crate::state::RouterState;
use utoipa_axum::router::UtoipaMethodRouter;

/// The result of `routes!` for one handler.
pub(crate) type Handler = UtoipaMethodRouter<RouterState>;

/// What a request does.
#[derive(Clone, Copy)]
pub(crate) enum Effect {
    /// Shows the cluster's state, but no stream data.
    Reads,
    /// Shows stream data.
    ReadsData,
    /// Computes what a change would do.
    Rehearses,
    Changes(Action),
    /// A change that clients repeat until it is done.
    Polls(Action),
}

impl Effect {
    /// Whether the read-only token permits it.
    pub(crate) fn is_for_readers(self) -> bool {
        matches!(self, Effect::Reads | Effect::Rehearses)
    }

    pub(crate) fn is_change(self) -> bool {
        matches!(self, Effect::Changes(_) | Effect::Polls(_))
    }
}

/// The words with which an event describes a change.
#[derive(Clone, Copy)]
pub(crate) struct Action {
    pub verb: &'static str,
    pub past: &'static str,
    /// The request's subject, if it has one, replaces the part in braces.
    pub object: &'static str,
}

#[derive(Clone, Copy)]
pub(crate) struct Declaration {
    pub effect: Effect,
    /// What a token with `manage` may ask for.
    pub reach: Reach,
    /// Recognizes a body that asks only for a rehearsal.
    pub is_dry_run: Option<fn(&RawBody) -> bool>,
    /// Whether a change ends when the quorum is lost.
    pub needs_quorum: bool,
    /// Whether it is refused while the cluster is below the oldest version that is served.
    pub needs_raise: bool,
}

pub(crate) struct Route {
    pub handler: Handler,
    pub declared: Declaration,
}

impl Route {
    fn new(handler: Handler, effect: Effect) -> Route {
        let needs_raise = !matches!(effect, Effect::Reads);
        let reach = Reach::Closed;
        let declared = Declaration { effect, reach, is_dry_run: None, needs_quorum: true, needs_raise };
        Route { handler, declared }
    }

    /// Opens the route to tokens with `manage`.
    pub(crate) fn for_managers(mut self, reach: Reach) -> Route {
        self.declared.reach = reach;
        self
    }

    pub(crate) fn unless(mut self, is_dry_run: fn(&RawBody) -> bool) -> Route {
        self.declared.is_dry_run = Some(is_dry_run);
        self
    }

    pub(crate) fn without_quorum(mut self) -> Route {
        self.declared.needs_quorum = false;
        self
    }

    /// For a change that helps to raise an older cluster.
    pub(crate) fn at_any_version(mut self) -> Route {
        self.declared.needs_raise = false;
        self
    }
}

pub(crate) fn reads(handler: Handler) -> Route {
    Route::new(handler, Effect::Reads)
}

pub(crate) fn reads_data(handler: Handler) -> Route {
    Route::new(handler, Effect::ReadsData)
}

pub(crate) fn rehearses(handler: Handler) -> Route {
    Route::new(handler, Effect::Rehearses)
}

pub(crate) fn changes(
    handler: Handler,
    verb: &'static str,
    past: &'static str,
    object: &'static str,
) -> Route {
    Route::new(handler, Effect::Changes(Action { verb, past, object }))
}

pub(crate) fn polls(handler: Handler, verb: &'static str, past: &'static str, object: &'static str) -> Route {
    Route::new(handler, Effect::Polls(Action { verb, past, object }))
}
