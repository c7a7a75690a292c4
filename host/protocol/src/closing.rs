//! Parses the request headers that say how a stream ends.

use crate::headers::{self, BadHeader, is_copy, names, plain_decimal, single};
use headwater_node_metadata::{CloseAfter, CloseOptions, CloseReason, MAX_CLOSE_AFTER};
use http::HeaderMap;

/// Why the headers were rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadClosing {
    /// A header is repeated, or is not text.
    #[error(transparent)]
    Header(#[from] BadHeader),
    /// A limit that is malformed or out of range.
    #[error("Headwater-Close-After must be a whole number of seconds from 1 to {MAX_CLOSE_AFTER}")]
    Limit,
    /// A limit on an append.
    #[error("Headwater-Close-After is set when a stream is created: send it with the PUT")]
    LimitOnAppend,
    /// An unknown reason, or one that only the server records.
    #[error("Headwater-Close-Reason must be `stopped` or `failed`")]
    Reason,
    /// A reason on a request that does not close the stream.
    #[error("Headwater-Close-Reason needs `Stream-Closed: true`")]
    ReasonWithoutClose,
}

/// The close timer and the close reason of a create.
pub fn of_create(headers: &HeaderMap) -> Result<CloseOptions, BadClosing> {
    let after = match single(headers, &names::CLOSE_AFTER)?.map(plain_decimal) {
        Some(Some(seconds @ 1..=MAX_CLOSE_AFTER)) => CloseAfter::Seconds(seconds),
        Some(_) => return Err(BadClosing::Limit),
        None if is_copy(headers) => CloseAfter::Never,
        None => CloseAfter::Default,
    };
    Ok(CloseOptions { after, reason: reason(headers)? })
}

/// The close reason of an append.
pub fn of_append(headers: &HeaderMap) -> Result<CloseOptions, BadClosing> {
    if headers.contains_key(names::CLOSE_AFTER) {
        return Err(BadClosing::LimitOnAppend);
    }
    Ok(CloseOptions { after: CloseAfter::Default, reason: reason(headers)? })
}

fn reason(headers: &HeaderMap) -> Result<Option<CloseReason>, BadClosing> {
    let Some(text) = single(headers, &names::CLOSE_REASON)? else { return Ok(None) };
    let reason = CloseReason::parse(text).ok_or(BadClosing::Reason)?;
    if reason == CloseReason::Abandoned && !is_copy(headers) {
        return Err(BadClosing::Reason);
    }
    if !headers::closes(headers) {
        return Err(BadClosing::ReasonWithoutClose);
    }
    Ok(Some(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn a_limit_is_a_plain_number_within_bounds() {
        let limit = |value| of_create(&map(&[("headwater-close-after", value)])).map(|options| options.after);
        assert_eq!(limit("1"), Ok(CloseAfter::Seconds(1)));
        assert_eq!(limit("31536000"), Ok(CloseAfter::Seconds(MAX_CLOSE_AFTER)));
        for bad in ["", "0", "-1", "+5", "05", "1.5", "30s", "31536001", "18446744073709551616"] {
            assert_eq!(limit(bad), Err(BadClosing::Limit), "{bad}");
        }
        assert_eq!(of_append(&map(&[("headwater-close-after", "5")])), Err(BadClosing::LimitOnAppend));
    }

    #[test]
    fn a_reason_needs_a_close_and_only_a_copy_is_abandoned() {
        let closed = ("stream-closed", "true");
        let named = |value| ("headwater-close-reason", value);
        for (pairs, expected) in [
            (vec![closed], Ok(None)),
            (vec![closed, named("stopped")], Ok(Some(CloseReason::Stopped))),
            (vec![named("failed")], Err(BadClosing::ReasonWithoutClose)),
            (vec![closed, named("done")], Err(BadClosing::Reason)),
            (vec![closed, named("abandoned")], Err(BadClosing::Reason)),
            (vec![closed, named("abandoned"), ("headwater-copy", "true")], Ok(Some(CloseReason::Abandoned))),
        ] {
            assert_eq!(reason(&map(&pairs)), expected, "{pairs:?}");
        }
    }
}
