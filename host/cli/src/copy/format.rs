//! Converts between HTTP bodies and *records*, the form in which a stream's data is cut and compared.
//!
//! The records of a JSON stream are whole messages, each followed by [`END`]. Those of other streams are bytes.

use super::equivalence::same_message;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use headwater_node_protocol::limits::MAX_BODY;
use headwater_node_protocol::media::is_json;
use headwater_node_protocol::messages::Boundaries;
use serde_json::value::RawValue;

/// Never occurs in valid JSON.
const END: u8 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Bytes,
    Json,
}

impl Format {
    pub(crate) fn of(content_type: &str) -> Format {
        if is_json(content_type) { Format::Json } else { Format::Bytes }
    }

    pub(crate) fn count(self, records: &[u8]) -> u64 {
        match self {
            Format::Bytes => records.len() as u64,
            Format::Json => messages(records).count() as u64,
        }
    }

    /// Names a record for the user, counting from 1.
    pub(crate) fn describe(self, index: u64) -> String {
        format!("{} {}", if self == Format::Json { "message" } else { "byte" }, index + 1)
    }

    /// The length of the first records that fit in `limit` bytes, but at least of one.
    pub(crate) fn fit(self, records: &[u8], limit: usize) -> usize {
        let limit = limit.max(1).min(records.len());
        if self == Format::Bytes {
            return limit;
        }
        let last = records[..limit].iter().rposition(|byte| *byte == END);
        last.or_else(|| records.iter().position(|byte| *byte == END)).map_or(0, |at| at + 1)
    }

    /// The body that appends these records.
    pub(crate) fn body(self, records: &Bytes) -> Bytes {
        if self == Format::Bytes {
            return records.clone();
        }
        // A message at a server's limit on size or depth would exceed it inside an array.
        if !records.starts_with(b"[") && self.fit(records, 1) == records.len() {
            return records.slice(..records.len() - 1);
        }
        let mut body = Vec::with_capacity(records.len() + 1);
        for message in messages(records) {
            body.push(if body.is_empty() { b'[' } else { b',' });
            body.extend_from_slice(message);
        }
        body.push(b']');
        body.into()
    }

    /// Compares until either side ends. Returns the length used of each, or the index of a record that differs.
    pub(crate) fn compare(self, source: &[u8], copy: &[u8]) -> Result<(usize, usize), u64> {
        let common = source.len().min(copy.len());
        if source[..common] == copy[..common] {
            return Ok((common, common));
        }
        if self == Format::Bytes {
            return Err(source.iter().zip(copy).take_while(|(a, b)| a == b).count() as u64);
        }
        let mut used = (0, 0);
        for (index, (original, copied)) in (0..).zip(messages(source).zip(messages(copy))) {
            if !same_message(original, copied) {
                return Err(index);
            }
            used = (used.0 + original.len() + 1, used.1 + copied.len() + 1);
        }
        Ok(used)
    }
}

fn messages(records: &[u8]) -> impl Iterator<Item = &[u8]> {
    records.split_inclusive(|byte| *byte == END).map(|record| &record[..record.len() - 1])
}

/// Turns the body of a read into records as it arrives.
pub(crate) struct Decoder {
    format: Format,
    is_in_array: bool,
    boundaries: Boundaries,
    /// The start of a message whose end has not arrived.
    partial: Vec<u8>,
}

impl Decoder {
    pub(crate) fn new(format: Format) -> Decoder {
        Decoder { format, is_in_array: false, boundaries: Boundaries::default(), partial: Vec::new() }
    }

    /// Returns the records that `piece` completes.
    pub(crate) fn push(&mut self, piece: &Bytes) -> Result<Bytes> {
        if self.format == Format::Bytes {
            return Ok(piece.clone());
        }
        let mut rest = &piece[..];
        let mut records = Vec::new();
        if !self.is_in_array {
            let Some((first, after)) = rest.trim_ascii_start().split_first() else { return Ok(Bytes::new()) };
            ensure!(*first == b'[', "the response is not a JSON array");
            (self.is_in_array, rest) = (true, after);
        }
        while let Some(end) = self.boundaries.first_end(rest) {
            self.partial.extend_from_slice(&rest[..end - 1]);
            add_message(&mut records, &self.partial)?;
            self.partial.clear();
            rest = &rest[end..];
        }
        self.partial.extend_from_slice(rest);
        // The closing bracket is not part of the message.
        check_size(self.partial.len().saturating_sub(1))?;
        Ok(records.into())
    }

    /// Returns the records that the end of the body completes.
    pub(crate) fn finish(&self) -> Result<Bytes> {
        let mut records = Vec::new();
        if self.is_in_array {
            let last = self.partial.trim_ascii().strip_suffix(b"]").context("the JSON array has no end")?;
            if !last.is_empty() {
                add_message(&mut records, last)?;
            }
        }
        Ok(records.into())
    }
}

fn add_message(records: &mut Vec<u8>, text: &[u8]) -> Result<()> {
    let message: &RawValue = serde_json::from_slice(text).context("a message is not valid JSON")?;
    check_size(message.get().len())?;
    records.extend_from_slice(message.get().as_bytes());
    records.push(END);
    Ok(())
}

fn check_size(length: usize) -> Result<()> {
    ensure!(length <= MAX_BODY, "a message exceeds the limit of {} MiB", MAX_BODY >> 20);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(body: &str, piece_length: usize) -> Result<String> {
        let mut decoder = Decoder::new(Format::Json);
        let mut records = Vec::new();
        for piece in body.as_bytes().chunks(piece_length) {
            records.extend_from_slice(&decoder.push(&Bytes::copy_from_slice(piece))?);
        }
        records.extend_from_slice(&decoder.finish()?);
        Ok(String::from_utf8(records)?)
    }

    #[test]
    fn messages_are_found_wherever_a_body_is_cut() {
        let body = " [[1,2],\n{\"a\": \"],\\\"ü\"} , 1e400,[] ]\n";
        for length in 1..=body.len() {
            assert_eq!(decode(body, length).unwrap().replace('\0', "|"), r#"[1,2]|{"a": "],\"ü"}|1e400|[]|"#);
        }
        for empty in ["", "[]", " [ ] "] {
            assert_eq!(decode(empty, 1).unwrap(), "");
        }
        for invalid in ["{}", "[1,2", "[[1],[2]", "[1,,2]", "[\"\0\"]", "[1][2]"] {
            assert!(decode(invalid, 2).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_body_keeps_message_boundaries() {
        for (records, body) in [("1\0", "1"), ("[1]\0", "[[1]]"), ("1\0[]\0", "[1,[]]")] {
            assert_eq!(Format::Json.body(&Bytes::from(records)), body);
        }
        assert_eq!([0, 3, 5, 6, 99].map(|limit| Format::Json.fit(b"[]\0{}\0", limit)), [3, 3, 3, 6, 6]);
    }

    #[test]
    fn comparing_finds_the_first_difference() {
        assert_eq!(Format::Bytes.compare(b"abc", b"ab"), Ok((2, 2)));
        assert_eq!(Format::Bytes.compare(b"abc", b"abd"), Err(2));
        assert_eq!(Format::Json.compare(b"[ ]\0{}\0", b"[]\0"), Ok((4, 3)));
        assert_eq!(Format::Json.compare(b"[]\x0012\0", b"[]\x001\0"), Err(1));
    }
}
