//! Reads with `tail`, `since` or `before`. See `docs/design/requests.md`.

use super::stream::{Failure, Handler};
use crate::body::Body;
use crate::error::Problem;
use crate::payer::Payer;
use crate::target::Target;
use headwater_node_auth::Denial;
use headwater_node_metadata::Position;
use headwater_node_protocol::headers::names;
use headwater_node_protocol::history::History;
use headwater_node_protocol::offset;
use headwater_node_stream::{HistoryError, Read, ReadFrom, Selection};
use http::Response;

impl Handler<'_> {
    /// Resolves the offset of `before`.
    pub(super) async fn select(
        &self,
        from: ReadFrom,
        history: &History,
        target: &Target,
    ) -> Result<Selection, Failure> {
        let before = match history.before {
            Some(token) => Some(self.position(token, target).await?),
            None => None,
        };
        let from = if let ReadFrom::At(position) = from { Some(position) } else { None };
        Ok(Selection { from, since_ms: history.since_ms, last: history.tail, before })
    }

    pub(super) async fn read_history(
        &self,
        selection: Selection,
        limit: u64,
        target: &Target,
        payer: &Payer,
    ) -> Result<Read, Failure> {
        let clock = &*self.shared.env.clock;
        let meter = |bytes| payer.charge_scan(clock, bytes);
        let read = selection.read_metered(self.streams, target.id, limit, &meter);
        let read = match self.step(target, self.deadline, read).await? {
            Ok(read) => Ok(read),
            Err(HistoryError::Stream(error)) => Err(error),
            Err(HistoryError::RateLimited(wait)) => {
                return Err(match payer.indebted_prefix(clock) {
                    Some(prefix) => Problem::rate_of_quota(prefix, wait).into(),
                    None => Denial::RateLimited(wait).into(),
                });
            }
            Err(error) => return Err(Problem::bad("query", error).into()),
        };
        self.read_of(read, target)
    }

    /// Tells the client where a response begins, and whether data before that was trimmed away.
    pub(super) fn report_start(&self, start: Position, target: &Target, response: &mut Response<Body>) {
        let offset = offset::header(&target.lineage, start);
        let earliest = self.shared.log.view().stream(target.id).map(|stream| stream.start);
        if start > Position(0) && earliest == Some(start) {
            response.headers_mut().insert(names::EARLIEST, offset.clone());
        }
        response.headers_mut().insert(names::OFFSET, offset);
    }
}
