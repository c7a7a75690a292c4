//! A set of labels.

use crate::digest::sha256;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Follows each key and each value. Neither may contain it.
const TERMINATOR: char = '\0';

/// The labels of a stream or a prefix. They are one shared string, so they are small, and cheap to clone and compare.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StreamLabels(Arc<str>);

impl StreamLabels {
    /// Whether there is no label.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys and values, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut parts = self.0.split_terminator(TERMINATOR);
        std::iter::from_fn(move || Some((parts.next()?, parts.next()?)))
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(found, _)| *found == key).map(|(_, value)| value)
    }

    /// An opaque text that is equal for equal labels.
    pub fn as_str(&self) -> &str {
        &self.0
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

        let digest = sha256(self.0.as_bytes());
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
        StreamLabels(text.into())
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
