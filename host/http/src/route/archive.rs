//! Holds back a response until the metadata that it reveals is archived, so that a restore cannot undo it.

use super::Router;
use crate::body::Body;
use crate::error::{Problem, RETRY_AFTER};
use crate::target::Target;
use headwater_metadata::Retention;
use headwater_node_protocol::offset::Offset;
use headwater_policy::Operation;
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
                _ => self.shared.with_deadline(self.upload.deadline(), archived).await?,
            };
            archived.map_err(|error| Problem::unavailable(error.to_string(), RETRY_AFTER))?;
        }
        served
    }

    /// An open stream was archived when it was opened. Only its deletion, start and retention can change since.
    fn reveals_metadata(&self, served: &Served, target: Option<&Target>) -> bool {
        let open = || {
            let streams = self.shared.streams.load();
            target.filter(|target| streams.as_ref().is_some_and(|streams| streams.is_open(target.id)))
        };
        let is_untrimmed = |target: &Target| {
            let view = self.shared.log.view();
            view.stream(target.id).is_some_and(|stream| stream.start.0 == 0 && !stream.deleted)
                && view.retention(target.id) == Retention::default()
        };
        match (self.request.operation, served) {
            (Operation::Append, Ok(_)) => false,
            (_, Err(problem)) if problem.is_retryable() => false,
            (_, Err(problem)) if problem.is_absence() => true,
            (Operation::Create | Operation::Delete, _) => true,
            (Operation::Append, Err(_)) => open().is_none(),
            (Operation::Read | Operation::Tail, Ok(_)) if self.request.query.offset != Offset::Start => {
                open().is_none()
            }
            _ => !open().is_some_and(is_untrimmed),
        }
    }
}
