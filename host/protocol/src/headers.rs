//! Header names and strict parsers for request headers. A protocol header may appear only once.

use crate::Producer;
use crate::fields;
use crate::limits::{MAX_CONTENT_TYPE, MAX_TOKEN};
use crate::media::essence;
use crate::name::{self, BadName};
use crate::offset::{self, BadOffset, Offset, Token};
use crate::time;
use headwater_node_metadata::{Expiry, Retention};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Version, header, request};
use std::sync::Arc;

pub use crate::origin::{is_proxied, mark_https, origin};

/// Names of headers.
pub mod names {
    use http::HeaderName;

    /// The position to read from next.
    pub const NEXT_OFFSET: HeaderName = HeaderName::from_static("stream-next-offset");
    /// Where the response to a read with `tail`, `since` or `before` begins.
    pub const OFFSET: HeaderName = HeaderName::from_static("stream-offset");
    /// The ids of the unreachable voters, while there is no quorum.
    pub const NO_QUORUM: HeaderName = HeaderName::from_static("headwater-no-quorum");
    /// The response reaches the tail.
    pub const UP_TO_DATE: HeaderName = HeaderName::from_static("stream-up-to-date");
    /// The stream accepts no more appends.
    pub const CLOSED: HeaderName = HeaderName::from_static("stream-closed");
    /// Why the stream was closed.
    pub const CLOSE_REASON: HeaderName = HeaderName::from_static("headwater-close-reason");
    /// The seconds without an append after which the stream is closed.
    pub const CLOSE_AFTER: HeaderName = HeaderName::from_static("headwater-close-after");
    /// The request copies another stream, so it gets no defaults and may give any close reason.
    pub const COPY: HeaderName = HeaderName::from_static("headwater-copy");
    /// An entity tag that tells a stream from others that had or will have its name.
    pub const STREAM_TAG: HeaderName = HeaderName::from_static("headwater-stream-tag");
    /// Cursor of a live read.
    pub const CURSOR: HeaderName = HeaderName::from_static("stream-cursor");
    /// Sliding time to live, in seconds.
    pub const TTL: HeaderName = HeaderName::from_static("stream-ttl");
    /// Absolute expiry time.
    pub const EXPIRES_AT: HeaderName = HeaderName::from_static("stream-expires-at");
    /// A writer-assigned sequence value that orders its appends.
    pub const SEQ: HeaderName = HeaderName::from_static("stream-seq");
    /// The offset at which the stream must end for an append to be accepted.
    pub const EXPECTED_OFFSET: HeaderName = HeaderName::from_static("stream-expected-offset");
    /// Source of a fork.
    pub(crate) const FORKED_FROM: HeaderName = HeaderName::from_static("stream-forked-from");
    /// Where a fork begins.
    pub(crate) const FORK_OFFSET: HeaderName = HeaderName::from_static("stream-fork-offset");
    /// The distance of the fork point past the fork offset.
    pub(crate) const FORK_SUB_OFFSET: HeaderName = HeaderName::from_static("stream-fork-sub-offset");
    /// How SSE data is encoded.
    pub const SSE_ENCODING: HeaderName = HeaderName::from_static("stream-sse-data-encoding");
    /// The idempotent producer's name.
    pub const PRODUCER_ID: HeaderName = HeaderName::from_static("producer-id");
    /// Incremented each time the producer restarts.
    pub const PRODUCER_EPOCH: HeaderName = HeaderName::from_static("producer-epoch");
    /// Number of the request within the epoch, from 0.
    pub const PRODUCER_SEQ: HeaderName = HeaderName::from_static("producer-seq");
    /// The sequence number that the stream expects next.
    pub const PRODUCER_EXPECTED: HeaderName = HeaderName::from_static("producer-expected-seq");
    /// The sequence number that was received.
    pub const PRODUCER_RECEIVED: HeaderName = HeaderName::from_static("producer-received-seq");
    /// The offset from which an event source resumes.
    pub(crate) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
    /// The client's scheme, set by a proxy that terminates TLS.
    pub(crate) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
    /// Identifies a request on every node that it passes through.
    pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
    /// Milliseconds until the deadline of a forwarded request.
    pub const TIME_LEFT: HeaderName = HeaderName::from_static("headwater-time-left");
    /// Asks a stream's owner only where the history of an SSE read begins. Release 0.1.7 also sends the events.
    pub const START_ONLY: HeaderName = HeaderName::from_static("headwater-start-only");
    /// Retention by age, in seconds.
    pub const RETAIN_AGE: HeaderName = HeaderName::from_static("headwater-retain-age");
    /// Retention by size, in bytes.
    pub const RETAIN_BYTES: HeaderName = HeaderName::from_static("headwater-retain-bytes");
    /// The first offset that is still kept, when the stream was trimmed.
    pub const EARLIEST: HeaderName = HeaderName::from_static("headwater-earliest-offset");
    /// The node that a redirect leads to.
    pub const OWNER: HeaderName = HeaderName::from_static("headwater-owner");
    /// The abbreviated digest of the policy that decided.
    pub const POLICY: HeaderName = HeaderName::from_static("headwater-policy");
}

