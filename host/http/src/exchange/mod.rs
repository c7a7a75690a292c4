//! What a request holds from its head to its response. The methods that read its body are in `upload`.

pub(crate) mod order;
pub(crate) mod upload;

use crate::capacity::Reservation;
use crate::capacity::admission::AdmittedReader;
use crate::payer::Payer;
use crate::request::Sender;
use crate::request::present::Present;
use crate::shared::Shared;
use headwater_node_auth::Grant;
use headwater_node_protocol::headers;
use http::{Method, header, request};
use order::Turn;
use std::sync::Arc;
use std::time::Duration;
use upload::{Source, Upload};

/// The state of one request, across all attempts to route it. Dropping it meters the request, and drains an
/// unread body.
pub(crate) struct Exchange {
    pub upload: Upload,
    /// Monotonic deadline. Time spent waiting for the client or in a long-poll extends it.
    deadline: Duration,
    pub shared: Arc<Shared>,
    /// Whether the request is an entry of a client's batch.
    pub is_entry: bool,
    /// Set if that batch has other entries for the same stream.
    pub turn: Option<Box<Turn>>,
    /// The request's optional headers.
    pub present: Present,
    /// Set once the request is authorized, unless it needs no credential.
    pub grant: Option<Arc<Grant>>,
    pub payer: Payer,
    /// Set once a live read is admitted.
    pub reader: Option<Box<AdmittedReader>>,
    /// Set once a response that is not small has found memory.
    pub response_memory: Option<Reservation>,
}

impl Exchange {
    pub(crate) fn new(
        head: &request::Parts,
        present: Present,
        mut source: Source,
        sender: Sender,
        shared: Arc<Shared>,
        deadline: Duration,
    ) -> Exchange {
        let is_entry = matches!(source, Source::Entry { .. });
        let turn = match &mut source {
            Source::Entry { turn, .. } => turn.take(),
            Source::Wire(_) | Source::Received(_) => None,
        };

        Exchange {
            upload: Upload::new(head, present, source, sender),
            deadline,
            shared,
            is_entry,
            turn,
            present,
            grant: None,
            payer: Payer::new(sender == Sender::Peer),
            reader: None,
            response_memory: None,
        }
    }

    /// Sets the credential of the request, whose rate then pays for its bytes.
    pub(crate) fn set_grant(&mut self, grant: Arc<Grant>) -> &Grant {
        self.payer.set_grant(&grant);
        self.grant.insert(grant)
    }

    /// Whether the request is a close without data.
    pub(crate) fn only_closes(&self, head: &request::Parts) -> bool {
        // Over HTTP/2, the end of an empty body may still be on its way.
        let announces_none = || head.headers.get(header::CONTENT_LENGTH).is_some_and(|length| length == "0");
        self.present.closing
            && head.method == Method::POST
            && headers::closes(&head.headers)
            && (self.upload.is_empty() || announces_none())
    }

    /// The request's monotonic deadline.
    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }

    /// Extends the deadline by a wait that the client caused or requested.
    pub(crate) fn waited(&mut self, waited: Duration) {
        self.deadline += waited;
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        // Only now is it certain that the request was not redirected.
        if let Some(accounts) = self.payer.billed() {
            accounts.count_request();
        }
        self.drain_in_background(None);
    }
}
