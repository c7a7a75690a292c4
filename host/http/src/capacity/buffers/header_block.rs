//! Follows the frames of an HTTP/2 connection, to tell whether a header block has begun and not ended. Pure.
//!
//! h2 keeps such a block in memory, and shows it to us only when it is complete.

const PREFACE_LENGTH: usize = 24;
const FRAME_HEADER_LENGTH: usize = 9;

const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_HEADERS: u8 = 0x4;

/// The position in a connection's input.
pub(crate) struct HeaderBlocks {
    /// The bytes before the next frame header.
    to_skip: usize,
    header: [u8; FRAME_HEADER_LENGTH],
    header_length: usize,
    /// Whether the last frame with headers has announced another.
    continues: bool,
    /// Whether the frame being skipped is the last of a block of several.
    is_ending: bool,
}

impl HeaderBlocks {
    /// Continues after this many bytes of the connection, which must all belong to its preface.
    pub(crate) fn after(length: usize) -> HeaderBlocks {
        HeaderBlocks {
            to_skip: PREFACE_LENGTH.saturating_sub(length),
            header: [0; FRAME_HEADER_LENGTH],
            header_length: 0,
            continues: false,
            is_ending: false,
        }
    }

    /// Whether a block of several frames is incomplete. A single frame stays in the connection's own buffer.
    pub(crate) fn is_open(&self) -> bool {
        self.continues || (self.is_ending && self.to_skip > 0)
    }

    pub(crate) fn follow(&mut self, mut input: &[u8]) {
        while !input.is_empty() {
            let length = if self.to_skip > 0 { self.skip(input.len()) } else { self.read_header(input) };
            input = &input[length..];
        }
    }

    fn skip(&mut self, available: usize) -> usize {
        let length = self.to_skip.min(available);
        self.to_skip -= length;
        length
    }

    fn read_header(&mut self, input: &[u8]) -> usize {
        let length = input.len().min(FRAME_HEADER_LENGTH - self.header_length);
        self.header[self.header_length..][..length].copy_from_slice(&input[..length]);
        self.header_length += length;

        if self.header_length == FRAME_HEADER_LENGTH {
            let [high, middle, low, kind, flags, ..] = self.header;
            self.header_length = 0;
            self.to_skip = u32::from_be_bytes([0, high, middle, low]) as usize;
            self.is_ending = kind == CONTINUATION;
            self.continues = matches!(kind, HEADERS | CONTINUATION) && flags & END_HEADERS == 0;
        }
        length
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, length: u8) -> Vec<u8> {
        [vec![0, 0, length, kind, flags, 0, 0, 0, 1], vec![HEADERS; length.into()]].concat()
    }

    #[test]
    fn a_block_is_open_from_its_first_frame_to_its_last_byte() {
        let before = [vec![b'P'; PREFACE_LENGTH], frame(HEADERS, END_HEADERS, 20), frame(0, 0, 30)].concat();
        let block =
            [frame(HEADERS, 0, 10), frame(CONTINUATION, 0, 0), frame(CONTINUATION, END_HEADERS, 5)].concat();
        let input = [&before[..], &block, &frame(0, 0, 3)].concat();
        let open = before.len() + FRAME_HEADER_LENGTH..before.len() + block.len();

        for size in 1..input.len() {
            let mut blocks = HeaderBlocks::after(0);
            let mut position = 0;
            for piece in input.chunks(size) {
                blocks.follow(piece);
                position += piece.len();
                assert_eq!(blocks.is_open(), open.contains(&position), "at {position} in pieces of {size}");
            }
        }
    }
}
