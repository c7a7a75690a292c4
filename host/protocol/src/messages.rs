//! Finds message boundaries in a stored JSON stream without parsing it. Input may be split anywhere.
//!
//! Each message ends with a comma. All but the first message of an append start with `SAME_APPEND`.

/// Precedes each message that is not the first of its append.
pub(crate) const SAME_APPEND: u8 = b'\n';

/// Bytes that are scanned at once, as the bits of a `u64`.
const BLOCK: usize = 64;

/// Tracks nesting and strings in JSON bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// The number of open brackets.
    pub depth: usize,
    in_string: bool,
    escaped: bool,
}

impl Scan {
    /// Consumes one byte.
    pub fn step(&mut self, byte: u8) {
        if self.in_string {
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' => self.escaped = true,
                b'"' => self.in_string = false,
                _ => {}
            }
            return;
        }
        match byte {
            b'"' => self.in_string = true,
            b'[' | b'{' => self.depth += 1,
            b']' | b'}' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }
}

/// Finds message boundaries in a JSON stream that arrives in pieces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Boundaries {
    scan: Scan,
    /// The last byte ended a message.
    ended: bool,
}

/// The result of [`Boundaries::skip`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skipped {
    /// The last skipped message ends at this index.
    To(usize),
    /// The append has too few messages.
    Short,
    /// More bytes are needed.
    More,
}

impl Boundaries {
    /// Returns the length up to and including the last message-ending comma in `piece`.
    pub(crate) fn last_end(&mut self, piece: &[u8]) -> Option<usize> {
        let (blocks, rest) = piece.as_chunks::<BLOCK>();
        let mut end = None;
        for (index, block) in blocks.iter().enumerate() {
            end = self.last_end_in_block(block).map(|at| index * BLOCK + at).or(end);
        }
        self.last_end_by_byte(rest).map(|at| blocks.len() * BLOCK + at).or(end)
    }

    /// Visits only the commas and brackets outside strings.
    fn last_end_in_block(&mut self, block: &[u8; BLOCK]) -> Option<usize> {
        let quotes = positions(block, |byte| byte == b'"');
        let has_backslash = block.iter().fold(false, |found, byte| found | (*byte == b'\\'));
        let backslashes = if has_backslash { positions(block, |byte| byte == b'\\') } else { 0 };
        // An escape matters only before a quote, which the next block may begin with.
        if self.scan.escaped || backslashes & (quotes >> 1 | 1 << (BLOCK - 1)) != 0 {
            return self.last_end_by_byte(block);
        }

        // Each quote flips all later bits.
        let flipped = [1, 2, 4, 8, 16, 32].iter().fold(quotes, |bits, shift| bits ^ (bits << shift));
        let in_string = if self.scan.in_string { !flipped } else { flipped };
        self.scan.in_string = in_string >> (BLOCK - 1) == 1;

        // Square brackets and braces differ in one bit.
        let opens = |byte: u8| byte | 0x20 == b'{';
        let closes = |byte: u8| byte | 0x20 == b'}';
        let mut marks = positions(block, |byte| (byte == b',') | opens(byte) | closes(byte)) & !in_string;
        let mut depth = self.scan.depth;
        let mut end = 0;
        while marks != 0 {
            let at = marks.trailing_zeros() as usize;
            let byte = block[at];
            depth = (depth + usize::from(opens(byte))).saturating_sub(usize::from(closes(byte)));
            end = std::hint::select_unpredictable((byte == b',') & (depth == 0), at + 1, end);
            marks &= marks - 1;
        }
        self.scan.depth = depth;
        (end > 0).then_some(end)
    }

    fn last_end_by_byte(&mut self, piece: &[u8]) -> Option<usize> {
        let mut end = None;
        for (at, byte) in piece.iter().enumerate() {
            if self.ends(*byte) {
                end = Some(at + 1);
            }
        }
        end
    }

    /// Returns the length up to and including the first message-ending comma in `piece`, and stops there.
    pub fn first_end(&mut self, piece: &[u8]) -> Option<usize> {
        piece.iter().position(|byte| self.ends(*byte)).map(|at| at + 1)
    }

    /// Skips `count` more messages of the current append, decrementing `count` for each.
    pub fn skip(&mut self, piece: &[u8], count: &mut u64) -> Skipped {
        for (at, byte) in piece.iter().enumerate() {
            if std::mem::take(&mut self.ended) && *byte != SAME_APPEND {
                return Skipped::Short;
            }
            if self.ends(*byte) {
                self.ended = true;
                *count = count.saturating_sub(1);
                if *count == 0 {
                    return Skipped::To(at + 1);
                }
            }
        }
        Skipped::More
    }

    /// Whether this byte is the comma after a message.
    fn ends(&mut self, byte: u8) -> bool {
        self.scan.step(byte);
        byte == b',' && self.scan.depth == 0 && !self.scan.in_string
    }
}

/// One bit for each byte that matches, the first byte lowest. Written so that the compiler vectorises it.
#[inline]
fn positions(block: &[u8; BLOCK], matches: impl Fn(u8) -> bool) -> u64 {
    /// Multiplying by this gathers the lowest bits of eight bytes in the highest byte.
    const GATHER: u64 = 0x0102_0408_1020_4080;

    let flags = block.map(|byte| u8::from(matches(byte)));
    let mut bits = 0;
    for (index, word) in flags.as_chunks().0.iter().enumerate() {
        bits |= (u64::from_le_bytes(*word).wrapping_mul(GATHER) >> 56) << (8 * index);
    }
    bits
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_scan_by_blocks_equals_a_scan_by_bytes(
            pieces in proptest::collection::vec(r#"([a;=|\n\u{e9},"\[\]{}]{0,40}\\{0,3}){0,12}"#, 1..4),
        ) {
            let mut by_blocks = Boundaries::default();
            let mut by_bytes = Boundaries::default();
            for piece in pieces.iter().map(String::as_bytes) {
                assert_eq!(by_blocks.last_end(piece), by_bytes.last_end_by_byte(piece));
                assert_eq!(by_blocks, by_bytes);
            }
        }
    }

    #[test]
    fn an_escape_can_be_at_any_place_in_a_block() {
        for string in [r#""\",""#, r#""\\""#, r#""\\\",\n,""#] {
            for padding in 0..2 * BLOCK {
                let message = format!("{}{string},", " ".repeat(padding));
                let stored = format!("{message}\"{}", ",".repeat(2 * BLOCK));
                assert_eq!(
                    Boundaries::default().last_end(stored.as_bytes()),
                    Some(message.len()),
                    "{stored}"
                );
            }
        }
    }

    #[test]
    fn counts_messages_across_pieces() {
        let stored = b"{\"a\":[1,2]},\n\"x,\\\",y\",\n3,4,";
        let ends = [Skipped::To(12), Skipped::To(22), Skipped::To(25), Skipped::Short];
        for (wanted, expected) in (1..).zip(ends) {
            for cut in 0..=stored.len() {
                let mut boundaries = Boundaries::default();
                let mut left = wanted;
                let skipped = match boundaries.skip(&stored[..cut], &mut left) {
                    Skipped::More => match boundaries.skip(&stored[cut..], &mut left) {
                        Skipped::To(end) => Skipped::To(cut + end),
                        other => other,
                    },
                    first => first,
                };
                assert_eq!(skipped, expected, "{wanted} messages, cut at {cut}");
            }
        }
        assert_eq!(Boundaries::default().skip(b"1,", &mut 2), Skipped::More, "at the tail");
    }
}
