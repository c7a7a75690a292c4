//! Compares two configurations line by line. Pure.

use similar::{Algorithm, capture_diff_slices, group_diff_ops};

/// Unchanged lines that are shown around a change, so that its rule can be recognized.
const CONTEXT: usize = 3;

/// The removed and added lines after `-` and `+`, with their context. Empty if the lines are the same.
pub(crate) fn diff(old: &str, new: &str) -> Vec<String> {
    let old = Vec::from_iter(old.lines());
    let new = Vec::from_iter(new.lines());
    let edits = capture_diff_slices(Algorithm::Myers, &old, &new);

    let mut shown = Vec::new();
    for hunk in group_diff_ops(edits, CONTEXT) {
        if !shown.is_empty() {
            shown.push("  ...".to_owned());
        }
        let changes = hunk.iter().flat_map(|edit| edit.iter_changes(&old, &new));
        shown.extend(changes.map(|change| format!("{} {}", change.tag(), change.value())));
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_changes_with_their_context() {
        for (old, new, expected) in [
            ("a\nb", "a\r\nb\r\n", ""),
            ("", "a", "+ a"),
            ("a\nb\nc", "a\nx\nc", "  a|- b|+ x|  c"),
            ("a\n1\n2\n3\n4\n5\n6\n7", "1\n2\n3\n4\n5\n6\n7\na", "- a|  1|  2|  3|  ...|  5|  6|  7|+ a"),
        ] {
            assert_eq!(diff(old, new).join("|"), expected);
        }
    }
}
