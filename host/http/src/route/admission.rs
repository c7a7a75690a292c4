//! Attributes a routed request to its quotas, on the node that serves or forwards it for its client.

use super::Router;
use crate::error::Problem;
use crate::quota::{self, Rates};
use crate::request::Sender;
use headwater_node_metadata::StreamId;
use headwater_node_policy::Operation;
use headwater_node_stream::Streams;
use headwater_node_stream::quota::Named;

impl Router<'_> {
    /// `stream` is the one that has the request's name.
    pub(super) fn admit(
        &mut self,
        streams: Option<&Streams>,
        stream: Option<StreamId>,
    ) -> Result<(), Problem> {
        if !self.has_quotas {
            return Ok(());
        }

        let named = match (stream, self.request.operation) {
            (Some(id), _) => Named::Stream(id),
            (None, Operation::Create) => Named::NewStream,
            (None, _) => Named::Other,
        };

        // The client's node cannot see what is scanned or compressed here.
        let may_hide_bytes = self.request.operation == Operation::Read || self.request.history.is_some();
        if self.input.sender == Sender::Peer && may_hide_bytes {
            self.exchange.payer.accounts = quota::accounts(self.input, streams, named);
        }

        let rates = self.rates();
        quota::admit(self.input, streams, self.exchange, named, rates)
    }

    /// Takes the admission back, because the request will be admitted again, here or after a redirect.
    pub(super) fn withdraw(&mut self) {
        let rates = self.rates();
        quota::withdraw(self.exchange, rates);
    }

    fn rates(&self) -> Rates {
        if self.exchange.only_closes(self.head) { Rates::Exempt } else { Rates::Apply }
    }
}
