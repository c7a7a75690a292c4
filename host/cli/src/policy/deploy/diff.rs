//! Compares two configurations line by line. Pure.

/// Unchanged lines that are shown around a change, so that its rule can be recognized.
const CONTEXT: usize = 3;
/// Bounds the time and memory of a comparison. Larger texts are shown as replaced.
const MAX_LINE_PAIRS: usize = 25_000_000;
const UNCHANGED: char = ' ';

/// The removed and added lines after `-` and `+`, with their context. Empty if the lines are the same.
pub fn diff(old: &str, new: &str) -> Vec<String> {
    let lines = align(&Vec::from_iter(old.lines()), &Vec::from_iter(new.lines()));
    let mut shown = Vec::new();
    let mut has_gap = false;
    for (index, (mark, line)) in lines.iter().enumerate() {
        let nearby = &lines[index.saturating_sub(CONTEXT)..lines.len().min(index + CONTEXT + 1)];
        if nearby.iter().all(|(mark, _)| *mark == UNCHANGED) {
            has_gap = !shown.is_empty();
            continue;
        }
        if std::mem::take(&mut has_gap) {
            shown.push("  ...".to_owned());
        }
        shown.push(format!("{mark} {line}"));
    }
    shown
}

/// Marks each line, and leaves a longest common subsequence unchanged.
fn align<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(char, &'a str)> {
    let mut lines = Vec::new();
    let mut i = 0;
    let mut j = 0;
    if old.len() * new.len() <= MAX_LINE_PAIRS {
        let common = common_lengths(old, new);
        while i < old.len() && j < new.len() {
            if old[i] == new[j] {
                lines.push((UNCHANGED, old[i]));
                i += 1;
                j += 1;
            } else if common[i + 1][j] >= common[i][j + 1] {
                lines.push(('-', old[i]));
                i += 1;
            } else {
                lines.push(('+', new[j]));
                j += 1;
            }
        }
    }
    lines.extend(old[i..].iter().map(|line| ('-', *line)));
    lines.extend(new[j..].iter().map(|line| ('+', *line)));
    lines
}

/// At `[i][j]`, the length of a longest common subsequence of `old[i..]` and `new[j..]`.
fn common_lengths(old: &[&str], new: &[&str]) -> Vec<Vec<u16>> {
    let mut common = vec![vec![0_u16; new.len() + 1]; old.len() + 1];
    for (i, old) in old.iter().enumerate().rev() {
        for (j, new) in new.iter().enumerate().rev() {
            common[i][j] =
                if old == new { common[i + 1][j + 1] + 1 } else { common[i + 1][j].max(common[i][j + 1]) };
        }
    }
    common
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
