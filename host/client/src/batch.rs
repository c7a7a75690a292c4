//! Groups records into append bodies.

use crate::protocol::{MAX_BODY, MAX_DEPTH};
use crate::stream::check_size;
use crate::{Error, Result};
use serde_json::value::RawValue;

/// Below the 1 MiB that proxies commonly allow in a body. A larger record is sent alone.
pub const BATCH_BYTES: usize = 512 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Framing {
    /// Concatenated.
    Bytes,
    /// In an array, which the server splits into messages.
    Array,
    /// One message that would exceed a limit inside an array.
    Bare,
}

/// A record that the server will accept.
pub struct Record<'a> {
    data: &'a [u8],
    framing: Framing,
}

impl<'a> Record<'a> {
    /// Validates a record, so that it cannot fail or alter the batch that it joins.
    pub fn new(data: &'a [u8], json: bool) -> Result<Record<'a>> {
        check_size(data)?;
        if data.is_empty() {
            return Err(Error::input("nothing to append: the record is empty"));
        }
        if !json {
            return Ok(Record { data, framing: Framing::Bytes });
        }
        // Unchecked, `1,2` would be valid inside an array.
        let value: &RawValue = serde_json::from_slice(data)
            .map_err(|error| Error::input(format!("expected one JSON value: {error}")))?;
        let data = value.get().as_bytes();
        let depth = depth(value.get());
        if depth < MAX_DEPTH && data.len() + 2 <= MAX_BODY {
            Ok(Record { data, framing: Framing::Array })
        } else if depth <= MAX_DEPTH && !data.starts_with(b"[") {
            Ok(Record { data, framing: Framing::Bare })
        } else {
            let size = MAX_BODY >> 20;
            Err(Error::input(format!("the message exceeds the limit of {MAX_DEPTH} levels or {size} MiB")))
        }
    }
}

/// The nesting depth of valid JSON.
fn depth(json: &str) -> usize {
    let mut bytes = json.bytes();
    let mut in_string = false;
    let mut open = 0;
    let mut deepest = 0;
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => in_string = !in_string,
            b'[' | b'{' if !in_string => open += 1,
            b']' | b'}' if !in_string => open -= 1,
            _ => {}
        }
        deepest = usize::max(deepest, open);
    }
    deepest
}

/// The body of one append.
pub struct Batch {
    body: Vec<u8>,
    framing: Framing,
    pub records: u64,
}

impl Batch {
    pub fn new(first: &Record<'_>) -> Batch {
        let body = match first.framing {
            Framing::Array => [b"[", first.data].concat(),
            Framing::Bytes | Framing::Bare => first.data.to_vec(),
        };
        Batch { body, framing: first.framing, records: 1 }
    }

    /// Adds a record if it fits.
    pub fn try_add(&mut self, record: &Record<'_>) -> bool {
        let combines = self.framing == record.framing && self.framing != Framing::Bare;
        if !combines || self.body.len() + record.data.len() + 2 > BATCH_BYTES {
            return false;
        }
        if self.framing == Framing::Array {
            self.body.push(b',');
        }
        self.body.extend_from_slice(record.data);
        self.records += 1;
        true
    }

    pub fn into_body(mut self) -> Vec<u8> {
        if self.framing == Framing::Array {
            self.body.push(b']');
        }
        self.body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bodies(records: &[&str], json: bool) -> Vec<String> {
        let mut batches: Vec<Batch> = Vec::new();
        for record in records {
            let record = Record::new(record.as_bytes(), json).unwrap();
            if !batches.last_mut().is_some_and(|batch| batch.try_add(&record)) {
                batches.push(Batch::new(&record));
            }
        }
        batches.into_iter().map(|batch| String::from_utf8(batch.into_body()).unwrap()).collect()
    }

    #[test]
    fn each_json_record_is_one_message() {
        assert_eq!(bodies(&["[1,2]\r\n", "[]", " 1.0"], true), ["[[1,2],[],1.0]"]);
        let deep = format!("{}1{}", "{\"a\":".repeat(MAX_DEPTH), "}".repeat(MAX_DEPTH));
        assert_eq!(bodies(&["1", &deep, &deep, "2"], true), ["[1]", &deep, &deep, "[2]"]);
        let brackets = format!("\"\\\"{}\"", "[".repeat(200));
        assert_eq!(bodies(&["1", &brackets], true), [format!("[1,{brackets}]")]);
    }

    #[test]
    fn bytes_are_unchanged_and_batches_end_with_a_record() {
        let records = vec!["\u{feff}a line\r\n"; 100_000];
        let bodies = bodies(&records, false);
        assert!(bodies.concat() == records.concat() && bodies.len() == 3);
        assert!(bodies.iter().all(|body| body.len() <= BATCH_BYTES && body.ends_with('\n')));
    }

    #[test]
    fn a_record_that_would_spoil_its_batch_is_rejected() {
        let deep = format!("{}{}", "[".repeat(MAX_DEPTH), "]".repeat(MAX_DEPTH));
        for record in ["", " ", "3,4", "[3", "3],[4", &deep] {
            assert!(Record::new(record.as_bytes(), true).is_err(), "{record}");
        }
        assert!(Record::new(&vec![0; MAX_BODY + 1], false).is_err());
    }
}
