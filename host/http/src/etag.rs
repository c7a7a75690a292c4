//! Entity tags of reads and appends, and the conditions on them. Pure.

use headwater_node_metadata::{Position, StreamId};
use headwater_node_protocol::fields;
use headwater_node_protocol::offset::{self, Lineage, Offset};
use headwater_node_stream::{NOWHERE, Read};
use http::{HeaderMap, HeaderValue, header};

const STREAM_TAG_START: &str = "\"stream-";

/// Covers the byte range and the tail state, because a cache keeps its old headers after a 304.
pub(crate) fn of(read: &Read, lineage: &Lineage) -> HeaderValue {
    let tail = match (read.eof, read.up_to_date) {
        (true, _) => ":c",
        (false, true) => ":u",
        (false, false) => "",
    };
    let text = format!("\"{}:{}:{}{tail}\"", lineage.tag(read.next), read.start, read.next);
    HeaderValue::try_from(text).expect("digits and colons are a header value")
}

/// Whether an entity tag is among those that a client has.
pub(crate) fn matches(requested: &HeaderValue, etag: &HeaderValue) -> bool {
    let Ok(requested) = requested.to_str() else { return false };
    let opaque = etag.as_bytes().strip_prefix(b"W/").unwrap_or(etag.as_bytes());
    let same = |one: &str| one == "*" || one.strip_prefix("W/").unwrap_or(one).as_bytes() == opaque;
    requested.split(',').any(|one| same(one.trim()))
}

/// The tag of a stream that ends at `tail`: its offset in quotes.
pub(crate) fn of_tail(lineage: &Lineage, tail: Position) -> HeaderValue {
    HeaderValue::try_from(format!("\"{}\"", offset::encode(lineage, tail)))
        .expect("an offset is a header value")
}

/// The tag that a stream has at any tail, and that no other stream of its name has.
pub(crate) fn of_stream(lineage: &Lineage, id: StreamId) -> HeaderValue {
    HeaderValue::try_from(format!("{STREAM_TAG_START}{:016x}\"", lineage.stream_key(id)))
        .expect("hex digits are a header value")
}

/// The tag in `If-Match`, if it is one of [`of_stream`].
pub(crate) fn required_stream(requested: &HeaderMap) -> Option<&HeaderValue> {
    requested.get(header::IF_MATCH).filter(|tag| tag.as_bytes().starts_with(STREAM_TAG_START.as_bytes()))
}

/// Whether a request has an `If-Match` other than `*` or a stream's tag.
pub(crate) fn requires_tail(requested: &HeaderMap) -> bool {
    requested.contains_key(header::IF_MATCH)
        && required_stream(requested).is_none()
        && !fields::list(requested, header::IF_MATCH).any(|tag| tag == b"*")
}

/// The tail that `If-Match` requires, or [`NOWHERE`] if none of its tags is from this lineage.
pub(crate) fn required_tail(requested: &HeaderMap, lineage: &Lineage) -> Option<Position> {
    // The stream has reached the end of every tag that it issued, so only the greatest can be the tail.
    let ends = fields::list(requested, header::IF_MATCH).filter_map(|tag| end_of(tag, lineage));
    requires_tail(requested).then(|| ends.max().unwrap_or(NOWHERE))
}

/// Where a tag of this lineage ends. Compression weakens a tag and adds a suffix, but the position stays exact.
fn end_of(tag: &[u8], lineage: &Lineage) -> Option<Position> {
    let tag = str::from_utf8(tag.strip_prefix(b"W/").unwrap_or(tag)).ok()?;
    let opaque = tag.strip_prefix('"').map_or(Some(tag), |rest| rest.strip_suffix('"'))?;
    if let Ok(Offset::Token(token)) = offset::parse(opaque) {
        return token.position(lineage).ok();
    }
    let mut numbers = opaque.split(':').map_while(|field| field.parse::<u64>().ok());
    let issuer = numbers.next()?;
    let _start = numbers.next()?;
    let end = Position(numbers.next()?);
    (issuer == lineage.tag(end)).then_some(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt;

    #[test]
    fn etags_are_compared_weakly_and_in_lists() {
        let etag = HeaderValue::from_static("\"1:0:5\"");
        for requested in ["\"1:0:5\"", "W/\"1:0:5\"", "\"x\", \"1:0:5\"", "*"] {
            assert!(matches(&HeaderValue::from_static(requested), &etag), "{requested}");
        }
        for requested in ["\"1:0:6\"", "1:0:5", "", "\"1:0:5:c\""] {
            assert!(!matches(&HeaderValue::from_static(requested), &etag), "{requested}");
        }
    }

    #[test]
    fn if_match_requires_the_greatest_end_among_the_tags_of_the_stream() {
        let lineage = Lineage::from(StreamId(1));
        let required = |lines: &str| {
            let lines = lines.replace("OFFSET", &offset::encode(&lineage, Position(5))).replace('\'', "\"");
            let headers =
                lines.split('\n').map(|line| (header::IF_MATCH, line.as_bytes().try_into().unwrap()));
            required_tail(&headers.collect(), &lineage)
        };
        let single = ["'OFFSET'", "OFFSET", "W/'OFFSET'", "'1:2:5'", "W/'1:0:5:u:gzip'", "'1:0:5:u-zstd'"];
        let lists = ["'OFFSET', '1:0:3'", "'2:0:9',, 'OFFSET'", "'é'\n'OFFSET'"];
        for value in single.into_iter().chain(lists) {
            assert_eq!(required(value), Some(Position(5)), "{value}");
        }
        for value in
            ["", ",", "'", "''", "'*'", "'a,*,b'", "'OFFSET", "'now'", "'-1'", "'2:0:5'", "'1:5'", "null"]
        {
            assert_eq!(required(value), Some(NOWHERE), "{value}");
        }
        assert_eq!((required("*"), required_tail(&HeaderMap::new(), &lineage)), (None, None));
    }

    #[test]
    fn etag_depends_on_tail_state_and_lineage() {
        let tag_of = |stream, up_to_date, eof| {
            let read = Read {
                content_type: "text/plain".into(),
                start: Position(0),
                next: Position(5),
                up_to_date,
                eof,
                expires_ms: None,
                body: futures_util::stream::empty().boxed(),
            };
            of(&read, &StreamId(stream).into())
        };
        let tag = |up_to_date, eof| tag_of(1, up_to_date, eof);
        let tags = [tag(false, false), tag(true, false), tag(true, true)];
        assert!(tags[0] != tags[1] && tags[1] != tags[2] && tags[2] != tags[0], "{tags:?}");
        assert_eq!(tag(true, false), tags[1]);
        assert_ne!(tag_of(2, true, false), tags[1], "the bytes differ after a data loss");
    }
}
