//! Counts reads against the quotas of their stream, and decides what a refusal reveals.

use crate::access::Credential;
use crate::body::Body;
use crate::request::Sender;
use crate::route::PolicyInput;
use headwater_node_auth::Permission;
use headwater_node_stream::quota::Accounts;
use http::{Response, StatusCode};

impl PolicyInput<'_> {
    /// The counters of the quotas that cover the stream. Empty for a forwarded request, which its sender counts.
    pub(crate) fn accounts(&self) -> Accounts {
        let streams = self.shared.streams.load();
        let streams = streams.as_ref().filter(|_| self.sender == Sender::Client);
        streams.map(|streams| streams.accounts(self.path)).unwrap_or_default()
    }

    /// Whether the quota of `prefix` is the client's own. An enclosing one includes the usage of other tenants.
    pub(crate) fn is_own_quota(&self, prefix: &str, credential: Option<&Credential>) -> bool {
        let view = self.shared.log.view();
        let innermost = view.quotas_for(self.path).last().map(|(prefix, _)| prefix);
        let is_in_scope = credential.map(|credential| credential.grant.scope()).is_none_or(|scope| {
            scope.allows_appending(prefix)
                || scope.allows(Permission::Create, prefix)
                || scope.allows(Permission::Read, prefix)
        });
        innermost == prefix.strip_suffix('/') && is_in_scope
    }

    /// Counts the body of a read as it is sent.
    pub(crate) fn count_read(&self, response: &mut Response<Body>) {
        let accounts = (response.status() == StatusCode::OK).then(|| self.accounts());
        if let Some(accounts) = accounts.filter(|accounts| !accounts.is_empty()) {
            response.body_mut().observe(move |bytes| accounts.count_read(bytes as u64));
        }
    }
}
