//! What the writers and readers of one stream have seen, and the checks on it.

use anyhow::{Context, Result, ensure};
use std::cell::RefCell;
use std::collections::HashSet;

/// In every record, so that the records can be found in a store.
pub const MARKER: &str = "endurance-record";

/// The writer that sends producer headers and retries until it is acknowledged.
pub const PRODUCER: u8 = 0;
/// The writer that sends no producer headers, and gives up a record whose outcome is unknown.
pub const PLAIN: u8 = 1;
/// The writer of a fork's own record.
pub const FORKER: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Record {
    pub writer: u8,
    pub number: u32,
}

impl Record {
    /// A JSON string of 100 to 2,100 bytes. Its padding depends on the record.
    pub fn encode(self) -> String {
        let padding = format!("{:05}", self.number % 100_000).repeat(16 + self.number as usize * 37 % 400);
        format!("\"{} {} {MARKER} {padding}\"", self.writer, self.number)
    }

    /// Parses an array of records, and checks every byte of them.
    pub fn decode(array: &str) -> Result<Vec<Record>> {
        let items =
            array.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).context("not an array")?;
        let decode = |item: &str| {
            let mut words = item.get(1..)?.split(' ');
            let record = Record { writer: words.next()?.parse().ok()?, number: words.next()?.parse().ok()? };
            (record.encode() == item).then_some(record)
        };
        let items = items.split_terminator(',');
        items.map(|item| decode(item).with_context(|| format!("corrupt record {item}"))).collect()
    }
}

/// Everything that a live reader has received, and the offset after it.
#[derive(Clone)]
pub struct Received {
    pub records: Vec<Record>,
    pub offset: String,
}

impl Default for Received {
    fn default() -> Self {
        Received { records: Vec::new(), offset: "-1".to_owned() }
    }
}

#[derive(Default)]
pub struct Stream {
    pub number: usize,
    pub name: String,
    /// The header of its retention limit.
    pub retention: Option<(&'static str, &'static str)>,
    pub acknowledged: RefCell<Vec<Record>>,
    pub unknown: RefCell<HashSet<Record>>,
    pub by_events: RefCell<Received>,
    pub by_long_poll: RefCell<Received>,
}

impl Stream {
    /// Checks the readers against the writers, and against what the stream holds at the end.
    pub fn check(&self, stored: &[Record]) -> Result<()> {
        let (received, unknown) = (&self.by_events.borrow().records, self.unknown.borrow());
        same(&self.by_long_poll.borrow().records, received).context("the two live readers disagree")?;
        self.check_stored(stored, received)?;
        let mut seen = HashSet::new();
        let repeated = received.iter().find(|record| !seen.insert(**record));
        ensure!(repeated.is_none(), "{repeated:?} is stored twice");
        let acknowledged = self.acknowledged.borrow();
        for writer in [PRODUCER, PLAIN] {
            let of_writer = |records: &[Record]| -> Vec<Record> {
                records.iter().filter(|it| it.writer == writer && !unknown.contains(it)).copied().collect()
            };
            same(&of_writer(received), &of_writer(&acknowledged)).context("not as acknowledged")?;
        }
        Ok(())
    }

    /// Compares a read from the start with `expected`, of which retention may have trimmed a prefix.
    pub fn check_stored(&self, stored: &[Record], expected: &[Record]) -> Result<()> {
        let trimmed = if self.retention.is_some() { expected.len().saturating_sub(stored.len()) } else { 0 };
        ensure!(!stored.is_empty(), "the stream is empty");
        same(stored, &expected[trimmed..]).context("not as it was received live")
    }
}

fn same(found: &[Record], expected: &[Record]) -> Result<()> {
    let index = found.iter().zip(expected).take_while(|(found, expected)| found == expected).count();
    let (found, expected) = (found.get(index), expected.get(index));
    ensure!(found == expected, "record {index} is {found:?}, expected {expected:?}");
    Ok(())
}

#[test]
fn the_check_finds_lost_repeated_and_reordered_records() {
    let check = |numbers: &[u32]| {
        let records = |numbers: &[u32]| -> Vec<Record> {
            numbers.iter().map(|number| Record { writer: PLAIN, number: *number }).collect()
        };
        let received = RefCell::new(Received { records: records(numbers), ..Received::default() });
        let stream = Stream {
            acknowledged: records(&[0, 2, 3]).into(),
            unknown: HashSet::from_iter(records(&[1])).into(),
            by_events: received.clone(),
            by_long_poll: received,
            ..Stream::default()
        };
        stream.check(&records(numbers))
    };
    for valid in [&[0, 2, 3][..], &[0, 1, 2, 3], &[0, 2, 3, 1]] {
        check(valid).unwrap();
    }
    for invalid in [&[0, 3][..], &[0, 2], &[0, 3, 2], &[0, 2, 2, 3], &[0, 1, 1, 2, 3], &[0, 2, 3, 4]] {
        assert!(check(invalid).is_err(), "{invalid:?}");
    }
}
