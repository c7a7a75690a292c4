//! Fixed-width hex digits for response headers, where `fmt` is measurably slow.

/// The last `N` lower-case hex digits of `value`. `N` is at most 16.
pub fn digits<const N: usize>(value: u64) -> [u8; N] {
    std::array::from_fn(|index| b"0123456789abcdef"[(value >> (4 * (N - 1 - index))) as usize & 0xf])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_padded_and_most_significant_first() {
        assert_eq!(&digits(0x0123_4567_89ab_cdef), b"0123456789abcdef");
        assert_eq!(&digits(0xf0), b"000000f0");
    }
}
