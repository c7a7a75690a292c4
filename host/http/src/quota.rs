//! Counts reads against the quotas of their stream, on the node that holds the client's request.

use crate::body::Body;
use crate::request::Sender;
use crate::route::PolicyInput;
use headwater_node_stream::quota::Accounts;
use http::{Response, StatusCode};

impl PolicyInput<'_> {
    /// The counters of the quotas that cover the stream. Empty for a forwarded request, which its sender counts.
    pub fn accounts(&self) -> Accounts {
        let streams = self.shared.streams.load();
        let streams = streams.as_ref().filter(|_| self.sender == Sender::Client);
        streams.map(|streams| streams.accounts(self.path)).unwrap_or_default()
    }

    /// Counts the body of a read as it is sent.
    pub fn count_read(&self, response: &mut Response<Body>) {
        let accounts = (response.status() == StatusCode::OK).then(|| self.accounts());
        if let Some(accounts) = accounts.filter(|accounts| !accounts.is_empty()) {
            response.body_mut().observe(move |bytes| accounts.count_read(bytes as u64));
        }
    }
}
