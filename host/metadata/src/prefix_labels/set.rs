//! A set of labels.

use crate::digest::sha256;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

/// Follows each key and each value. Neither may contain it.
const TERMINATOR: char = '\0';

/// The labels of a stream or a prefix. They are a part of a shared string, so they are cheap to clone and compare.
#[derive(Clone, Default)]
pub struct StreamLabels {
    text: Arc<str>,
    range: Range<u32>,
}

/// The keys and values in the text of a [`StreamLabels`].
pub(super) fn keys_and_values(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut parts = text.split_terminator(TERMINATOR);
    std::iter::from_fn(move || Some((parts.next()?, parts.next()?)))
}

/// Cuts the text of a [`StreamLabels`] after each label.
pub(super) fn split_labels(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (end, _) = text.match_indices(TERMINATOR).nth(1)?;
        let (label, rest) = text.split_at(end + 1);
        text = rest;
        Some(label)
    })
}

impl StreamLabels {
    /// The labels whose text is at `range`.
    pub(super) fn within(text: Arc<str>, range: Range<u32>) -> StreamLabels {
        StreamLabels { text, range }
    }

    fn from_text(text: String) -> StreamLabels {
        let range = 0..text.len() as u32;
        StreamLabels { text: text.into(), range }
    }

    /// Whether there is no label.
    pub fn is_empty(&self) -> bool {
        self.range.is_empty()
    }

    /// The keys and values, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        keys_and_values(self.as_str())
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(found, _)| *found == key).map(|(_, value)| value)
    }

    /// An opaque text that is equal for equal labels.
    pub fn as_str(&self) -> &str {
        &self.text[self.range.start as usize..self.range.end as usize]
    }

    /// A copy as a map.
    pub fn to_map(&self) -> BTreeMap<String, String> {
        self.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Identifies the labels in commands and approvals. It is 0 if there are none, as in earlier versions.
    pub(crate) fn fingerprint(&self) -> u64 {
        if self.is_empty() {
            return 0;
        }

        let digest = sha256(self.as_str().as_bytes());
        u64::from_le_bytes(digest.0.as_chunks::<8>().0[0])
    }
}

/// The last value of a key wins. It does not [check](crate::check_label) them.
impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for StreamLabels {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(labels: I) -> StreamLabels {
        let labels = Vec::from_iter(labels);
        let mut sorted = BTreeMap::new();
        for (key, value) in &labels {
            sorted.insert(key.as_ref(), value.as_ref());
        }

        let mut text = String::new();
        for part in sorted.into_iter().flat_map(<[&str; 2]>::from) {
            text.push_str(part);
            text.push(TERMINATOR);
        }
        StreamLabels::from_text(text)
    }
}

impl PartialEq for StreamLabels {
    fn eq(&self, other: &StreamLabels) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for StreamLabels {}

impl PartialOrd for StreamLabels {
    fn partial_cmp(&self, other: &StreamLabels) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for StreamLabels {
    fn cmp(&self, other: &StreamLabels) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl Hash for StreamLabels {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl Serialize for StreamLabels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for StreamLabels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<StreamLabels, D::Error> {
        String::deserialize(deserializer).map(StreamLabels::from_text)
    }
}

impl fmt::Debug for StreamLabels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StreamLabels").field(&self.as_str()).finish()
    }
}

impl fmt::Display for StreamLabels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (key, value) in self.iter() {
            write!(f, "{separator}{key}={value}")?;
            separator = " ";
        }
        Ok(())
    }
}
