//! Compares eight bytes at a time. The standard library compares single bytes, which takes too much fuel for a route.

use std::cmp::Ordering;

pub fn compare(a: &[u8], b: &[u8]) -> Ordering {
    let (a, b) = skip_equal_words(a, b);
    a.cmp(b)
}

pub fn starts_with(bytes: &[u8], prefix: &[u8]) -> bool {
    let (bytes, prefix) = skip_equal_words(bytes, prefix);
    // If a whole word remains, `bytes` lacks it.
    prefix.len() < 8 && bytes.starts_with(prefix)
}

#[inline(always)]
fn skip_equal_words<'a>(mut a: &'a [u8], mut b: &'a [u8]) -> (&'a [u8], &'a [u8]) {
    while let (Some((word_a, rest_a)), Some((word_b, rest_b))) =
        (a.split_first_chunk(), b.split_first_chunk())
        && u64::from_le_bytes(*word_a) == u64::from_le_bytes(*word_b)
    {
        (a, b) = (rest_a, rest_b);
    }
    (a, b)
}
