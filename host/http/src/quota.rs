//! Counts requests against the quotas that cover them, and decides what a refusal reveals.
//! See `docs/design/requests.md`.

use crate::body::Body;
use crate::error::Problem;
use crate::exchange::Exchange;
use crate::exchange::upload::KeepAlive;
use crate::payer::Payer;
use crate::policy::PolicyInput;
use crate::request::Sender;
use headwater_node_auth::{Grant, Permission};
use headwater_node_env::Clock;
use headwater_node_policy::RequestSource;
use headwater_node_stream::Streams;
use headwater_node_stream::quota::{Accounts, Named};
use http::{Response, StatusCode};

/// What the rates of quotas do to a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rates {
    Apply,
    /// A renewal or a close without data, whose refusal could abandon a stream.
    Exempt,
}

/// Attributes a request to the quotas of `input.path`, unless one of their rates refuses it.
///
/// Call it once the credential and the policy have admitted the request, so that a stranger can neither exhaust nor
/// bill a tenant. Only the client's node counts the request, and only once, however often it is routed.
pub(crate) fn admit(
    input: PolicyInput<'_>,
    streams: Option<&Streams>,
    exchange: &mut Exchange,
    named: Named,
    rates: Rates,
) -> Result<(), Problem> {
    if input.sender == Sender::Peer || !exchange.payer.accounts.is_empty() {
        return Ok(());
    }

    let accounts = accounts(input, streams, named);
    if accounts.is_empty() {
        return Ok(());
    }

    if rates == Rates::Apply {
        count_against_rates(&accounts, &*input.shared.env.clock)?;
    }
    exchange.payer.accounts = accounts;
    Ok(())
}

/// Undoes [`admit`], for a request that has had no effect.
pub(crate) fn withdraw(exchange: &mut Exchange, rates: Rates) {
    let accounts = std::mem::take(&mut exchange.payer.accounts);
    if rates == Rates::Exempt {
        return;
    }

    for (_, limiter) in accounts.limiters() {
        limiter.refund(exchange.upload.buffered_length());
    }
}

/// The counters of the quotas that cover `input.path`. `streams` are those of the node's session.
pub(crate) fn accounts(input: PolicyInput<'_>, streams: Option<&Streams>, named: Named) -> Accounts {
    let shared = input.shared;
    match streams {
        Some(streams) => streams.accounts(input.path, named),
        // A node without a session still forwards requests.
        None => shared.ledger.named_accounts(&shared.log.view(), input.path, named),
    }
}

/// The longest prefix comes first, so that a tenant at its limit takes nothing from a rate that it shares.
fn count_against_rates(accounts: &Accounts, clock: &dyn Clock) -> Result<(), Problem> {
    let now = clock.monotonic();
    for (admitted, (prefix, limiter)) in accounts.limiters().enumerate() {
        if let Err(wait) = limiter.admit(now) {
            accounts.limiters().take(admitted).for_each(|(_, limiter)| limiter.refund(0));
            return Err(Problem::rate_of_quota(prefix, wait));
        }
    }
    Ok(())
}

/// Restarts the close timer of a stream whose append a rate has refused, and has the writer return in time. A
/// writer sends no renewals while it repeats an append, so its stream would be abandoned.
pub(crate) async fn keep_open(input: PolicyInput<'_>, refusal: &mut Problem) {
    let close_after = {
        let view = input.shared.log.view();
        view.stream_by_name(input.head.uri.path()).and_then(|stream| view.close_after(stream.id))
    };
    if let Some(seconds) = close_after {
        refusal.retry_within((seconds / 3).max(1));
        KeepAlive { head: input.head, client: input.client() }.renew(input.shared).await;
    }
}

/// Whether the quota of `prefix` is the client's own. An enclosing one includes the usage of other tenants.
pub(crate) fn is_own_quota(input: PolicyInput<'_>, prefix: &str, grant: Option<&Grant>) -> bool {
    let view = input.shared.log.view();
    let innermost = view.quotas_for(input.path).last().map(|(prefix, _)| prefix);
    let is_in_scope = grant.map(Grant::scope).is_none_or(|scope| {
        scope.allows_appending(prefix)
            || scope.allows(Permission::Create, prefix)
            || scope.allows(Permission::Read, prefix)
    });
    innermost == prefix.strip_suffix('/') && is_in_scope
}

/// Counts the body of a read as it is sent to a client, for its quotas and for `headwater top`.
pub(crate) fn count_read(input: PolicyInput<'_>, payer: &Payer, response: &mut Response<Body>) {
    if input.sender == Sender::Peer || response.status() != StatusCode::OK {
        return;
    }

    let stream = input.shared.log.view().stream_by_name(input.head.uri.path()).map(|stream| stream.id);
    let streams = input.shared.streams.load();
    let read = streams.as_ref().zip(stream).and_then(|(streams, stream)| streams.count_read(stream));
    let accounts = payer.accounts.clone();

    response.body_mut().observe(move |bytes| {
        accounts.count_read(bytes as u64);
        if let Some(read) = &read {
            read.add_bytes(bytes as u64);
        }
    });
}