/// Largest number that every client can represent.
const MAX_SAFE: u64 = (1 << 53) - 1;
/// The content type of a stream created without one.
pub const DEFAULT_CONTENT_TYPE: &str = "application/octet-stream";

/// Why a header was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadHeader {
    /// A missing, repeated or invalid `Host`.
    #[error("an HTTP/1.1 request needs exactly one valid `host` header")]
    Host,
    /// A transfer encoding that hyper would ignore.
    #[error("unsupported transfer encoding: only a single `chunked` is allowed")]
    TransferEncoding,
    /// The header appears more than once.
    #[error("the header `{0}` is given more than once")]
    Repeated(HeaderName),
    /// Its value is not visible text.
    #[error("the header `{0}` is not text")]
    NotText(HeaderName),
    /// Its value is longer than allowed.
    #[error("the header `{0}` is longer than {1} bytes")]
    TooLong(HeaderName, usize),
    /// Its value is empty.
    #[error("the header `{0}` is empty")]
    Empty(HeaderName),
    /// A time to live that is not a plain decimal number.
    #[error("Stream-TTL must be a number of seconds without sign, leading zeros, fraction or exponent")]
    Ttl,
    /// An expiry time that is not an RFC 3339 timestamp.
    #[error("Stream-Expires-At must be an RFC 3339 timestamp")]
    ExpiresAt,
    /// Both kinds of expiry.
    #[error("give Stream-TTL or Stream-Expires-At, not both")]
    BothExpiries,
    /// A retention limit that is not a plain, positive decimal number.
    #[error(
        "`{0}` must be a number from 1, without sign, leading zeros, fraction or exponent; for no limit, omit it"
    )]
    Retention(HeaderName),
    /// Not `type/subtype`.
    #[error("the Content-Type is not a media type")]
    ContentType,
    /// Only some of the producer headers are present.
    #[error("Producer-Id, Producer-Epoch and Producer-Seq must be sent together")]
    IncompleteProducer,
    /// A producer number out of range.
    #[error("`{0}` must be a decimal number from 0 to 2^53-1")]
    ProducerNumber(HeaderName),
    /// An expected offset that is not an offset token.
    #[error("Stream-Expected-Offset must be a value of Stream-Next-Offset as it was given")]
    ExpectedOffset,
    /// A source that is not the path of a stream.
    #[error("Stream-Forked-From must be the path of a stream's URL: {0}")]
    ForkSource(BadName),
    /// A fork offset without a fork source.
    #[error("Stream-Fork-Offset and Stream-Fork-Sub-Offset need Stream-Forked-From")]
    ForkWithoutSource,
    /// An invalid fork offset.
    #[error("Stream-Fork-Offset: {0}")]
    ForkOffset(BadOffset),
    /// A sub-offset that is not a plain decimal number.
    #[error("Stream-Fork-Sub-Offset must be a number without sign, leading zeros, fraction or exponent")]
    ForkSubOffset,
    /// An event id that is not a valid offset.
    #[error("Last-Event-ID: {0}")]
    LastEventId(BadOffset),
    /// A non-zero sub-offset without a fork offset.
    #[error("a Stream-Fork-Sub-Offset above 0 needs a Stream-Fork-Offset")]
    ForkSubOffsetAlone,
}

