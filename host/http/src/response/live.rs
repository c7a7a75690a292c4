//! Cursors, empty long-poll responses and reconnect delays of live reads.

use crate::body::Body;
use crate::response;
use headwater_node_protocol::headers::names;
use headwater_node_protocol::offset::{self, Lineage, Token};
use headwater_node_stream::Read;
use http::{HeaderValue, Response, StatusCode, header};
use std::time::Duration;

/// Cursors count from here: 2024-10-09, as the protocol's default.
const CURSOR_EPOCH_MS: u64 = 1_728_432_000_000;
/// Length of a cursor's interval.
const INTERVAL_MS: u64 = 20_000;
/// A cursor that would not move is moved by up to an hour.
const JITTER_INTERVALS: u64 = 3600 * 1000 / INTERVAL_MS;

/// The current interval number, or a later one if the client already has it, so that caches cannot loop.
pub(crate) fn cursor(now_ms: u64, client: Option<u64>, random: u64) -> u64 {
    let interval = now_ms.saturating_sub(CURSOR_EPOCH_MS) / INTERVAL_MS;
    match client {
        Some(client) if client >= interval => client.saturating_add(1 + random % JITTER_INTERVALS),
        _ => interval,
    }
}

/// The response to a long-poll that saw nothing new, or the end.
pub(crate) fn nothing_new(read: &Read, lineage: &Lineage, cursor: u64) -> Response<Body> {
    let mut response = response::empty(StatusCode::NO_CONTENT);
    let headers = response.headers_mut();
    headers.insert(names::NEXT_OFFSET, offset::header(lineage, read.next));
    if read.up_to_date {
        headers.insert(names::UP_TO_DATE, response::TRUE);
    }
    headers.insert(header::CACHE_CONTROL, response::NO_STORE);
    if read.eof {
        headers.insert(names::CLOSED, response::TRUE);
    } else {
        headers.insert(names::CURSOR, HeaderValue::from(cursor));
    }
    response
}

/// Ends a long-poll at the client's own offset, without claiming that this is the tail.
pub(crate) fn poll_again(offset: Token, cursor: u64) -> Response<Body> {
    let mut response = response::empty(StatusCode::NO_CONTENT);
    let headers = response.headers_mut();
    let offset = HeaderValue::try_from(offset.to_string()).expect("an offset is a header value");
    headers.insert(names::NEXT_OFFSET, offset);
    headers.insert(names::CURSOR, HeaderValue::from(cursor));
    headers.insert(header::CACHE_CONTROL, response::NO_STORE);
    response
}

/// Reconnects per second when all readers of a node are disconnected.
const RECONNECT_RATE: u64 = 1_000;
/// Minimum reconnect delay of an event source.
const MIN_RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// A random moment of a span.
pub(crate) fn within(span: Duration, random: u64) -> Duration {
    let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    Duration::from_micros(random % micros.saturating_add(1))
}

/// A random delay that spreads the reconnects of `readers` clients.
pub(crate) fn spread(readers: u64, random: u64) -> Duration {
    within(Duration::from_micros(readers.saturating_mul(1_000_000 / RECONNECT_RATE)), random)
}

/// The SSE `retry` field.
pub(crate) fn retry(readers: u64, random: u64) -> String {
    format!("retry:{}\n\n", (MIN_RECONNECT_DELAY + spread(readers.max(RECONNECT_RATE), random)).as_millis())
}

/// Replaces a retryable error for an event source, which stops reconnecting after any status but 200.
pub(crate) fn reconnect(retry: String) -> Response<Body> {
    let mut response = Response::new(Body::Full(retry.into()));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, response::EVENT_STREAM);
    headers.insert(header::CACHE_CONTROL, response::NO_STORE);
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_interval_is_twenty_seconds() {
        assert_eq!(cursor(CURSOR_EPOCH_MS, None, 0), 0);
        assert_eq!(cursor(CURSOR_EPOCH_MS + 59_999, None, 0), 2);
        assert_eq!(cursor(CURSOR_EPOCH_MS + 60_000, Some(2), 0), 3);
        assert_eq!(cursor(0, None, 0), 0);
    }

    /// Cases: RTE-08.
    #[test]
    fn reconnects_are_spread_at_1000_per_second() {
        assert_eq!(spread(0, u64::MAX), Duration::ZERO);
        let times: Vec<u64> = (0..4000u64)
            .map(|n| spread(2000, n.wrapping_mul(0x9e37_79b9_7f4a_7c15)).as_millis() as u64)
            .collect();
        assert!(times.iter().all(|ms| *ms <= 2000));
        for half in 0..4 {
            let then = times.iter().filter(|ms| **ms / 500 == half).count();
            assert!((900..1100).contains(&then), "{then} of 4000 in half second {half} of 4");
        }
        assert_eq!(retry(3, 0), "retry:500\n\n");
        assert_eq!(retry(5000, 5_000_000), "retry:5500\n\n");
    }

    proptest! {
        #[test]
        fn cursors_only_grow(now in CURSOR_EPOCH_MS..CURSOR_EPOCH_MS * 2, client: u32, random: u64) {
            let next = cursor(now, Some(u64::from(client)), random);
            prop_assert!(next >= (now - CURSOR_EPOCH_MS) / INTERVAL_MS);
            prop_assert!(next > u64::from(client));
        }
    }
}
