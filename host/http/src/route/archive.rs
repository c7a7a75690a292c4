//! Holds back a response until the metadata that it reveals is archived, so that a restore cannot undo it.

use super::Router;
use crate::body::Body;
use crate::error::Problem;
use crate::shared::Shared;
use crate::target::Target;
use headwater_node_metadata::{Retention, StreamId};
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

impl Shared {
    /// Once a stream is archived, only its deletion, start and retention can be ahead of the archive.
    pub(crate) fn is_ahead_of_archive(&self, stream: Option<StreamId>, reveals_start: bool) -> bool {
        let view = self.log.view();
        let stream = stream.and_then(|id| view.stream(id));
        let Some(stream) = stream.filter(|stream| !stream.deleted && !stream.damaged) else { return true };

        // Opening a stream waits for the archive.
        let is_open = || self.streams.load().as_ref().is_some_and(|streams| streams.is_open(stream.id));
        let is_archived = self.log.is_archived(stream.offsets) || is_open();
        !is_archived
            || (reveals_start && (stream.start.0 > 0 || view.retention(stream.id) != Retention::default()))
    }
}