/// The fork parameters in the headers of a PUT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fork {
    /// Name of the source.
    pub source: Arc<str>,
    /// Where in the source the fork begins.
    pub offset: Offset,
    /// The distance past `offset`, in bytes, or in messages for a JSON stream.
    pub sub_offset: u64,
}

/// Returns the value of a header that may appear only once.
pub fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, BadHeader> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(BadHeader::Repeated(name.clone()));
    }
    value.to_str().map(Some).map_err(|_| BadHeader::NotText(name.clone()))
}

/// Rejects framing that hyper accepts but an intermediary may interpret differently.
pub fn check_framing(head: &request::Parts) -> Result<(), BadHeader> {
    let mut hosts = head.headers.get_all(header::HOST).iter();
    let host = (hosts.next(), hosts.next());
    let is_address =
        |host: &HeaderValue| is_plain_host(host.as_bytes()) || Authority::try_from(host.as_bytes()).is_ok();
    if head.version == Version::HTTP_11 && !matches!(host, (Some(host), None) if is_address(host)) {
        return Err(BadHeader::Host);
    }
    let mut codings = head.headers.get_all(header::TRANSFER_ENCODING).iter();
    match (codings.next(), codings.next()) {
        (None, _) => Ok(()),
        (Some(one), None) if one.as_bytes().eq_ignore_ascii_case(b"chunked") => Ok(()),
        _ => Err(BadHeader::TransferEncoding),
    }
}

/// Whether `host` is empty, or a name or IPv4 address with an optional port. Parsing an `Authority` allocates.
fn is_plain_host(host: &[u8]) -> bool {
    let name = host.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b".-".contains(byte)).count();
    match &host[name..] {
        [] => true,
        [b':', port @ ..] => name > 0 && port.iter().all(u8::is_ascii_digit),
        _ => false,
    }
}

/// Whether the body has a content encoding. Bodies are stored without decoding.
pub fn is_encoded(headers: &HeaderMap) -> bool {
    fields::list(headers, header::CONTENT_ENCODING).any(|coding| !coding.eq_ignore_ascii_case(b"identity"))
}

fn token<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, BadHeader> {
    match single(headers, name)? {
        Some("") => Err(BadHeader::Empty(name.clone())),
        Some(value) if value.len() > MAX_TOKEN => Err(BadHeader::TooLong(name.clone(), MAX_TOKEN)),
        value => Ok(value),
    }
}

/// Validates the content type and returns it as sent.
pub fn content_type(headers: &HeaderMap) -> Result<Option<&str>, BadHeader> {
    let Some(value) = single(headers, &header::CONTENT_TYPE)?.map(str::trim).filter(|v| !v.is_empty()) else {
        return Ok(None);
    };
    if value.len() > MAX_CONTENT_TYPE {
        return Err(BadHeader::TooLong(header::CONTENT_TYPE, MAX_CONTENT_TYPE));
    }
    let well_formed = match essence(value).split_once('/') {
        Some((kind, subtype)) => is_token(kind) && is_token(subtype),
        None => false,
    };
    if well_formed { Ok(Some(value)) } else { Err(BadHeader::ContentType) }
}

/// RFC 9110 `token`.
fn is_token(text: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
    !text.is_empty() && text.bytes().all(plain)
}

/// Whether `Stream-Closed` is `true`. Any other value is treated as absent.
pub fn closes(headers: &HeaderMap) -> bool {
    headers.get(names::CLOSED).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))
}

/// Whether the request writes the copy of another stream.
pub(crate) fn is_copy(headers: &HeaderMap) -> bool {
    headers.get(names::COPY).is_some_and(|value| value == "true")
}

/// The requested expiry.
pub fn expiry(headers: &HeaderMap) -> Result<Expiry, BadHeader> {
    let ttl = single(headers, &names::TTL)?;
    let at = single(headers, &names::EXPIRES_AT)?;
    match (ttl, at) {
        (None, None) => Ok(Expiry::Never),
        (Some(_), Some(_)) => Err(BadHeader::BothExpiries),
        (Some(ttl), None) => plain_decimal(ttl).map(Expiry::Ttl).ok_or(BadHeader::Ttl),
        (None, Some(at)) => time::parse(at).map(Expiry::At).ok_or(BadHeader::ExpiresAt),
    }
}

