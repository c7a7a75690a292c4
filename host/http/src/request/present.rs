//! Finds in one pass which optional headers a request has, so that the others need no lookup. Pure.

use http::HeaderMap;

/// The optional headers that every append is checked for. A field says that one of its headers is present, not that it
/// is valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Present {
    /// `Producer-Id`, `Producer-Epoch` or `Producer-Seq`.
    pub producer: bool,
    /// `Stream-Seq`, `Stream-Expected-Offset` or `If-Match`.
    pub condition: bool,
    /// `Stream-Closed`, `Headwater-Close-After` or `Headwater-Close-Reason`.
    pub closing: bool,
    /// `Authorization` or `Cookie`, by which a proxy may restrict access even if this node does not.
    pub credentials: bool,
    /// A header in which a proxy names a client or a host.
    pub forwarded: bool,
    pub content_encoding: bool,
    pub expect: bool,
    pub origin: bool,
    pub request_id: bool,
}

impl Present {
    pub(crate) fn of(headers: &HeaderMap) -> Present {
        let mut present = Present::default();
        for name in headers.keys() {
            match name.as_str() {
                "producer-id" | "producer-epoch" | "producer-seq" => present.producer = true,
                "stream-seq" | "stream-expected-offset" | "if-match" => present.condition = true,
                "stream-closed" | "headwater-close-after" | "headwater-close-reason" => {
                    present.closing = true
                }
                "authorization" | "cookie" => present.credentials = true,
                "forwarded" | "x-forwarded-for" | "x-forwarded-host" | "x-forwarded-server" | "x-real-ip" => {
                    present.forwarded = true
                }
                "content-encoding" => present.content_encoding = true,
                "expect" => present.expect = true,
                "origin" => present.origin = true,
                "x-request-id" => present.request_id = true,
                _ => {}
            }
        }
        present
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_protocol::headers::names;
    use http::{HeaderValue, header};

    #[test]
    fn each_header_sets_only_its_field() {
        let none = Present::default();
        for (group, expected) in [
            (
                vec![names::PRODUCER_ID, names::PRODUCER_EPOCH, names::PRODUCER_SEQ],
                Present { producer: true, ..none },
            ),
            (vec![names::SEQ, names::EXPECTED_OFFSET, header::IF_MATCH], Present { condition: true, ..none }),
            (vec![names::CLOSED, names::CLOSE_AFTER, names::CLOSE_REASON], Present { closing: true, ..none }),
            (vec![header::AUTHORIZATION, header::COOKIE], Present { credentials: true, ..none }),
            (vec![header::CONTENT_ENCODING], Present { content_encoding: true, ..none }),
            (vec![header::FORWARDED], Present { forwarded: true, ..none }),
            (vec![header::EXPECT], Present { expect: true, ..none }),
            (vec![header::ORIGIN], Present { origin: true, ..none }),
            (vec![names::REQUEST_ID], Present { request_id: true, ..none }),
            (vec![header::CONTENT_TYPE, header::HOST], none),
        ] {
            for name in group {
                let headers = HeaderMap::from_iter([(name.clone(), HeaderValue::from_static(""))]);
                assert_eq!(Present::of(&headers), expected, "{name}");
            }
        }
    }
}
