//! A gzip stream (RFC 1952) whose parts are compressed or merely stored. Pure.

use crc_fast::{CrcAlgorithm, Digest};
use sirocco::Format;
use sirocco::deflate::{Encoder, Flush, Level, TABLES_LEN, compress_bound};

/// Deflate, without a name, a time or an operating system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// Room for the empty block that ends a part, or for the trailer.
const END_BYTES: usize = 16;

pub(crate) struct Gzip {
    tables: Vec<u16>,
    checksum: Digest,
    /// Of the input, modulo 2^32.
    length: u32,
    has_begun: bool,
}

impl Gzip {
    pub(super) fn new() -> Gzip {
        let checksum = Digest::new(CrcAlgorithm::Crc32IsoHdlc);
        Gzip { tables: vec![0; TABLES_LEN], checksum, length: 0, has_begun: false }
    }

    /// Encodes all of `input`. Each part ends on a byte boundary and refers to no other, so their levels may differ.
    pub(super) fn encode(&mut self, input: &[u8], level: Level, is_last: bool) -> Vec<u8> {
        let room = compress_bound(Format::Deflate, input.len()) + END_BYTES;
        let mut output = Vec::with_capacity(HEADER.len() + room);
        if !std::mem::replace(&mut self.has_begun, true) {
            output.extend(HEADER);
        }

        let mut encoder = Encoder::with_tables(Format::Deflate, level, &mut self.tables[..]);
        let flush = if is_last { Flush::Finish } else { Flush::Sync };
        let mut is_full = true;
        while is_full {
            let start = output.len();
            output.resize(start + room, 0);
            let progress = encoder.compress(input, &mut output[start..], flush);
            let end = start + progress.output.len();
            is_full = progress.full;
            output.truncate(end);
        }

        self.checksum.update(input);
        self.length = self.length.wrapping_add(input.len() as u32);
        if is_last {
            output.extend((self.checksum.finalize() as u32).to_le_bytes());
            output.extend(self.length.to_le_bytes());
        }
        output
    }
}
