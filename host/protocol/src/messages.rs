//! Finds message boundaries in a stored JSON stream without parsing it. Input may be split anywhere.
//!
//! Each message ends with a comma. All but the first message of an append start with `SAME_APPEND`.

/// Precedes each message that is not the first of its append.
pub(crate) const SAME_APPEND: u8 = b'\n';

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

#[cfg(test)]
mod tests {
    use super::*;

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
