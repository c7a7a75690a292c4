//! Compares the JSON splitter, boundary scanner and SSE encoder with serde_json.

use headwater_node_metadata::{Position, StreamId};
use headwater_node_protocol::json::{EmptyArray, split};
use headwater_node_protocol::limits::MAX_DEPTH;
use headwater_node_protocol::messages::{Boundaries, Scan, Skipped};
use headwater_node_protocol::sse::{Encoder, Encoding, State};
use serde_json::value::RawValue;

/// Checks one JSON request body.
pub fn check(body: &[u8]) {
    let mut scan = Scan::default();
    let depth = body.iter().map(|byte| (scan.step(*byte), scan.depth).1).max().unwrap_or(0);
    let whole = serde_json::from_slice::<&RawValue>(body);
    let stored = match split(body, EmptyArray::Allowed) {
        Err(why) => {
            assert!(whole.is_err() || depth > MAX_DEPTH, "valid JSON is refused: {why}");
            return;
        }
        Ok(stored) => stored,
    };
    assert!(whole.is_ok() && depth <= MAX_DEPTH, "what is no JSON is taken");

    // One level of array is taken apart; every token comes back as it was written.
    let messages: Vec<&RawValue> = match body.trim_ascii_start().first() {
        Some(b'[') => serde_json::from_slice(body).unwrap(),
        _ => vec![whole.unwrap()],
    };
    let expected: Vec<String> = messages.iter().map(|message| format!("{},", message.get())).collect();
    let expected = expected.join("\n");
    assert_eq!(std::str::from_utf8(&stored).unwrap(), expected);
    if stored.is_empty() {
        return;
    }
    let response = [b"[", &stored[..stored.len() - 1], b"]"].concat();
    let read: Vec<&RawValue> = serde_json::from_slice(&response).expect("a response is one valid array");
    assert_eq!(read.len(), messages.len());

    // The scanner finds each end, and live readers get whole messages, wherever the pieces are cut.
    let mut all = messages.len() as u64;
    assert_eq!(Boundaries::default().skip(&stored, &mut all), Skipped::To(stored.len()));
    let mut live = Vec::new();
    let mut encoder = Encoder::new(Encoding::Json, StreamId(1).into(), Position(0));
    let end = State { up_to_date: true, closed: false, cursor: 1 };
    let cut = body.len() % (stored.len() + 1);
    let events = encoder.piece(&stored[..cut], None, 1) + &encoder.piece(&stored[cut..], Some(end), 1);
    for event in events.split("\n\n").filter(|event| event.starts_with("event: data")) {
        // Between the name of the event and its id there is nothing but data.
        let (event, id) = event.rsplit_once("\nid:").expect("an id at the end");
        assert!(!id.contains(['\r', '\n']), "{id:?} ends the event");
        let lines = event.lines().skip(1).map(|line| line.strip_prefix("data:").expect("a data line"));
        let text = lines.map(|line| line.strip_prefix(' ').unwrap_or(line)).collect::<Vec<_>>().join("\n");
        live.extend(serde_json::from_str::<Vec<Box<RawValue>>>(&text).expect("an event is one valid array"));
    }
    assert_eq!(live.len(), messages.len());
}
