//! Parses the query of a read. `offset`, `live` and `cursor` may each appear once. `history.rs` parses
//! `tail`, `since` and `before`. Other parameters are ignored.

use crate::offset::{self, BadOffset, Offset};
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// The parameters with which reads and trims select a part of a stream, and their usual synonyms.
const RANGE_PARAMETERS: [&str; 14] = [
    "after",
    "before",
    "from",
    "keep",
    "limit",
    "maxbytes",
    "maxlen",
    "offset",
    "olderthan",
    "since",
    "tail",
    "to",
    "trim",
    "until",
];

/// The live mode of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Live {
    /// A catch-up read.
    No,
    /// One response, after at most the long-poll timeout.
    LongPoll,
    /// Server-sent events.
    Sse,
}

/// The parsed query of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Query {
    /// The start offset.
    pub offset: Offset,
    /// The live mode.
    pub live: Live,
    /// The cursor of an earlier response.
    pub cursor: Option<u64>,
}

/// Why a query was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadQuery {
    /// A known parameter appears more than once.
    #[error("the query parameter `{0}` is given more than once")]
    Repeated(&'static str),
    /// Its escapes do not decode to text.
    #[error("the query parameter `{0}` is not text")]
    NotText(&'static str),
    /// An invalid offset.
    #[error(transparent)]
    Offset(#[from] BadOffset),
    /// `live` with another value.
    #[error("the query parameter `live` must be `long-poll` or `sse`; omit it for a catch-up read")]
    Live,
    /// A live read without an offset.
    #[error("a live read needs the query parameter `offset`")]
    LiveWithoutOffset,
}

/// Parses the query of a read.
pub fn parse(query: Option<&str>) -> Result<Query, BadQuery> {
    let [offset, live, cursor] = values(query, ["offset", "live", "cursor"])?;
    let live = match live.as_deref() {
        // The reference servers ignore any other value, and programs written for them send `false`. A value such as
        // `true` is rejected, because its sender expects to wait for data.
        None | Some("false") => Live::No,
        Some("long-poll") => Live::LongPoll,
        Some("sse") => Live::Sse,
        Some(_) => return Err(BadQuery::Live),
    };
    if live != Live::No && offset.is_none() {
        return Err(BadQuery::LiveWithoutOffset);
    }
    Ok(Query {
        offset: offset.as_deref().map_or(Ok(Offset::Start), offset::parse)?,
        live,
        // An unrecognised cursor is ignored.
        cursor: cursor.as_deref().and_then(|c| c.parse().ok()),
    })
}

/// Parses `max-bytes`, with which a client limits the size of a catch-up response.
pub fn max_bytes(query: Option<&str>) -> Result<Option<u64>, &'static str> {
    const INVALID: &str = "the query parameter `max-bytes` must be a single positive integer";
    let [text] = values(query, ["max-bytes"]).map_err(|_| INVALID)?;
    text.map(|text| text.parse().ok().filter(|bytes| *bytes > 0u64).ok_or(INVALID)).transpose()
}

/// Whether a query seems to select a part of a stream, by the name of a parameter or by an offset as its value.
pub fn selects_range(query: Option<&str>) -> bool {
    query.unwrap_or_default().split('&').any(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let key = percent_decode_str(key).decode_utf8_lossy().to_ascii_lowercase().replace(['-', '_'], "");
        RANGE_PARAMETERS.contains(&key.as_str()) || matches!(offset::parse(value), Ok(Offset::Token(_)))
    })
}

/// The decoded values of the parameters with these names, each of which may appear once.
pub(crate) fn values<'q, const N: usize>(
    query: Option<&'q str>,
    names: [&'static str; N],
) -> Result<[Option<Cow<'q, str>>; N], BadQuery> {
    let mut values: [Option<Cow<'q, str>>; N] = [const { None }; N];
    for pair in query.unwrap_or_default().split('&') {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let key = percent_decode_str(key).decode_utf8_lossy();
        let Some(at) = names.iter().position(|name| *name == key) else { continue };
        let value = percent_decode_str(value).decode_utf8().map_err(|_| BadQuery::NotText(names[at]))?;
        if values[at].replace(value).is_some() {
            return Err(BadQuery::Repeated(names[at]));
        }
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::{Position, StreamId};
    use proptest::prelude::*;

    fn query(offset: Offset, live: Live, cursor: Option<u64>) -> Result<Query, BadQuery> {
        Ok(Query { offset, live, cursor })
    }

    /// Cases: RTE-06.
    #[test]
    fn parses_valid_queries() {
        let token = offset::encode(&StreamId(3).into(), Position(99));
        let parsed = offset::parse(&token).unwrap();
        let eight_kb = format!("x={}&offset=-1", "y".repeat(8192));
        assert_eq!(parse(None), query(Offset::Start, Live::No, None));
        assert_eq!(parse(Some("")), query(Offset::Start, Live::No, None));
        assert_eq!(parse(Some("offset=-1")), query(Offset::Start, Live::No, None));
        assert_eq!(parse(Some("live=false")), query(Offset::Start, Live::No, None));
        assert_eq!(parse(Some("offset=now&live=false")), query(Offset::Now, Live::No, None));
        assert_eq!(parse(Some(&format!("offset={token}"))), query(parsed, Live::No, None));
        assert_eq!(
            parse(Some("offset=now&live=long-poll&cursor=123")),
            query(Offset::Now, Live::LongPoll, Some(123))
        );
        assert_eq!(parse(Some("live=sse&offset=-1")), query(Offset::Start, Live::Sse, None));
        assert_eq!(parse(Some("x=%26%3D&offset=-1&foo")), query(Offset::Start, Live::No, None));
        assert_eq!(parse(Some("%6fffset=%2d1")), query(Offset::Start, Live::No, None));
        assert_eq!(parse(Some("cursor=abc")), query(Offset::Start, Live::No, None));
        assert_eq!(parse(Some(&eight_kb)), query(Offset::Start, Live::No, None));
    }

    /// Cases: RTE-06.
    #[test]
    fn rejects_invalid_queries() {
        for (text, why) in [
            ("offset=", BadQuery::Offset(BadOffset::Malformed)),
            ("offset", BadQuery::Offset(BadOffset::Malformed)),
            ("offset=1&offset=2", BadQuery::Repeated("offset")),
            ("offset=-1&offset=-1", BadQuery::Repeated("offset")),
            ("live=sse&live=sse&offset=-1", BadQuery::Repeated("live")),
            ("live=sse", BadQuery::LiveWithoutOffset),
            ("live=long-poll", BadQuery::LiveWithoutOffset),
            ("live=yes&offset=-1", BadQuery::Live),
            ("live=true&offset=-1", BadQuery::Live),
            ("live=&offset=-1", BadQuery::Live),
            ("offset=%ff", BadQuery::NotText("offset")),
            ("offset=%00", BadQuery::Offset(BadOffset::Malformed)),
            ("offset=0+1", BadQuery::Offset(BadOffset::Malformed)),
        ] {
            assert_eq!(parse(Some(text)), Err(why), "{text}");
        }
    }

    proptest! {
        #[test]
        fn never_panics(text in "(offset|live|cursor|[a-z%&=+,/\\-0-9_]){0,20}") {
            let _ = parse(Some(&text));
        }
    }
}
