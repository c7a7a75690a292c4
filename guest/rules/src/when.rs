//! The `when` key, which limits a rule to the streams with certain labels.
//!
//! The conditions of a section are indexed by label, so the fuel of a lookup does not grow with the number of rules.

use crate::document::{Result, Value};
use crate::list::{self, List};
use crate::ranges::{self, Range};
use crate::{bits, selector};
use headwater_policy_sdk::v3::StreamLabels;
use headwater_policy_sdk::v3::report::Condition;

// These bound the size of an index, and the fuel of a lookup.
const MAX_RULES: usize = 128;
const MAX_KEYS: usize = 8;
/// The host's limit.
const MAX_VALUE_BYTES: usize = 128;
/// Bounds the fuel of the checks.
const MAX_COMBINATIONS: usize = 256;

// The fields of an entry of the index.
const KEY: usize = 0;
/// The rules that have a condition on the key.
const CONDITIONAL: usize = 1;
/// A map from values to the rules that accept them.
const ACCEPTING: usize = 2;

/// The conditions of a section's rules so far.
#[derive(Default)]
pub struct Index {
    rules: usize,
    entries: Vec<Entry>,
}

#[derive(Default)]
struct Entry {
    key: Vec<u8>,
    conditional: Vec<u8>,
    accepting: Vec<(Range, usize)>,
}

impl Index {
    /// Adds the `when` of a rule, and returns it as a selector.
    pub fn add(&mut self, when: Option<Value>, rule: usize) -> Result<Vec<u8>> {
        let compiled = selector::compile(when)?;
        let Some(when) = when else { return Ok(compiled) };
        if List(&compiled).len() == 0 {
            return Err(when.must("have at least one label"));
        }

        self.rules += 1;
        if self.rules > MAX_RULES {
            return Err(when.error(&format!("more than {MAX_RULES} rules of one kind have a `when`")));
        }

        for term in List(&compiled).iter().map(List) {
            let entry = self.entry(term.get(0));
            bits::add(&mut entry.conditional, rule);
            for value in term.iter().skip(1) {
                if value.is_empty() || value.len() > MAX_VALUE_BYTES || value.iter().any(u8::is_ascii_control)
                {
                    return Err(when.must(&format!(
                        "have values that a label can have: 1 to {MAX_VALUE_BYTES} bytes without control characters"
                    )));
                }
                entry.accepting.push((value.to_vec()..[value, &[0]].concat(), rule));
            }
        }
        if self.entries.len() > MAX_KEYS {
            return Err(
                when.error(&format!("the rules of one kind name more than {MAX_KEYS} labels in `when`"))
            );
        }
        Ok(compiled)
    }

    fn entry(&mut self, key: &[u8]) -> &mut Entry {
        let position = self.entries.iter().position(|entry| entry.key == key).unwrap_or_else(|| {
            self.entries.push(Entry { key: key.to_vec(), ..Entry::default() });
            self.entries.len() - 1
        });
        &mut self.entries[position]
    }

    pub fn encode(self) -> Vec<u8> {
        let encode = |entry: Entry| {
            list::encode(&[entry.key, entry.conditional, ranges::encode(&entry.accepting, &bits::add)])
        };
        list::encode(&Vec::from_iter(self.entries.into_iter().map(encode)))
    }
}

/// The keys in the result of [`Index::encode`].
pub fn keys(index: &[u8]) -> Vec<String> {
    List(index).iter().map(|entry| List(entry).text(KEY).to_owned()).collect()
}

/// The rules whose `when` a stream does not meet.
pub struct Unmet(Vec<u8>);

impl Unmet {
    pub fn by(labels: &StreamLabels, index: &[u8]) -> Unmet {
        let mut unmet = Vec::new();
        for entry in List(index).iter().map(List) {
            let conditional = entry.get(CONDITIONAL);
            let accepting = match selector::value_of(labels, entry.get(KEY)) {
                Some(value) => ranges::get(entry.get(ACCEPTING), value.as_bytes()),
                None => &[],
            };

            unmet.resize(unmet.len().max(conditional.len()), 0);
            for (byte, rules) in conditional.iter().enumerate() {
                unmet[byte] |= rules & !bits::byte(accepting, byte);
            }
        }
        Unmet(unmet)
    }

    pub fn contains(&self, rule: usize) -> bool {
        self.byte(rule / 8) & (1 << (rule % 8)) != 0
    }

    /// One byte of the bit set.
    #[inline(always)]
    pub fn byte(&self, index: usize) -> u8 {
        bits::byte(&self.0, index)
    }
}

/// Decodes the result of [`Index::add`].
pub fn conditions(when: List) -> Vec<Condition> {
    let decode = |term: List| Condition {
        key: term.text(0).to_owned(),
        values: (1..term.len()).map(|index| term.text(index).to_owned()).collect(),
    };
    when.iter().map(List).map(decode).collect()
}

/// The conditions that a stream meets if it meets both. `None` if no stream can.
pub fn both(first: &[Condition], second: &[Condition]) -> Option<Vec<Condition>> {
    let mut both = first.to_vec();
    for condition in second {
        match both.iter_mut().find(|own| own.key == condition.key) {
            Some(own) => own.values.retain(|value| condition.values.contains(value)),
            None => both.push(condition.clone()),
        }
    }
    both.iter().all(|condition| !condition.values.is_empty()).then_some(both)
}

/// Whether every stream that meets `narrow` also meets `wide`.
pub fn implies(narrow: &[Condition], wide: &[Condition]) -> bool {
    wide.iter().all(|condition| {
        let own = narrow.iter().find(|own| own.key == condition.key);
        own.is_some_and(|own| own.values.iter().all(|value| condition.values.contains(value)))
    })
}

/// The smallest sets of labels that meet the conditions. They stand for all such streams, because another label can
/// only make more rules match.
pub fn examples(conditions: &[Condition]) -> impl Iterator<Item = StreamLabels> {
    let count: usize = conditions.iter().map(|condition| condition.values.len()).product();
    (0..count.min(MAX_COMBINATIONS)).map(move |mut number| {
        let mut labels = Vec::new();
        for Condition { key, values } in conditions {
            labels.push((key.as_str(), values[number % values.len()].as_str()));
            number /= values.len();
        }
        StreamLabels::from_iter(labels)
    })
}

/// Whether [`examples`] lists every combination of the values.
pub fn has_all_examples(conditions: &[Condition]) -> bool {
    conditions.iter().map(|condition| condition.values.len()).product::<usize>() <= MAX_COMBINATIONS
}
