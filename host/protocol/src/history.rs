//! Parses `tail`, `since` and `before`, with which a read selects part of a stream's history.

use crate::offset::{self, Offset, Token};
use crate::query::{self, BadQuery, Live, Query};
use crate::time;

/// The parameters that apply to a read. At least one is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Starts at most this many messages or lines before the end.
    pub tail: Option<u64>,
    /// Starts no earlier than this time, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// Ends here instead of at the stream's tail.
    pub before: Option<Token>,
}

/// Why the parameters were rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadHistory {
    /// A parameter is repeated or is not text.
    #[error(transparent)]
    Query(#[from] BadQuery),
    /// An invalid `tail`.
    #[error("the query parameter `tail` must be a positive integer; for no history, use `offset=now`")]
    Tail,
    /// An invalid `since`.
    #[error("the query parameter `since` must be an RFC 3339 time with a zone, such as 2030-01-31T12:00:00Z")]
    Since,
    /// An invalid `before`.
    #[error(
        "the query parameter `before` must be a value of Stream-Offset or Stream-Next-Offset as it was given"
    )]
    Before,
    /// `before` on a read that only returns later data.
    #[error(
        "the query parameter `before` ends the read, so it cannot be combined with `live` or `offset=now`"
    )]
    BeforeWithLive,
}

/// Parses the parameters of a read. Clients resend them with each later offset, so `tail` and `since` apply only
/// to `offset=-1`.
pub fn parse(text: Option<&str>, query: Query) -> Result<Option<History>, BadHistory> {
    let [tail, since, before] = query::values(text, ["tail", "since", "before"])?;
    let tail = tail.map(|text| count(&text).ok_or(BadHistory::Tail)).transpose()?;
    let since_ms = since.map(|text| since_ms(&text).ok_or(BadHistory::Since)).transpose()?;
    let before = match before.as_deref().map(offset::parse) {
        None => None,
        Some(Ok(Offset::Token(_))) if query.live != Live::No || query.offset == Offset::Now => {
            return Err(BadHistory::BeforeWithLive);
        }
        Some(Ok(Offset::Token(token))) => Some(token),
        Some(_) => return Err(BadHistory::Before),
    };
    let history = match query.offset {
        Offset::Start => History { tail, since_ms, before },
        Offset::Now | Offset::Token(_) => History { before, ..History::default() },
    };
    Ok((history != History::default()).then_some(history))
}

fn count(text: &str) -> Option<u64> {
    text.parse().ok().filter(|count| *count > 0 && !text.starts_with('+'))
}

/// A literal `+` is kept by the query parser, but a client or proxy that decodes the query as a form turns it into
/// a space. Only the sign of a zone can be at that place.
fn since_ms(text: &str) -> Option<u64> {
    time::parse(text).or_else(|| {
        let (time, zone) = text.rsplit_once(' ')?;
        time::parse(&format!("{time}+{zone}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "000000000000000b-42caac90";

    fn history(text: &str) -> Result<Option<History>, BadHistory> {
        parse(Some(text), query::parse(Some(text)).unwrap())
    }

    #[test]
    fn tail_and_since_apply_only_from_the_start() {
        let both = "tail=3&since=1970-01-01T00:00:01Z";
        let expected = History { tail: Some(3), since_ms: Some(1000), before: None };
        assert_eq!(history(both), Ok(Some(expected)));
        assert_eq!(history(&format!("{both}&offset=-1&live=sse")), Ok(Some(expected)));
        assert_eq!(history("offset=-1"), Ok(None));
        for offset in ["now", TOKEN] {
            assert_eq!(history(&format!("{both}&offset={offset}")), Ok(None));
        }
        let bounded = history(&format!("{both}&offset={TOKEN}&before={TOKEN}")).unwrap().unwrap();
        assert_eq!((bounded.tail, bounded.since_ms, bounded.before.is_some()), (None, None, true));
    }

    #[test]
    fn the_sign_of_a_zone_may_be_escaped_or_not() {
        for sign in ["+", "%2B", "%20"] {
            let parsed = history(&format!("since=1970-01-01T02:00:01{sign}02:00"));
            assert_eq!(parsed.unwrap().unwrap().since_ms, Some(1000), "{sign}");
        }
    }

    #[test]
    fn rejects_invalid_values() {
        for (texts, why) in [
            (
                &["tail", "tail=0", "tail=-1", "tail=+1", "tail=1.5", "tail=18446744073709551616"][..],
                BadHistory::Tail,
            ),
            (&["tail=1&tail=1"], BadHistory::Query(BadQuery::Repeated("tail"))),
            (
                &["since=10m", "since=1700000000", "since=2030-01-31", "since=2030-01-31T12:00:00"],
                BadHistory::Since,
            ),
            (&["before=", "before=now", "before=-1", "before=null"], BadHistory::Before),
        ] {
            for text in texts {
                assert_eq!(history(text), Err(why), "{text}");
            }
        }
        for rest in ["offset=now", "offset=-1&live=sse", "offset=-1&live=long-poll"] {
            assert_eq!(history(&format!("before={TOKEN}&{rest}")), Err(BadHistory::BeforeWithLive));
        }
    }
}
