//! Compares the backward scanner with the forward one, however its input is split.

use headwater_node_protocol::json::{EmptyArray, split};
use headwater_node_protocol::last_messages::{BackwardScan, Unit};
use headwater_node_protocol::messages::Boundaries;

/// Checks any bytes as a stream and, if they are a JSON body, two appends of it.
pub fn check(input: &[u8]) {
    let line_feeds: Vec<_> = (0..input.len()).filter(|at| input[*at] == b'\n').collect();
    assert_eq!(separators(Unit::Line, input), line_feeds);
    separators(Unit::Message, input);

    let Ok(append) = split(input, EmptyArray::Rejected) else { return };
    let stored = append.repeat(2);
    let mut forward = Boundaries::default();
    let mut commas = Vec::new();
    let mut at = 0;
    while let Some(length) = forward.first_end(&stored[at..]) {
        at += length;
        commas.push(at - 1);
    }
    assert_eq!(commas.last(), Some(&(stored.len() - 1)));
    // A page may end after any message.
    for count in [commas.len() - 1, input.len() % commas.len()] {
        assert_eq!(separators(Unit::Message, &stored[..commas[count]]), commas[..count]);
    }
}

/// The separators in ascending order, which must be the same for each size of piece.
fn separators(unit: Unit, bytes: &[u8]) -> Vec<usize> {
    let [whole, others @ ..] = [usize::MAX, 1, 2, 7].map(|size| {
        let mut scan = BackwardScan::new(unit);
        let mut found = Vec::new();
        let mut start = bytes.len();
        for mut piece in bytes.rchunks(size) {
            start -= piece.len();
            while let Some(at) = scan.separator(piece) {
                found.push(start + at);
                piece = &piece[..at];
            }
        }
        found.reverse();
        found
    });
    assert!(others.iter().all(|other| *other == whole), "{whole:?} in one piece, otherwise {others:?}");
    whole
}
