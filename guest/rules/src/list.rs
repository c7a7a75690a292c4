//! A serialized list of byte strings with constant-time access: `len + 1` offsets, then the items.

const WORD: usize = size_of::<u32>();

pub fn encode(items: &[Vec<u8>]) -> Vec<u8> {
    let mut offset = (items.len() + 1) * WORD;
    let mut bytes = encode_number(offset);
    for item in items {
        offset += item.len();
        bytes.extend_from_slice(&encode_number(offset));
    }
    for item in items {
        bytes.extend_from_slice(item);
    }
    bytes
}

pub fn encode_number(number: usize) -> Vec<u8> {
    (number as u32).to_le_bytes().to_vec()
}

/// Decodes the number at the start of `bytes`.
// Components are optimised for size, so the functions that every lookup repeats are inlined explicitly.
#[inline(always)]
pub fn number(bytes: &[u8]) -> usize {
    let [a, b, c, d, ..] = *bytes else { unreachable!("truncated table") };
    u32::from_le_bytes([a, b, c, d]) as usize
}

/// A view of the output of [`encode`].
#[derive(Clone, Copy)]
pub struct List<'a>(pub &'a [u8]);

impl<'a> List<'a> {
    #[inline(always)]
    pub fn len(self) -> usize {
        number(self.0) / WORD - 1
    }

    #[inline(always)]
    pub fn get(self, index: usize) -> &'a [u8] {
        let offsets = &self.0[index * WORD..];
        &self.0[number(offsets)..number(&offsets[WORD..])]
    }

    pub fn iter(self) -> impl Iterator<Item = &'a [u8]> {
        (0..self.len()).map(move |index| self.get(index))
    }

    pub fn text(self, index: usize) -> &'a str {
        str::from_utf8(self.get(index)).unwrap_or_default()
    }
}
