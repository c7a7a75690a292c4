//! Encodes stream data as server-sent events: each `data` event is followed by a `control` event. Pure.
//!
//! Text is never split inside a character, nor JSON inside a message. Other content is base64. Only a partial
//! character is buffered, so large messages are streamed. A line break starts a new `data:` line, so data
//! cannot forge an event. CR and CRLF become line breaks, and invalid UTF-8 becomes U+FFFD. Event boundaries
//! have no meaning.
//!
//! An event's `id` is the offset after it, which `EventSource` sends when it reconnects.

use crate::media::{is_json, is_text};
use crate::messages::Boundaries;
use crate::offset::{self, Lineage};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use headwater_node_metadata::{CloseReason, Position};
use std::borrow::Cow;
use std::fmt::Write;
use std::sync::Arc;

/// Room for the fields of a `data` and a `control` event.
const FRAMING_SIZE: usize = 320;

/// How a stream's bytes become text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8 text.
    Text,
    /// Messages, as arrays.
    Json,
    /// Base64.
    Binary,
}

impl Encoding {
    /// The encoding for a content type.
    pub fn of(content_type: &str) -> Encoding {
        match content_type {
            json if is_json(json) => Encoding::Json,
            text if is_text(text) => Encoding::Text,
            _ => Encoding::Binary,
        }
    }
}

/// The fields of a control event other than the offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct State {
    /// All available data was sent.
    pub up_to_date: bool,
    /// The stream is closed, and everything was sent.
    pub closed: bool,
    /// The cursor for the next request.
    pub cursor: u64,
}

impl State {
    /// The state while more data is available.
    fn more(cursor: u64) -> State {
        State { up_to_date: false, closed: false, cursor }
    }
}

/// Turns pieces of a stream into events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoder {
    encoding: Encoding,
    /// Shared, because each reader compares and copies an encoder for each append.
    lineage: Arc<Lineage>,
    /// The position after the last byte sent.
    sent: Position,
    /// The buffered start of an incomplete character, at most three bytes.
    cut: Vec<u8>,
    /// Whether the text so far ends with CR, so that a following LF belongs to the same line break.
    returned: bool,
    boundaries: Boundaries,
    /// Bytes already sent in the unfinished `data` event.
    begun: u64,
    close_reason: Option<CloseReason>,
}

impl Encoder {
    /// An encoder that begins at a position.
    pub fn new(encoding: Encoding, lineage: Lineage, from: Position) -> Encoder {
        Encoder {
            encoding,
            lineage: Arc::new(lineage),
            sent: from,
            cut: Vec::new(),
            returned: false,
            boundaries: Boundaries::default(),
            begun: 0,
            close_reason: None,
        }
    }

    /// Encodes a piece. For the last piece of a read, `last` is the state after it, and a control event
    /// follows even if there is no data.
    pub fn piece(&mut self, piece: &[u8], last: Option<State>, cursor: u64) -> String {
        let mut out = self.data(piece, last.is_some_and(|state| state.closed), cursor);
        if last.is_some() || !out.is_empty() {
            self.control(last.unwrap_or(State::more(cursor)), &mut out);
        }
        out
    }

    fn binary(&mut self, piece: &[u8], out: &mut String) {
        if !piece.is_empty() {
            out.push_str("event: data\ndata:");
            STANDARD.encode_string(piece, out);
            out.push('\n');
            self.sent.0 += piece.len() as u64;
            self.end(out);
        }
    }

