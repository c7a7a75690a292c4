//! Counts reads against the quotas of their stream, and decides what a refusal reveals.

use crate::body::Body;
use crate::credential::Credential;
use crate::policy::PolicyInput;
use crate::request::Sender;
use headwater_node_auth::Permission;
use headwater_node_stream::quota::Accounts;
use http::{Response, StatusCode};

/// The counters of the quotas that cover the stream. Empty for a forwarded request, which its sender counts.
pub(crate) fn accounts(input: PolicyInput<'_>) -> Accounts {
    let streams = input.shared.streams.load();
    let streams = streams.as_ref().filter(|_| input.sender == Sender::Client);
    streams.map(|streams| streams.accounts(input.path)).unwrap_or_default()
}

/// Whether the quota of `prefix` is the client's own. An enclosing one includes the usage of other tenants.
pub(crate) fn is_own_quota(input: PolicyInput<'_>, prefix: &str, credential: Option<&Credential>) -> bool {
    let view = input.shared.log.view();
    let innermost = view.quotas_for(input.path).last().map(|(prefix, _)| prefix);
    let is_in_scope = credential.map(|credential| credential.grant.scope()).is_none_or(|scope| {
        scope.allows_appending(prefix)
            || scope.allows(Permission::Create, prefix)
            || scope.allows(Permission::Read, prefix)
    });
    innermost == prefix.strip_suffix('/') && is_in_scope
}

/// Counts the body of a read as it is sent.
pub(crate) fn count_read(input: PolicyInput<'_>, response: &mut Response<Body>) {
    let accounts = (response.status() == StatusCode::OK).then(|| accounts(input));
    if let Some(accounts) = accounts.filter(|accounts| !accounts.is_empty()) {
        response.body_mut().observe(move |bytes| accounts.count_read(bytes as u64));
    }
}
