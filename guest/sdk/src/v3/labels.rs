//! The labels that a stream has from its prefixes.

use super::cluster::{self, Label};

/// The stream labels that a configuration reads, up to 64 for each decision. They need cluster version 23.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelKeys {
    /// The keys for [`Policy::place_by_labels`](super::Policy::place_by_labels).
    pub place: Vec<String>,
    /// The keys for [`Policy::route_by_labels`](super::Policy::route_by_labels).
    pub route: Vec<String>,
}

impl LabelKeys {
    /// Asks for these keys in placement and in routing.
    pub fn new(place: &[&str], route: &[&str]) -> Self {
        let owned = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect();
        Self { place: owned(place), route: owned(route) }
    }
}

/// Those of a stream's labels that the policy asked for in its [`LabelKeys`].
///
/// ```
/// # use headwater_policy_sdk::v3::StreamLabels;
/// let labels = StreamLabels::from([("plan", "pro")]);
/// assert_eq!(labels.get("plan"), Some("pro"));
/// assert_eq!(labels.get("region"), None);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamLabels(pub(super) Vec<Label>);

impl StreamLabels {
    /// Returns the value of a label.
    pub fn get(&self, key: &str) -> Option<&str> {
        cluster::label(&self.0, key)
    }

    /// Returns the keys and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|label| (label.key.as_str(), label.value.as_str()))
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for StreamLabels {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        Self(pairs.into_iter().map(|(key, value)| Label { key: key.into(), value: value.into() }).collect())
    }
}

impl<const N: usize> From<[(&str, &str); N]> for StreamLabels {
    fn from(pairs: [(&str, &str); N]) -> Self {
        Self::from_iter(pairs)
    }
}
