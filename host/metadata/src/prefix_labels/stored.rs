//! The stored form of the table. Each flush writes all of it and the engine caches it, so it is kept small.
//!
//! It is a record for each prefix, in order. The *parts* of a record are the prefix and each label. Neighbours are
//! alike, so a part omits the bytes with which the same part of the previous record begins.

use super::PrefixLabels;
use super::set::split_labels;
use super::tree::Entry;
use crate::snapshot::DecodeError;
use bytes::Bytes;

/// The log index of the last change, and for each part the number of omitted bytes and the rest.
type Record<'a> = (u64, Vec<(usize, &'a str)>);

impl PrefixLabels {
    /// Empty if the table is.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out: Vec<u8> = Vec::new();
        let mut previous: Vec<&str> = Vec::new();
        for labelled in self.tree.starting_at("") {
            let Entry { prefix, labels, changed } = labelled.entry();
            let parts = Vec::from_iter(std::iter::once(prefix).chain(split_labels(labels)));
            let earlier = previous.iter().copied().chain(std::iter::repeat(""));
            let shortened = parts.iter().zip(earlier).map(|(part, earlier)| shorten(part, earlier));

            let record: Record<'_> = (changed, shortened.collect());
            postcard::to_extend(&record, &mut out).expect("serializing to memory cannot fail");
            previous = parts;
        }
        out.into()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Result<PrefixLabels, DecodeError> {
        let mut table = PrefixLabels::new();
        let mut parts: Vec<String> = Vec::new();
        while !bytes.is_empty() {
            let (record, rest) = postcard::take_from_bytes::<Record<'_>>(bytes).map_err(|_| malformed())?;
            let (changed, shortened) = record;
            bytes = rest;

            parts.resize(shortened.len(), String::new());
            for (part, (omitted, ending)) in parts.iter_mut().zip(shortened) {
                if !part.is_char_boundary(omitted) {
                    return Err(malformed());
                }
                part.truncate(omitted);
                part.push_str(ending);
            }

            let (prefix, labels) = parts.split_first().ok_or_else(malformed)?;
            table.put(Entry { prefix, labels: &labels.concat(), changed });
        }
        Ok(table)
    }
}

fn shorten<'a>(part: &'a str, earlier: &str) -> (usize, &'a str) {
    let common = part.bytes().zip(earlier.bytes()).take_while(|(own, other)| own == other).count();
    let omitted = part.floor_char_boundary(common);
    (omitted, &part[omitted..])
}

fn malformed() -> DecodeError {
    DecodeError::Malformed("the labels of a prefix cannot be decoded".to_owned())
}
