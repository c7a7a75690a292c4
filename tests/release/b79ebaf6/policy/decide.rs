//! The placement rule. It must be deterministic: the same input gives the same result on every node.

use headwater_policy_sdk::v3::{Candidate, NodeId, Subject, Verdict};

/// The contents of the `--config` file.
#[derive(Debug, Default)]
pub struct Config {
    excluded: Vec<NodeId>,
}

/// Parses lines like `exclude 3`. The operator sees the error.
pub fn parse(text: &str) -> Result<Config, String> {
    let mut config = Config::default();
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        match line.strip_prefix("exclude ").map(|id| id.trim().parse()) {
            Some(Ok(id)) => config.excluded.push(id),
            _ if line.is_empty() || line.starts_with('#') => {}
            _ => return Err(format!("line {number}: expected `exclude NODE_ID`")),
        }
    }
    Ok(config)
}

/// Chooses a candidate, or refuses them all. Candidates are sorted by ID.
///
/// The subject has the stream's `name` (a URL path such as `/logs/1`), its `previous` owner and the
/// `trigger` of the call. Each candidate has a weight, `slots`, and a stream count, `assigned`.
pub fn choose(config: &Config, _subject: &Subject, candidates: &[Candidate]) -> Verdict {
    let best = candidates
        .iter()
        .filter(|node| !config.excluded.contains(&node.id))
        .min_by_key(|node| node.assigned);
    match best {
        Some(node) => Verdict::node(node.id, "fewest streams"),
        None => Verdict::refuse("all candidates are excluded"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_policy_sdk::v3::Choice;

    fn choice(config: &str) -> Choice {
        let nodes = [(1, 9, 2), (2, 1, 1)].map(|(id, slots, assigned)| Candidate {
            id,
            slots,
            assigned,
            labels: Vec::new(),
            load: None,
        });
        choose(&parse(config).unwrap(), &Subject::default(), &nodes).choice
    }

    #[test]
    fn picks_the_fewest_streams_regardless_of_slots() {
        assert_eq!(choice(""), Choice::Node(2));
    }

    #[test]
    fn never_picks_an_excluded_node() {
        assert_eq!(choice("exclude 2"), Choice::Node(1));
        assert_eq!(choice("exclude 1\nexclude 2"), Choice::Refuse);
    }

    #[test]
    fn errors_name_the_line() {
        assert!(parse("\nexclude x").unwrap_err().starts_with("line 2"));
    }
}