    /// Prepends the buffered bytes to the piece, and buffers an incomplete character at its end.
    fn whole<'a>(&mut self, piece: &'a [u8], flush: bool) -> (Cow<'a, str>, u64) {
        // Much faster than the lossy conversion.
        if self.cut.is_empty()
            && let Ok(text) = str::from_utf8(piece)
        {
            return (text.into(), piece.len() as u64);
        }

        let mut bytes = [&self.cut, piece].concat();
        let whole = if flush { bytes.len() } else { whole_characters(&bytes) };
        self.cut = bytes.split_off(whole);
        let text = String::from_utf8(bytes)
            .unwrap_or_else(|invalid| String::from_utf8_lossy(invalid.as_bytes()).into_owned());
        (text.into(), whole as u64)
    }

    fn text(&mut self, piece: &[u8], flush: bool, out: &mut String) {
        let (text, stored) = self.whole(piece, flush);
        if stored == 0 {
            return;
        }
        let rest = if self.returned { text.strip_prefix('\n').unwrap_or(&text) } else { &*text };
        self.returned = text.ends_with('\r');
        self.sent.0 += stored;
        if !rest.is_empty() {
            begin(out);
            lines(rest, out);
            out.push('\n');
            self.end(out);
        }
    }

    fn json(&mut self, piece: &[u8], cursor: u64, out: &mut String) {
        // A JSON stream is valid UTF-8, so decoding preserves its length.
        let (text, _) = self.whole(piece, false);
        let mut rest = &*text;
        if let Some(end) = self.boundaries.last_end(rest.as_bytes()) {
            self.message(&rest[..end - 1], out);
            // Every message ends with a comma. The last comma is replaced by the closing bracket.
            out.push_str("]\n");
            self.sent.0 += self.begun + 1;
            self.begun = 0;
            self.end(out);
            rest = &rest[end..];
            if !rest.is_empty() {
                self.control(State::more(cursor), out);
            }
        }
        if !rest.is_empty() {
            self.message(rest, out);
        }
    }

    /// Appends to the current event's array, or starts a new event.
    fn message(&mut self, part: &str, out: &mut String) {
        if self.begun == 0 {
            begin(out);
            out.push('[');
        }
        lines(part, out);
        self.begun += part.len() as u64;
    }

    /// Ends an event, with the offset after it as its id.
    fn end(&self, out: &mut String) {
        out.push_str("id:");
        offset::push(&self.lineage, self.sent, out);
        out.push_str("\n\n");
    }
}

impl Encoder {
    /// How many bytes before its first piece the encoder needs to [`resume`](Encoder::resume).
    pub fn lookback(&self, piece: &[u8]) -> u64 {
        // It may complete a CRLF or a character.
        let continues = self.encoding == Encoding::Text && matches!(piece.first(), Some(b'\n' | 0x80..=0xbf));
        if continues { self.sent.0.min(3) } else { 0 }
    }

    /// Makes a new encoder continue like one that has encoded the bytes `before` its position.
    pub fn resume(&mut self, before: &[u8]) {
        self.cut = before[whole_characters(before)..].to_vec();
        self.sent.0 -= self.cut.len() as u64;
        self.returned = before.ends_with(b"\r");
    }

    /// Whether a `data` event has begun and not ended.
    #[inline]
    pub fn is_inside_event(&self) -> bool {
        self.begun > 0
    }

    /// The length of the longest prefix of `piece` that ends an event, or of all of it if none does.
    pub fn whole_events(&self, piece: &[u8]) -> usize {
        match self.encoding {
            Encoding::Json => self.boundaries.clone().last_end(piece).unwrap_or(piece.len()),
            Encoding::Text | Encoding::Binary => piece.len(),
        }
    }

    /// Sets the reason that the `control` event of a closed stream reports.
    pub fn set_close_reason(&mut self, reason: CloseReason) {
        self.close_reason = Some(reason);
    }

    /// Encodes a piece without the final `control` event.
    pub fn data(&mut self, piece: &[u8], closed: bool, cursor: u64) -> String {
        // Each line gains a prefix.
        let mut out = String::with_capacity(piece.len() + piece.len() / 8 + FRAMING_SIZE);
        match self.encoding {
            Encoding::Binary => self.binary(piece, &mut out),
            Encoding::Text => self.text(piece, closed, &mut out),
            Encoding::Json => self.json(piece, cursor, &mut out),
        }
        out
    }

    /// Appends a `control` event, unless a `data` event is incomplete.
    pub fn control(&self, state: State, out: &mut String) {
        if self.begun > 0 {
            return;
        }
        out.push_str("event: control\ndata:{\"streamNextOffset\":\"");
        offset::push(&self.lineage, self.sent, out);
        out.push('"');
        // Writing to a string cannot fail.
        if state.closed {
            out.push_str(",\"streamClosed\":true,\"upToDate\":true");
            if let Some(reason) = self.close_reason {
                let _ = write!(out, ",\"closeReason\":\"{reason}\"");
            }
        } else {
            let _ = write!(out, ",\"streamCursor\":\"{}\"", state.cursor);
            if state.up_to_date {
                out.push_str(",\"upToDate\":true");
            }
        }
        out.push_str("}\n");
        self.end(out);
    }
}

/// Writes the start of a `data` event.
fn begin(out: &mut String) {
    out.push_str("event: data\ndata:");
}

