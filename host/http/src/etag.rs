//! Entity tags of read responses. Pure.

use headwater_node_protocol::offset::Lineage;
use headwater_node_stream::Read;
use http::HeaderValue;

/// Covers the byte range and the tail state, because a cache keeps its old headers after a 304.
pub fn of(read: &Read, lineage: &Lineage) -> HeaderValue {
    let tail = match (read.eof, read.up_to_date) {
        (true, _) => ":c",
        (false, true) => ":u",
        (false, false) => "",
    };
    let text = format!("\"{}:{}:{}{tail}\"", lineage.tag(), read.start, read.next);
    HeaderValue::try_from(text).expect("digits and colons are a header value")
}

/// Whether an entity tag is among those that a client has.
pub fn matches(requested: &HeaderValue, etag: &HeaderValue) -> bool {
    let Ok(requested) = requested.to_str() else { return false };
    let opaque = etag.as_bytes().strip_prefix(b"W/").unwrap_or(etag.as_bytes());
    let same = |one: &str| one == "*" || one.strip_prefix("W/").unwrap_or(one).as_bytes() == opaque;
    requested.split(',').any(|one| same(one.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt;
    use headwater_metadata::{Position, StreamId};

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
