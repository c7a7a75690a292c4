//! Calls the optional interface `headwater:extras/stream-labels`.

use crate::bindings::labels::{WithLabels, stream_labels as wit};
use crate::engine::Guest;
use crate::program::Program;
use headwater_node_metadata::{StreamLabels, check_label};
use wasmtime::Store;

const MAX_KEYS: usize = 64;
/// Additional fuel for each key, so that a stream with many labels does not make the policy fail.
const FUEL_PER_KEY: u64 = 10_000;

/// The stream labels that a configuration reads. The keys are sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelKeys {
    /// Those of placement.
    pub place: Vec<String>,
    /// Those of routing.
    pub route: Vec<String>,
}

impl LabelKeys {
    /// Whether it reads none.
    pub fn is_empty(&self) -> bool {
        self.place.is_empty() && self.route.is_empty()
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        for keys in [&self.place, &self.route] {
            if keys.len() > MAX_KEYS {
                return Err(format!(
                    "the policy reads {} stream labels, but the limit is {MAX_KEYS}",
                    keys.len()
                ));
            }
            for key in keys {
                check_label(key, "value")
                    .map_err(|error| format!("the policy reads a stream label that cannot exist: {error}"))?;
            }
        }
        Ok(())
    }
}

/// The keys that an accepted configuration reads.
pub(crate) fn wanted(
    store: &mut Store<Guest>,
    export: &WithLabels,
    text: &str,
) -> wasmtime::Result<LabelKeys> {
    let wit::Keys { mut place, mut route } =
        export.headwater_extras_stream_labels().call_wants(store, text)?;
    for keys in [&mut place, &mut route] {
        keys.sort();
        keys.dedup();
    }
    Ok(LabelKeys { place, route })
}

/// The labels that have one of `keys`.
pub(crate) fn select<'a>(
    labels: &'a StreamLabels,
    keys: &'a [String],
) -> impl Iterator<Item = (&'a str, &'a str)> {
    keys.iter().filter_map(|key| Some((key.as_str(), labels.get(key)?)))
}

/// The fuel that a call gets for these keys.
pub(crate) fn fuel(keys: &[String]) -> u64 {
    FUEL_PER_KEY * keys.len() as u64
}

/// Hands the labels that have one of `keys` to the instance in `store`.
pub(crate) fn set(
    program: &Program,
    store: &mut Store<Guest>,
    keys: &[String],
    labels: &StreamLabels,
) -> wasmtime::Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let Some(export) = program.linked().stream_labels(store)? else { return Ok(()) };

    let label = |(key, value): (&str, &str)| wit::Label { key: key.to_owned(), value: value.to_owned() };
    let labels = Vec::from_iter(select(labels, keys).map(label));
    export.headwater_extras_stream_labels().call_set_labels(store, &labels)
}
