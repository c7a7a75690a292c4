//! A serialized map from ranges of byte strings to values. Path prefixes and networks are both such ranges.

use crate::bytes;
use crate::list::{self, List};

pub type Range = std::ops::Range<Vec<u8>>;

/// The range of all paths and addresses.
pub fn all() -> Range {
    Vec::new()..vec![0xff]
}

/// Splits the key space at the ends of all ranges. Each part's value starts empty, and `add` is called on it
/// with the rule of each range that covers it.
pub fn encode(ranges: &[(Range, usize)], add: &dyn Fn(&mut Vec<u8>, usize)) -> Vec<u8> {
    let mut starts = vec![Vec::new()];
    for (range, _) in ranges {
        starts.push(range.start.clone());
        starts.push(range.end.clone());
    }
    starts.sort_unstable();
    starts.dedup();
    let mut values = vec![Vec::new(); starts.len()];
    let starts = list::encode(&starts);
    for (range, rule) in ranges {
        for value in &mut values[find(List(&starts), &range.start)..find(List(&starts), &range.end)] {
            add(value, *rule);
        }
    }
    list::encode(&[starts, list::encode(&values)])
}

pub fn get<'a>(map: &'a [u8], key: &[u8]) -> &'a [u8] {
    let (starts, values) = (List(map).get(0), List(map).get(1));
    List(values).get(find(List(starts), key))
}

/// Returns the index of the last start that is not greater than `key`.
fn find(starts: List, key: &[u8]) -> usize {
    let (mut low, mut high) = (0, starts.len());
    while high - low > 1 {
        let middle = (low + high) / 2;
        if bytes::compare(starts.get(middle), key).is_le() {
            low = middle;
        } else {
            high = middle;
        }
    }
    low
}
