//! The table against a plain map, its stored form and its limits.

use super::*;
use crate::command::Rejection;
use proptest::prelude::*;
use std::collections::BTreeMap;

type Model = BTreeMap<String, (StreamLabels, u64)>;

fn assert_holds(table: &PrefixLabels, model: &Model, probe: &str) {
    let read = |labelled: Labelled<'_>| (labelled.labels(), labelled.entry().changed);
    let listed = |first: &str| {
        Vec::from_iter(table.tree.starting_at(first).map(|it| (it.entry().prefix.to_owned(), read(it))))
    };
    for first in ["", probe] {
        let expected = model.clone().split_off(first);
        assert_eq!(listed(first), Vec::from_iter(expected));
    }

    for prefix in model.keys().map(String::as_str).chain([probe]) {
        assert_eq!(table.tree.get(prefix).map(read).as_ref(), model.get(prefix));
    }

    let bytes: usize = model.iter().map(|(prefix, (labels, _))| size(prefix, labels.as_str())).sum();
    assert_eq!((table.len, table.bytes), (model.len(), bytes));
    assert_eq!(table.sums(), table.recomputed());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    /// `ä` and `ö` begin with the same byte.
    #[test]
    fn the_table_its_clones_and_its_stored_form_equal_a_map(
        changes in proptest::collection::vec(("(/[aäö]{1,2}){0,2}", "[aäö]{1,3}", 0..4usize), 0..300),
        probe in "(/[aäö]{1,2}){0,2}",
    ) {
        let mut table = PrefixLabels::new();
        let mut model = Model::new();
        let mut clones = Vec::new();
        for (changed, (prefix, value, count)) in (0u64..).zip(changes) {
            let labels = StreamLabels::from_iter(["a", "ab", "c"][..count].iter().map(|key| (key, &value)));
            table.put(Entry { prefix: &prefix, labels: labels.as_str(), changed });
            model.remove(&prefix);
            if count > 0 {
                model.insert(prefix, (labels, changed));
            }
            if changed.is_multiple_of(50) {
                clones.push((table.clone(), model.clone()));
            }
        }
        clones.push((PrefixLabels::decode(&table.encode()).unwrap(), model.clone()));
        clones.push((table.clone(), model.clone()));

        while let Some((prefix, _)) = model.pop_first() {
            table.put(Entry { prefix: &prefix, labels: "", changed: 0 });
        }
        prop_assert!(table.encode().is_empty());
        clones.push((table, model));

        for (table, model) in &clones {
            assert_holds(table, model, &probe);
        }
    }
}

#[test]
fn a_malformed_stored_form_is_rejected() {
    let truncated: &[u8] = &[1, 2, 0];
    let without_parts: &[u8] = &[1, 0];
    let omits_too_much: &[u8] = &[1, 1, 5, 0];
    for bytes in [truncated, without_parts, omits_too_much] {
        assert!(PrefixLabels::decode(bytes).is_err(), "{bytes:?}");
    }
}

/// Sets the label `a`, or removes it.
fn label(state: &mut State, prefix: &str, value: Option<&str>) -> Result<(), Rejection> {
    let mut change = LabelChange { prefix: prefix.to_owned(), ..LabelChange::default() };
    match value {
        Some(value) => _ = change.set.insert("a".to_owned(), value.to_owned()),
        None => _ = change.remove.insert("a".to_owned()),
    }

    let labels = state.changed_labels(&change)?.expect("it is a change");
    state.put_labels(1, prefix, &labels);
    Ok(())
}

#[test]
fn a_full_table_takes_a_new_prefix_only_after_a_removal() {
    let mut almost_full_by_count = State::new();
    almost_full_by_count.labels.len = MAX_LABELLED_PREFIXES - 1;
    let mut almost_full_by_size = State::new();
    almost_full_by_size.labels.bytes = MAX_LABEL_BYTES - "/xa\0v\0".len();

    for (mut state, limit) in [(almost_full_by_count, "500000 prefixes"), (almost_full_by_size, "64 MiB")] {
        label(&mut state, "/x", Some("v")).unwrap();
        let rejection = label(&mut state, "/y", Some("v")).unwrap_err();
        assert!(matches!(&rejection, Rejection::TooLarge(why) if why.contains(limit)), "{rejection}");

        label(&mut state, "/x", Some("w")).unwrap();
        label(&mut state, "/x", None).unwrap();
        label(&mut state, "/y", Some("v")).unwrap();
    }
}
