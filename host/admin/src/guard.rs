//! Applies a route's declaration to each of its requests.

use crate::audit::{Record, on_behalf_of};
use crate::body::RawBody;
use crate::caller::Caller;
use crate::ignored::Inputs;
use crate::route::{Declaration, Effect};
use crate::state::RouterState;
use crate::{AdminState, Problem, access, quorum};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use headwater_node_admin_api::access::Role;
use std::sync::Arc;

pub(crate) struct Guard {
    pub state: RouterState,
    pub declared: Declaration,
    /// The OpenAPI operation's id.
    pub operation: String,
    pub inputs: Inputs,
}

/// Middleware for one handler.
pub(crate) async fn run(
    State(guard): State<Arc<Guard>>,
    caller: Caller,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let state = &guard.state;
    let effect = guard.effect_of(&mut request).await?;
    access::authorize(state, &caller, effect, guard.declared.reach, &mut request).await?;
    let node = state.node()?;

    match effect {
        Effect::Reads => Ok(next.run(request).await),
        Effect::ReadsData | Effect::Rehearses => {
            let takes_turns = caller.role() != Role::Operator;
            let _turn = if takes_turns { Some(state.reader_turn.lock().await) } else { None };
            guard.handle(&node, request, next).await
        }
        Effect::Changes(action) | Effect::Polls(action) => {
            let is_poll = matches!(effect, Effect::Polls(_));
            let record = Record::begin(state, &guard.operation, action, is_poll, &mut request);

            let change = on_behalf_of(caller.author(), guard.handle(&node, request, next));
            let result = if guard.declared.needs_quorum {
                quorum::limit_wait(&node, change).await
            } else {
                change.await
            };
            record.end(result.as_ref().map_or_else(Problem::status, Response::status));
            result
        }
    }
}

impl Guard {
    /// Reads the body if the effect depends on it, and puts it back.
    async fn effect_of(&self, request: &mut Request) -> Result<Effect, Problem> {
        let Some(is_dry_run) = self.declared.is_dry_run else { return Ok(self.declared.effect) };

        let body = RawBody::take(request, &self.state).await?;
        let effect = if is_dry_run(&body) { Effect::Rehearses } else { self.declared.effect };
        *request.body_mut() = body.0.into();
        Ok(effect)
    }

    async fn handle(&self, node: &AdminState, mut request: Request, next: Next) -> Result<Response, Problem> {
        // By the declared effect, so that a dry run refuses what its change would.
        if self.declared.effect.is_change() {
            self.inputs.check(&mut request, &self.state).await?;
        }
        if self.declared.needs_raise && node.metadata.view().awaits_raise() {
            return Err(Problem::unavailable(node.phase.borrow().to_string()));
        }

        Ok(next.run(request).await)
    }
}