/// The requested retention.
pub fn retention(headers: &HeaderMap) -> Result<Retention, BadHeader> {
    // Other systems take 0 for no limit, but it keeps nothing. A copy's source may have it from an earlier release.
    let is_allowed = |limit: &u64| *limit > 0 || is_copy(headers);
    let limit = |name: HeaderName| match single(headers, &name)? {
        Some(text) => plain_decimal(text).filter(is_allowed).map(Some).ok_or(BadHeader::Retention(name)),
        None => Ok(None),
    };
    Ok(Retention { age: limit(names::RETAIN_AGE)?, bytes: limit(names::RETAIN_BYTES)? })
}

/// The requested fork source.
pub fn fork(headers: &HeaderMap) -> Result<Option<Fork>, BadHeader> {
    let source = match single(headers, &names::FORKED_FROM) {
        // Like a request path, the source may be raw UTF-8.
        Err(error @ BadHeader::NotText(_)) => {
            Some(str::from_utf8(headers[names::FORKED_FROM].as_bytes()).map_err(|_| error)?)
        }
        source => source?,
    };
    let offset = single(headers, &names::FORK_OFFSET)?;
    let sub_offset = single(headers, &names::FORK_SUB_OFFSET)?;
    let Some(source) = source else {
        let alone = offset.is_some() || sub_offset.is_some();
        return if alone { Err(BadHeader::ForkWithoutSource) } else { Ok(None) };
    };
    name::check(source).map_err(BadHeader::ForkSource)?;
    let sub_offset = sub_offset.map_or(Some(0), plain_decimal).ok_or(BadHeader::ForkSubOffset)?;
    let offset = match offset {
        Some(text) => offset::parse_fork(text).map_err(BadHeader::ForkOffset)?,
        None if sub_offset > 0 => return Err(BadHeader::ForkSubOffsetAlone),
        None => Offset::Now,
    };
    Ok(Some(Fork { source: source.into(), offset, sub_offset }))
}

/// Whether the client is a browser's `EventSource` or behaves like one.
///
/// Such a client keeps reconnecting to a redirect's target even if that is down, and stops after any status
/// but 200.
pub fn is_event_source(headers: &HeaderMap) -> bool {
    fields::list(headers, header::ACCEPT).any(|range| {
        let is_events = fields::split(range, b';')
            .next()
            .is_some_and(|kind| kind.eq_ignore_ascii_case(b"text/event-stream"));
        is_events && fields::parameter(range, "q").is_none_or(|weight| weight.parse() != Ok(0.0))
    })
}

/// The offset from which an event source resumes.
pub fn last_event_id(headers: &HeaderMap) -> Result<Option<Offset>, BadHeader> {
    let id = single(headers, &names::LAST_EVENT_ID)?.filter(|id| !id.is_empty());
    id.map(offset::parse).transpose().map_err(BadHeader::LastEventId)
}

/// `Stream-Seq`.
pub fn seq(headers: &HeaderMap) -> Result<Option<&str>, BadHeader> {
    token(headers, &names::SEQ)
}

/// The offset at which the stream must end for an append to be accepted.
pub fn expected_offset(headers: &HeaderMap) -> Result<Option<Token>, BadHeader> {
    match single(headers, &names::EXPECTED_OFFSET)?.map(offset::parse) {
        None => Ok(None),
        Some(Ok(Offset::Token(token))) => Ok(Some(token)),
        Some(_) => Err(BadHeader::ExpectedOffset),
    }
}

