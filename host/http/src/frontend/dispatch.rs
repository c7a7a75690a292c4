//! Checks a request and its credential, and passes it to the router or to the handler of a reserved path.

use super::{Frontend, batch};
use crate::access::{self, Gate};
use crate::body::Body;
use crate::error::{Problem, RETRY_AFTER};
use crate::exchange::Exchange;
use crate::forward::Resends;
use crate::handlers::reserved;
use crate::ignored;
use crate::observation::{Observation, RequestKind};
use crate::policy::PolicyInput;
use crate::quota;
use crate::request::{Sender, check_target, parse_head, path, spelling};
use crate::response;
use crate::route::Router;
use headwater_node_auth::Permission;
use headwater_node_env::{boxed, count};
use headwater_node_metadata::canonical_name;
use headwater_node_policy::Operation;
use headwater_node_protocol::{headers, name};
use http::{HeaderValue, Method, Response, request};
use std::sync::atomic::Ordering::Relaxed;

impl Frontend {
    /// Handles preflights and reserved paths, and routes stream requests.
    pub(super) async fn dispatch(
        &self,
        sender: Sender,
        head: &request::Parts,
        id: &HeaderValue,
        exchange: &mut Exchange,
        observation: &mut Observation,
    ) -> Result<Response<Body>, Problem> {
        if sender == Sender::Client {
            headers::check_framing(head).inspect_err(|_| count(&self.shared.counters.ambiguous_heads))?;
            if self.shared.settings.loopback_only {
                access::local::check(self.input(sender, head), exchange.present)?;
            }
        }
        if head.method == Method::OPTIONS {
            return Ok(response::preflight(&head.headers));
        }
        // A node with streams has passed this check, which spares its requests the view.
        if !self.has_streams.load(Relaxed) && self.shared.log.view().awaits_raise() {
            let why =
                "this node serves only once the cluster is raised to version 22; see `headwater doctor`";
            return Err(Problem::unavailable(why, RETRY_AFTER));
        }
        check_target(head)?;
        // It has waited for earlier entries of its stream.
        if exchange.is_entry && observation.started >= exchange.deadline() {
            return Err(Problem::unavailable("the batch timed out before this entry began", RETRY_AFTER));
        }

        // A stream created at version 14 may have another spelling, which must not evade a rule.
        let path = &*canonical_name(head.uri.path());
        let name = match path == head.uri.path() {
            true => Some(path.into()),
            false => spelling::effective_name(&self.shared.log.view(), head.uri.path()).ok(),
        };
        let input = PolicyInput { path, ..self.input(sender, head) };

        if let Some((root, rest)) = name.as_deref().and_then(|name| split_reserved(name, head.uri.path())) {
            observation.set_kind(RequestKind::Reserved);
            if rest == path::BATCH {
                return boxed(|| batch::handle(self, sender, head, root, id, exchange)).await;
            }
            return boxed(|| reserved::handle(&self.shared, input, root, rest, id, exchange)).await;
        }

        // First, because whether a path is ambiguous depends on the streams that exist.
        if let Some(auth) = &self.shared.auth {
            Gate { auth, sender, head }.stream(path, exchange).await?;
        }
        let name = name.as_deref().ok_or_else(Problem::ambiguous_path)?;
        if exchange.present.closing || head.method == Method::DELETE {
            boxed(|| ignored::refuse(head, None, exchange)).await?;
        }

        // In a block, or this future would have room for the request twice.
        let mut router = {
            let request = parse_head(head, exchange.present)?;
            let resends = Resends::new(request.is_repeatable(head, exchange.present));
            let shared = &self.shared;
            Router {
                shared,
                audiences: &self.audiences,
                input,
                head,
                id,
                exchange,
                observation,
                request,
                placed_by: None,
                revives: false,
                resends,
                view_index: 0,
                has_quotas: false,
            }
        };
        if name != head.uri.path() {
            name::check(name)?;
        }

        let mut ended = None;
        if let (Some(auth), Some(grant)) = (&self.shared.auth, &router.exchange.grant) {
            // A public source is no exception, because a fork keeps its source's data and name in use.
            if let Some(fork) = &router.request.fork {
                grant.require(Permission::Read, &canonical_name(&fork.source))?;
            }
            ended = (router.request.operation == Operation::Tail).then(|| auth.clone().ended(grant.clone()));
        }

        router.observation.set_kind(RequestKind::of(&router.request));

        let mut result = match ended {
            None => router.run().await,
            Some(ended) => {
                boxed(|| access::until(ended, &self.shared, router.request.query, router.run())).await
            }
        };

        self.shared.report_outage(&mut result);
        if let Err(problem) = &mut result {
            problem.hide_usage(|prefix| quota::is_own_quota(input, prefix, exchange.grant.as_deref()));
            if head.method == Method::POST && problem.is_rate_of_quota() {
                boxed(|| quota::keep_open(input, problem)).await;
            }
        }
        if let (Ok(response), &Method::GET) = (&mut result, &head.method) {
            quota::count_read(input, &exchange.payer, response);
        }
        result
    }
}

/// Splits `{root}__ds/{rest}` into root and rest. `name` is the effective name of the path that was `sent`.
fn split_reserved<'a>(name: &'a str, sent: &'a str) -> Option<(&'a str, &'a str)> {
    let canonical = path::split(name)?;
    // An exact root or link wins, so keep the client's spelling where it means the same.
    let sent = path::split(sent);
    Some(sent.filter(|(root, _)| canonical_name(root) == canonical.0).unwrap_or(canonical))
}
