//! A change of a prefix's labels, and its limits. Apply checks them, so other limits need a new cluster version.

use super::tree::Entry;
use super::{StreamLabels, depth, size};
use crate::apply::MAX_NAME;
use crate::canonical::canonical_name;
use crate::command::Rejection;
use crate::state::State;
use crate::view::View;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Size limit of a label's key, in bytes.
pub const MAX_LABEL_KEY: usize = 63;
/// Size limit of a label's value, in bytes.
pub const MAX_LABEL_VALUE: usize = 128;
/// Maximum number of labels on one prefix.
pub const MAX_PREFIX_LABELS: usize = 32;
/// Maximum number of segments in a prefix with labels.
pub const MAX_LABEL_DEPTH: usize = 16;
/// Maximum number of prefixes with labels.
pub const MAX_LABELLED_PREFIXES: usize = 500_000;
/// Size limit of all those prefixes and their labels, in bytes.
pub const MAX_LABEL_BYTES: usize = 64 << 20;

/// Sets and removes labels of one prefix. Its other labels stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelChange {
    /// A canonical path without a trailing slash. The root is empty.
    pub prefix: String,
    /// The new values.
    pub set: BTreeMap<String, String>,
    /// The keys to remove, if the prefix has them.
    pub remove: BTreeSet<String>,
}

impl LabelChange {
    /// Checks what does not depend on the state. The error is a message for users.
    pub fn check(&self) -> Result<(), String> {
        check_prefix(&self.prefix)?;
        if self.set.len().max(self.remove.len()) > MAX_PREFIX_LABELS {
            return Err(format!("a prefix can have at most {MAX_PREFIX_LABELS} labels"));
        }

        for (key, value) in &self.set {
            check_label(key, value)?;
        }
        for key in &self.remove {
            check_key(key)?;
            if self.set.contains_key(key) {
                return Err(format!("label `{key}` is both set and removed: choose one"));
            }
        }
        Ok(())
    }
}

fn check_prefix(prefix: &str) -> Result<(), String> {
    if prefix.len() > MAX_NAME {
        return Err(format!("the prefix has more than {MAX_NAME} bytes"));
    }
    if depth(prefix) > MAX_LABEL_DEPTH {
        return Err(format!("a prefix with labels can have at most {MAX_LABEL_DEPTH} segments"));
    }

    let is_path = prefix.is_empty() || prefix.starts_with('/');
    if !is_path || prefix.ends_with('/') || canonical_name(prefix) != prefix {
        return Err("the prefix must be a canonical path that ends with a whole segment".to_owned());
    }
    Ok(())
}

fn check_key(key: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._/-".contains(&byte);
    if (1..=MAX_LABEL_KEY).contains(&key.len()) && key.bytes().all(is_allowed) {
        return Ok(());
    }

    let shown = &key[..key.floor_char_boundary(MAX_LABEL_KEY + 1)];
    Err(format!(
        "invalid label key {shown:?}: use 1 to {MAX_LABEL_KEY} ASCII letters, digits, `.`, `_`, `/` or `-`"
    ))
}

/// Checks a label of a prefix. The error is a message for users.
pub fn check_label(key: &str, value: &str) -> Result<(), String> {
    check_key(key)?;
    if value.is_empty() {
        return Err(format!("label `{key}` has no value: give it one, or remove the label"));
    }
    if value.len() > MAX_LABEL_VALUE {
        return Err(format!("the value of label `{key}` has more than {MAX_LABEL_VALUE} bytes"));
    }
    if value.contains(char::is_control) {
        return Err(format!("the value of label `{key}` has a control character"));
    }

    // A rule would silently miss these, although they are printed like the labels that were meant.
    if value.trim() != value {
        return Err(format!("the value of label `{key}` begins or ends with a space: remove it"));
    }
    if value.split_whitespace().skip(1).any(|word| word.contains('=')) {
        return Err(format!(
            "the value of label `{key}` looks like further labels: give each one separately"
        ));
    }
    Ok(())
}

impl State {
    /// A view after the change, or the rejection that it would get. It must only be used for planning.
    pub fn with_labels(&self, change: &LabelChange) -> Result<View, Rejection> {
        let mut state = self.clone();
        if let Some(labels) = self.changed_labels(change)? {
            state.put_labels(self.index, &change.prefix, &labels);
        }
        Ok(state.view())
    }

    /// The prefix's labels after the change, or `None` if they stay the same.
    pub(crate) fn changed_labels(&self, change: &LabelChange) -> Result<Option<StreamLabels>, Rejection> {
        change.check().map_err(Rejection::Invalid)?;

        let LabelChange { prefix, set, remove } = change;
        let old = self.prefix_labels(prefix);
        let kept = old.iter().filter(|(key, _)| !remove.contains(*key));
        let added = set.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let labels = StreamLabels::from_iter(kept.chain(added));
        if labels == old {
            return Ok(None);
        }

        self.check_room(prefix, &old, &labels).map_err(Rejection::TooLarge)?;
        Ok(Some(labels))
    }

    pub(crate) fn put_labels(&mut self, index: u64, prefix: &str, labels: &StreamLabels) {
        self.labels.put(Entry { prefix, labels: labels.as_str(), changed: index });
    }

    fn check_room(&self, prefix: &str, old: &StreamLabels, new: &StreamLabels) -> Result<(), String> {
        if new.iter().count() > MAX_PREFIX_LABELS {
            return Err(format!("a prefix can have at most {MAX_PREFIX_LABELS} labels: remove some"));
        }
        if old.is_empty() && self.labelled_prefix_count() >= MAX_LABELLED_PREFIXES {
            return Err(format!("{MAX_LABELLED_PREFIXES} prefixes have labels: remove those of some"));
        }
        if self.labels.bytes - size(prefix, old.as_str()) + size(prefix, new.as_str()) > MAX_LABEL_BYTES {
            return Err(format!(
                "all labels would take more than {} MiB: remove some",
                MAX_LABEL_BYTES >> 20
            ));
        }
        Ok(())
    }
}
