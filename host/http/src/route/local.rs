//! Serves a request on this node: places the stream if needed and selects the handler.

use super::{Router, redirect};
use crate::body::Body;
use crate::error::Problem;
use crate::handlers::stream::{Failure, Handler};
use crate::target::Target;
use headwater_node_env::{boxed, count};
use headwater_node_metadata::decision::PlacementCause;
use headwater_node_metadata::{Digest, NodeId};
use headwater_node_policy::Operation;
use http::{Response, StatusCode};
use std::time::Duration;

impl Router<'_> {
    pub(super) async fn serve(
        &mut self,
        needs_placement: bool,
        known: Option<&Target>,
    ) -> Result<Response<Body>, Failure> {
        let Some(streams) = self.shared.streams.load_full() else {
            return Err(Problem::no_owner("this node is not serving: it has no session").into());
        };
        self.admit(Some(&*streams), known.map(|target| target.id))?;

        if let Some(turn) =
            self.exchange.turn.as_deref().filter(|turn| !turn.can_follow_in(streams.session()))
        {
            boxed(|| turn.wait_for_earlier()).await;
        }

        match self.request.operation {
            Operation::Create if known.is_none() => {
                let long_names = || self.shared.log.view().resident_long_name_bytes();
                self.shared.capacity.admit_new_stream(self.input.path, long_names)?;
            }
            Operation::Tail => self.admit_reader()?,
            _ => {}
        }
        count(&self.shared.counters.served);

        let head = self.head;
        let deadline = self.exchange.deadline();
        let handler = Handler { shared: self.shared, streams: &streams, head, deadline };

        // Placed before the body is read, so that it is not sent twice.
        if let Some(target) = known.filter(|_| needs_placement)
            && let Some((node, by)) =
                boxed(|| handler.place(target, placement_cause(self.request.operation))).await?
        {
            self.placed_by = Some(by);
            if node != self.shared.node {
                return Err(Failure::Moved(node));
            }
        }

        let mut response = match (self.request.operation, known) {
            (Operation::Create, _) => {
                let fork = self.request.fork.as_ref();
                let source = fork.map(|fork| &*fork.source).filter(|_| known.is_none());
                match source.filter(|source| self.shared.log.view().stream_by_name(source).is_none()) {
                    Some(source) => Err(self.missing(source, Problem::source_not_found(), deadline).await),
                    None => boxed(|| handler.create(self.exchange, known, fork, self.request.closing)).await,
                }
            }
            (_, None) => {
                let failure = self.missing(head.uri.path(), Problem::not_found(), deadline).await;
                // The stream exists after all, and may have more quotas than its name alone.
                if matches!(failure, Failure::Moved(_)) {
                    self.withdraw();
                }
                Err(failure)
            }
            (Operation::Append, Some(target)) => {
                handler.append(self.exchange, target, self.request.closing.reason).await
            }
            (Operation::Inspect, Some(target)) => boxed(|| handler.inspect(target)).await,
            (Operation::Delete, Some(target)) => boxed(|| handler.delete(target)).await,
            (Operation::Read | Operation::Tail, Some(target)) => {
                boxed(|| handler.read(self.exchange, &self.request, target, self.audiences)).await
            }
        }?;

        self.explain_placement(&mut response);
        Ok(response)
    }

    /// Names the owner and the policy, if this request has placed the stream.
    fn explain_placement(&self, response: &mut Response<Body>) {
        if self.placed_by.is_some() {
            redirect::explain(response, self.shared.node, self.placed_by);
        } else if response.status() == StatusCode::CREATED
            && let Some((owner, policy)) = self.first_placement()
        {
            redirect::explain(response, owner, Some(policy));
        }
    }

    /// The owner of a stream that was placed by its create, and the policy that chose it.
    fn first_placement(&self) -> Option<(NodeId, Digest)> {
        let view = self.shared.log.view();
        let decision = &view.history(view.stream_by_name(self.head.uri.path())?.id).first()?.decision;
        Some((decision.node?, decision.by))
    }

    /// Confirms with a read barrier that a stream does not exist.
    async fn missing(&self, name: &str, problem: Problem, deadline: Duration) -> Failure {
        if let Err(late) = self.shared.read_barrier(deadline).await {
            return late.into();
        }
        match self.shared.log.view().stream_by_name(name) {
            // The view was stale: route again.
            Some(_) => Failure::Moved(self.shared.node),
            None => problem.into(),
        }
    }
}

fn placement_cause(operation: Operation) -> PlacementCause {
    match operation {
        Operation::Create | Operation::Append => PlacementCause::Write,
        Operation::Read | Operation::Tail => PlacementCause::Read,
        Operation::Inspect | Operation::Delete => PlacementCause::Unknown,
    }
}