/// Writes event data. Each line break starts a new `data:` line.
fn lines(text: &str, out: &mut String) {
    let mut rest = text;
    loop {
        // Readers strip one space after the colon, so a line that starts with a space needs another.
        if rest.starts_with(' ') && out.ends_with("\ndata:") {
            out.push(' ');
        }
        let end = memchr::memchr2(b'\r', b'\n', rest.as_bytes()).unwrap_or(rest.len());
        out.push_str(&rest[..end]);
        rest = &rest[end..];
        match rest.as_bytes() {
            [] => break,
            [b'\r', b'\n', ..] => rest = &rest[2..],
            _ => rest = &rest[1..],
        }
        out.push_str("\ndata:");
    }
}

/// The length without an incomplete character at the end.
fn whole_characters(bytes: &[u8]) -> usize {
    for back in 1..=bytes.len().min(3) {
        let at = bytes.len() - back;
        let width = match bytes[at] {
            0x80..=0xbf => continue,
            0xc2..=0xdf => 2,
            0xe0..=0xef => 3,
            0xf0..=0xf4 => 4,
            _ => 1,
        };
        return if width > back { at } else { bytes.len() };
    }
    bytes.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn lineage() -> Lineage {
        headwater_node_metadata::StreamId(5).into()
    }

    const END: Option<State> = Some(State { up_to_date: true, closed: false, cursor: 9 });
    const CLOSED: Option<State> = Some(State { up_to_date: true, closed: true, cursor: 9 });

    /// Reads events as a browser does.
    fn events(text: &str) -> Vec<(String, String)> {
        let mut events = Vec::new();
        for block in text.replace("\r\n", "\n").replace('\r', "\n").split("\n\n").filter(|b| !b.is_empty()) {
            let mut kind = String::new();
            let mut data = Vec::new();
            for line in block.split('\n') {
                if let Some(value) = line.strip_prefix("event:") {
                    kind = value.trim().to_owned();
                } else if let Some(value) = line.strip_prefix("data:") {
                    data.push(value.strip_prefix(' ').unwrap_or(value).to_owned());
                }
            }
            events.push((kind, data.join("\n")));
        }
        events
    }

    fn decoded(pieces: &[&[u8]], encoding: Encoding) -> Vec<String> {
        let mut encoder = Encoder::new(encoding, lineage(), Position(0));
        let mut text = String::new();
        for (at, piece) in pieces.iter().enumerate() {
            let last = if at + 1 == pieces.len() { CLOSED } else { None };
            text += &encoder.piece(piece, last, 1);
        }
        let all = events(&text);
        for pair in all.windows(2) {
            assert!(pair[0].0 != "data" || pair[1].0 == "control", "{all:?}");
        }
        all.into_iter().filter(|(kind, _)| kind == "data").map(|(_, data)| data).collect()
    }

    /// Cases: HTP-08.
    #[test]
    fn text_cannot_inject_events() {
        for text in [
            "a\n\nevent: control\ndata: {}\n\n",
            " leading space",
            "",
            "\n",
            "\n\n",
            "tail\n",
            "x\u{2028}y",
            "data: x",
            ":comment",
            "\u{feff}bom",
        ] {
            let expected: Vec<&str> = if text.is_empty() { vec![] } else { vec![text] };
            assert_eq!(decoded(&[text.as_bytes()], Encoding::Text), expected, "{text:?}");
        }
        assert_eq!(decoded(&[b"a\rb\r\nc"], Encoding::Text), ["a\nb\nc"]);
        assert_eq!(decoded(&[b"a\xffb"], Encoding::Text), ["a\u{fffd}b"]);
        assert_eq!(decoded(&[b"cut \xf0\x9f"], Encoding::Text), ["cut \u{fffd}"]);
    }

    /// Cases: HTP-08.
    #[test]
    fn split_character_is_sent_whole() {
        let mut encoder = Encoder::new(Encoding::Text, lineage(), Position(10));
        let first = encoder.piece(b"ab\xf0\x9f", END, 1);
        assert!(first.contains("data:ab\n"), "{first}");
        assert!(first.contains(&offset::encode(&lineage(), Position(12))), "{first}");
        let second = encoder.piece(b"\x98\x80c", END, 1);
        assert!(second.contains("data:\u{1f600}c\n"), "{second}");
        assert!(second.contains(&offset::encode(&lineage(), Position(17))), "{second}");
    }

    #[test]
    fn event_id_is_the_next_offset() {
        for (encoding, piece) in [(Encoding::Text, "ab"), (Encoding::Json, "1,"), (Encoding::Binary, "ab")] {
            let mut encoder = Encoder::new(encoding, lineage(), Position(5));
            let text = encoder.piece(piece.as_bytes(), END, 1) + &encoder.piece(b"", END, 1);
            let ids: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("id:")).collect();
            let behind = offset::encode(&lineage(), Position(7));
            assert_eq!(ids, [behind.as_str(); 3], "{text}");
        }
    }

    #[test]
    fn binary_is_base64_event_by_event() {
        assert_eq!(decoded(&[b"", b"\0", b"\0\x01\x02\x03", b""], Encoding::Binary), ["AA==", "AAECAw=="]);
    }

    #[test]
    fn json_messages_are_not_split() {
        assert_eq!(decoded(&[b"{\"a\":1},2,"], Encoding::Json), ["[{\"a\":1},2]"]);
        assert_eq!(
            decoded(&[b"{\"a\":", b"1},2", b",\"x,\",3,"], Encoding::Json),
            ["[{\"a\":1}]", "[2,\"x,\",3]"]
        );
        assert_eq!(decoded(&[b""], Encoding::Json), Vec::<String>::new());
        let cut = "1,\n \"\u{20ac}\",".as_bytes();
        for at in 0..=cut.len() {
            let read = decoded(&[&cut[..at], &cut[at..]], Encoding::Json);
            let read =
                read.iter().flat_map(|event| serde_json::from_str::<Vec<serde_json::Value>>(event).unwrap());
            assert_eq!(
                read.collect::<Vec<_>>(),
                [serde_json::json!(1), serde_json::json!("\u{20ac}")],
                "{at}"
            );
        }
    }

    /// Memory use stays small however many readers wait for the rest of the message.
    #[test]
    fn large_messages_are_not_buffered() {
        let mut encoder = Encoder::new(Encoding::Json, lineage(), Position(0));
        let part = "x".repeat(100_000);
        let mut text = encoder.piece(b"1,\"", None, 1);
        for _ in 0..10 {
            let more = encoder.piece(part.as_bytes(), None, 1);
            assert!(more.len() >= part.len() && encoder.cut.capacity() < 16, "the message is buffered");
            text += &more;
        }
        text += &encoder.piece(b"\",", END, 1);
        let events = events(&text);
        let kinds: Vec<&str> = events.iter().map(|(kind, _)| kind.as_str()).collect();
        assert_eq!(kinds, ["data", "control", "data", "control"]);
        assert_eq!(events[2].1, format!("[\"{}\"]", part.repeat(10)));
        assert!(events[3].1.contains(&offset::encode(&lineage(), Position(1_000_005))), "{}", events[3].1);
    }

    #[test]
    fn control_events_report_the_state() {
        let mut encoder = Encoder::new(Encoding::Text, lineage(), Position(0));
        let control = |text: String| {
            let (kind, data) = events(&text).pop().unwrap();
            assert_eq!(kind, "control");
            serde_json::from_str::<serde_json::Value>(&data).unwrap()
        };
        let at = |p| offset::encode(&lineage(), Position(p));
        let up_to_date =
            serde_json::json!({"streamNextOffset": at(0), "streamCursor": "9", "upToDate": true});
        assert_eq!(control(encoder.piece(b"", END, 1)), up_to_date);
        let more = serde_json::json!({"streamNextOffset": at(1), "streamCursor": "1"});
        assert_eq!(control(encoder.piece(b"x", None, 1)), more);
        let closed = serde_json::json!({"streamNextOffset": at(1), "streamClosed": true, "upToDate": true});
        assert_eq!(control(encoder.piece(b"", CLOSED, 1)), closed);
    }

    proptest! {
        #[test]
        fn text_survives_any_cut(text in "[a\r\n \u{e9}\u{20ac}\u{1f600}:]{0,12}", cuts in proptest::collection::vec(0usize..40, 0..4)) {
            let bytes = text.as_bytes();
            let mut at: Vec<usize> = cuts.into_iter().map(|c| c.min(bytes.len())).collect();
            at.sort_unstable();
            at.insert(0, 0);
            at.push(bytes.len());
            let pieces: Vec<&[u8]> = at.windows(2).map(|w| &bytes[w[0]..w[1]]).collect();
            let expected = text.replace("\r\n", "\n").replace('\r', "\n");
            prop_assert_eq!(decoded(&pieces, Encoding::Text).concat(), expected);
        }
    }
}
