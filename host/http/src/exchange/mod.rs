//! What a request holds from its head to its response. The methods that read its body are in `upload`.

pub(crate) mod order;
pub(crate) mod upload;

use crate::capacity::Reservation;
use crate::capacity::admission::AdmittedReader;
use crate::credential::Credential;
use crate::request::Sender;
use crate::request::present::Present;
use crate::shared::Shared;
use http::request;
use order::Turn;
use std::sync::Arc;
use std::time::Duration;
use upload::{Source, Upload};

/// The state of one request, across all attempts to route it. Dropping it drains an unread body.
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
    pub credential: Option<Credential>,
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
            credential: None,
            reader: None,
            response_memory: None,
        }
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
