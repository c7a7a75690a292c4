//! Holds back a response until the metadata that it reveals is archived, so that a restore cannot undo it.

use super::Router;
use crate::body::Body;
use crate::error::Problem;
use crate::target::Target;
use headwater_node_policy::Operation;
use headwater_node_protocol::offset::Offset;
use http::Response;

type Served = Result<Response<Body>, Problem>;

impl Router<'_> {
    /// Returns `served` once it is safe to send.
    pub(super) async fn release(&mut self, served: Served, target: Option<&Target>) -> Served {
        if self.reveals_metadata(&served, target) {
            let archived = self.shared.log.archive_observable();
            let archived = match self.request.operation {
                // A long poll has outlived its deadline.
                Operation::Tail => archived.await,
                _ => self.shared.with_deadline(self.exchange.deadline(), archived).await?,
            };
            archived.map_err(|error| Problem::store_failed(&error))?;
        }
        served
    }

    fn reveals_metadata(&self, served: &Served, target: Option<&Target>) -> bool {
        let reveals_start = match (self.request.operation, served) {
            (Operation::Append, Ok(_)) => return false,
            (_, Err(problem)) if problem.is_retryable() => return false,
            (_, Err(problem)) if problem.is_absence() => return true,
            (Operation::Create | Operation::Delete, _) => return true,
            (Operation::Append, Err(_)) => false,
            (Operation::Read | Operation::Tail, Ok(_)) => self.request.query.offset == Offset::Start,
            _ => true,
        };
        self.shared.is_ahead_of_archive(target.map(|target| target.id), reveals_start)
    }
}