/// The idempotent producer that sends the request.
pub fn producer(headers: &HeaderMap) -> Result<Option<Producer>, BadHeader> {
    let id = token(headers, &names::PRODUCER_ID)?;
    let epoch = single(headers, &names::PRODUCER_EPOCH)?;
    let seq = single(headers, &names::PRODUCER_SEQ)?;
    match (id, epoch, seq) {
        (None, None, None) => Ok(None),
        (Some(id), Some(epoch), Some(seq)) => Ok(Some(Producer {
            id: Arc::from(id),
            epoch: safe_number(epoch, names::PRODUCER_EPOCH)?,
            seq: safe_number(seq, names::PRODUCER_SEQ)?,
        })),
        _ => Err(BadHeader::IncompleteProducer),
    }
}

fn safe_number(text: &str, name: HeaderName) -> Result<u64, BadHeader> {
    plain_decimal(text).filter(|n| *n <= MAX_SAFE).ok_or(BadHeader::ProducerNumber(name))
}

/// Digits only, without leading zeros.
pub(crate) fn plain_decimal(text: &str) -> Option<u64> {
    let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if !digits || (text.len() > 1 && text.starts_with('0')) {
        return None;
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_host_is_a_valid_authority() {
        for host in ["a.example", "127.0.0.1:80", "a-b:", "-"] {
            assert!(is_plain_host(host.as_bytes()) && Authority::try_from(host).is_ok(), "{host}");
        }
        for host in [":80", "a:1:2", "a b", "a/b", "a@", "[::1]"] {
            assert!(!is_plain_host(host.as_bytes()), "{host}");
        }
    }

    fn map(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in pairs {
            map.append(*name, HeaderValue::from_str(value).unwrap());
        }
        map
    }

    #[test]
    fn parses_content_types() {
        for good in ["text/plain", "TEXT/PLAIN; charset=utf-8", "application/vnd.api+json", "a/b;c"] {
            assert_eq!(content_type(&map(&[("content-type", good)])), Ok(Some(good)));
        }
        for bad in ["text", "/plain", "text/", "text/ plain", "text/plain/x", "te xt/plain"] {
            assert_eq!(content_type(&map(&[("content-type", bad)])), Err(BadHeader::ContentType), "{bad}");
        }
        assert_eq!(content_type(&map(&[])), Ok(None));
        assert_eq!(content_type(&map(&[("content-type", "")])), Ok(None));
        let twice = map(&[("content-type", "a/b"), ("content-type", "a/b")]);
        assert_eq!(content_type(&twice), Err(BadHeader::Repeated(header::CONTENT_TYPE)));
    }

    #[test]
    fn parses_expiry_headers() {
        assert_eq!(expiry(&map(&[])), Ok(Expiry::Never));
        assert_eq!(expiry(&map(&[("stream-ttl", "0")])), Ok(Expiry::Ttl(0)));
        assert_eq!(expiry(&map(&[("stream-ttl", "3600")])), Ok(Expiry::Ttl(3600)));
        for bad in ["", "abc", "-1", "+60", "007", "60.5", "1e3", " 5x", "18446744073709551616"] {
            assert_eq!(expiry(&map(&[("stream-ttl", bad)])), Err(BadHeader::Ttl), "{bad}");
        }
        assert_eq!(expiry(&map(&[("stream-expires-at", "1970-01-01T00:00:01Z")])), Ok(Expiry::At(1000)));
        assert_eq!(expiry(&map(&[("stream-expires-at", "soon")])), Err(BadHeader::ExpiresAt));
        let both = map(&[("stream-ttl", "1"), ("stream-expires-at", "1970-01-01T00:00:01Z")]);
        assert_eq!(expiry(&both), Err(BadHeader::BothExpiries));
    }

    #[test]
    fn parses_retention_headers() {
        let requested = |age: &str, bytes: &str| {
            retention(&map(&[("headwater-retain-age", age), ("headwater-retain-bytes", bytes)]))
        };
        assert_eq!(retention(&map(&[])), Ok(Retention::default()));
        assert_eq!(requested("60", "1"), Ok(Retention { age: Some(60), bytes: Some(1) }));
        assert_eq!(requested("60", "0"), Err(BadHeader::Retention(names::RETAIN_BYTES)));
        assert_eq!(requested("0", "1"), Err(BadHeader::Retention(names::RETAIN_AGE)));
        let copy = map(&[("headwater-retain-bytes", "0"), ("headwater-copy", "true")]);
        assert_eq!(retention(&copy), Ok(Retention { age: None, bytes: Some(0) }));
        assert_eq!(requested("1m", "0"), Err(BadHeader::Retention(names::RETAIN_AGE)));
        assert_eq!(requested("60", "-1"), Err(BadHeader::Retention(names::RETAIN_BYTES)));
    }

    #[test]
    fn parses_fork_headers() {
        assert_eq!(fork(&map(&[])), Ok(None));
        let from = ("stream-forked-from", "/a%20b");
        let plain = Fork { source: "/a%20b".into(), offset: Offset::Now, sub_offset: 0 };
        assert_eq!(fork(&map(&[from])), Ok(Some(plain.clone())));
        let offset = ("stream-fork-offset", "-1");
        let sub = ("stream-fork-sub-offset", "7");
        let full = Fork { offset: Offset::Start, sub_offset: 7, ..plain.clone() };
        assert_eq!(fork(&map(&[from, offset, sub])), Ok(Some(full)));
        assert_eq!(fork(&map(&[from, ("stream-fork-sub-offset", "0")])), Ok(Some(plain)));
        for (pairs, why) in [
            (vec![offset], BadHeader::ForkWithoutSource),
            (vec![("stream-fork-sub-offset", "0")], BadHeader::ForkWithoutSource),
            (vec![from, sub], BadHeader::ForkSubOffsetAlone),
            (vec![from, ("stream-fork-offset", "7")], BadHeader::ForkOffset(BadOffset::Malformed)),
            (vec![("stream-forked-from", "a")], BadHeader::ForkSource(BadName::NotAPath)),
            (vec![("stream-forked-from", "")], BadHeader::ForkSource(BadName::NotAPath)),
            (vec![from, from], BadHeader::Repeated(names::FORKED_FROM)),
        ] {
            assert_eq!(fork(&map(&pairs)), Err(why), "{pairs:?}");
        }
        for bad in ["-1", "abc", "1.5", "05", "+1", "", "18446744073709551616"] {
            let pairs = map(&[from, offset, ("stream-fork-sub-offset", bad)]);
            assert_eq!(fork(&pairs), Err(BadHeader::ForkSubOffset), "{bad}");
        }
    }

    #[test]
    fn parses_producer_headers() {
        let full = [("producer-id", "p"), ("producer-epoch", "0"), ("producer-seq", "9007199254740991")];
        let expected = Producer { id: Arc::from("p"), epoch: 0, seq: (1 << 53) - 1 };
        assert_eq!(producer(&map(&full)), Ok(Some(expected)));
        assert_eq!(producer(&map(&[])), Ok(None));
        assert_eq!(producer(&map(&full[..2])), Err(BadHeader::IncompleteProducer));
        for bad in ["-1", "1.5", "x", "", "9007199254740992", "01"] {
            let pairs = [("producer-id", "p"), ("producer-epoch", bad), ("producer-seq", "0")];
            assert_eq!(
                producer(&map(&pairs)),
                Err(BadHeader::ProducerNumber(names::PRODUCER_EPOCH)),
                "{bad}"
            );
        }
        let empty = [("producer-id", ""), ("producer-epoch", "0"), ("producer-seq", "0")];
        assert_eq!(producer(&map(&empty)), Err(BadHeader::Empty(names::PRODUCER_ID)));
    }

    #[test]
    fn expected_offset_must_be_a_token() {
        let requested = |value: &str| expected_offset(&map(&[("stream-expected-offset", value)]));
        assert_eq!(expected_offset(&map(&[])), Ok(None));
        assert!(matches!(requested("000000000000000a_0123abcd"), Ok(Some(_))));
        for bad in ["", "-1", "now", "10", "000000000000000A_0123abcd"] {
            assert_eq!(requested(bad), Err(BadHeader::ExpectedOffset), "{bad}");
        }
    }

    #[test]
    fn only_true_closes_a_stream() {
        for (value, closed) in [("true", true), ("TRUE", true), ("false", false), ("1", false), ("", false)] {
            assert_eq!(closes(&map(&[("stream-closed", value)])), closed, "{value}");
        }
        assert!(!closes(&map(&[])));
    }
}
