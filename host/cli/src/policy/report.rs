//! Renders a placement simulation as text.

use super::bars::bar;
use crate::output::format::{plural, sanitize};
use crate::output::table::render;
use headwater_node_rehearsal::simulate::{NAMES, Setup, Share, Simulated, Split, Step, agreement};
use std::fmt::Write;

/// Width of a full bar, in characters.
pub(crate) const BAR_WIDTH: usize = 32;

/// Renders every step, side by side with `other` if given. `groups` has the groups of each run at each step.
pub(crate) fn report(
    setup: &Setup,
    simulated: &Simulated,
    other: Option<&Simulated>,
    groups: &[Vec<Split>],
) -> String {
    let mut text = String::new();
    let runs: Vec<_> = std::iter::once(simulated).chain(other).collect();
    let mut names: Vec<&str> = runs.iter().map(|run| run.policy.name.as_str()).collect();
    if names.get(1) == names.first() {
        names[1] = "--against";
    }

    for policy in runs.iter().map(|run| &run.policy) {
        let _ = writeln!(text, "{} {}: {}", policy.name, policy.version, policy.summary);
    }

    for (index, step) in simulated.steps.iter().enumerate() {
        let _ = writeln!(
            text,
            "\n{}{}",
            step.what,
            if index > 0 && setup.rebalance { ", then all streams are reassigned" } else { "" }
        );
        let steps: Vec<&Step> = runs.iter().filter_map(|run| run.steps.get(index)).collect();
        text.push_str(&indented(&nodes(&steps, &names[..steps.len()])));
        for (at, ((step, name), run)) in steps.iter().zip(&names).zip(&runs).enumerate() {
            let label = if steps.len() > 1 { format!("{name}: ") } else { String::new() };
            let split = groups.get(at).and_then(|steps| steps.get(index)).and_then(describe_split);
            for line in summary(step, run.steps[..index].last(), setup).into_iter().chain(split) {
                let _ = writeln!(text, "  {label}{line}");
            }
        }
        if let [one, two] = steps[..] {
            let _ = writeln!(text, "  {} on the same node", fraction(agreement(one, two), setup.streams));
        }
    }
    text
}

/// Points out the default stream names, which would not exercise a policy that matches on paths.
pub(crate) fn print_names_hint(names: Option<&str>) {
    if names.is_none() {
        note!("Streams were named {NAMES}; override with --names '/logs/{{n}}'");
    }
}

/// Renders one row per node, with its stream count and relative share under each policy.
fn nodes(steps: &[&Step], names: &[&str]) -> String {
    let max = steps.iter().map(|step| 1.0 + step.spread.skew).fold(1.0, f64::max);
    let mut heading = vec!["NODE".to_owned(), "SLOTS".to_owned()];
    for name in names {
        heading.extend([
            "STREAMS".to_owned(),
            "OF ITS SHARE".to_owned(),
            if names.len() > 1 { (*name).to_owned() } else { String::new() },
        ]);
    }
    let width = BAR_WIDTH / steps.len();
    let rows: Vec<Vec<String>> = (0..steps[0].spread.nodes.len())
        .map(|row| {
            let first = &steps[0].spread.nodes[row];
            let drains = if first.draining { " (drains)" } else { "" };
            let mut cells = vec![first.name.clone(), format!("{}{drains}", first.slots)];
            for step in steps {
                let Share { streams, of_its_share, .. } = &step.spread.nodes[row];
                cells.push(streams.to_string());
                cells.push(of_its_share.map_or("-".to_owned(), |share| format!("{:.1} %", share * 100.0)));
                cells.push(bar(of_its_share.unwrap_or(0.0), max, width));
            }
            cells
        })
        .collect();
    let heading: Vec<&str> = heading.iter().map(String::as_str).collect();
    render(&heading, &rows)
}

fn summary(step: &Step, previous: Option<&Step>, setup: &Setup) -> Vec<String> {
    let mut lines = Vec::new();
    let below_share = |share: &Share| share.of_its_share.is_some_and(|share| share < 0.9995);
    let skew = match step.spread.skew {
        // Streams left on draining nodes put the other nodes below their share.
        skew if skew < 0.0005 && step.spread.nodes.iter().any(below_share) => {
            "no node is above its share".to_owned()
        }
        skew if skew < 0.0005 => "every node has its share".to_owned(),
        skew => format!("the fullest node is {:.1} % above its share", skew * 100.0),
    };
    let (min, mean, max) = step.spread.nodes_of_a_tenant;
    if step.owners.iter().any(Option::is_some) {
        lines.push(format!("{skew}; a tenant is on {mean:.1} nodes ({min} to {max})"));
    }

    let changes = previous.into_iter().flat_map(|previous| previous.owners.iter().zip(&step.owners));
    let placed = changes.filter(|(before, after)| before.is_none() && after.is_some()).count() as u64;
    if placed > 0 {
        lines.push(format!("placed {} that had no owner", plural(placed, "stream")));
    }

    let hypothetical = step.would_move.map(|hypothetical| match hypothetical {
        0 => "reassigning all streams would move nothing".to_owned(),
        count => format!("reassigning all streams would move {}", fraction(count, setup.streams)),
    });
    let moved = previous.map(|_| format!("moved {}", fraction(step.moved, setup.streams)));
    let moves: Vec<String> = moved.into_iter().chain(hypothetical).collect();
    if !moves.is_empty() {
        lines.push(moves.join("; "));
    }

    let fallbacks = step.fallbacks.iter().map(|(cause, times)| (*cause, *times));
    lines.extend(warnings(step.spread.unplaced, fallbacks));
    lines
}

/// Describes unplaced streams, and fallbacks by cause.
pub(crate) fn warnings<'a>(unplaced: u64, fallbacks: impl Iterator<Item = (&'a str, u64)>) -> Vec<String> {
    let unplaced_line = || format!("{} unplaced: no eligible node", plural(unplaced, "stream"));
    let fallback_line = |(cause, times): (&str, u64)| {
        format!("fell back to the native rule {}: {cause}", plural(times, "time"))
    };
    (unplaced > 0).then(unplaced_line).into_iter().chain(fallbacks.map(fallback_line)).collect()
}

/// Says how many groups are on several nodes, if there are any groups.
pub(crate) fn describe_split(Split { by_policy, total, split, examples }: &Split) -> Option<String> {
    let what = if *by_policy { "groups" } else { "prefixes" };
    let more = if *split > examples.len() as u64 { ", ..." } else { "" };
    let names =
        if *split > 0 { format!(" ({}{more})", sanitize(&examples.join(", "))) } else { String::new() };
    (*total > 0).then(|| format!("{what} split across nodes: {split} of {total}{names}"))
}

fn fraction(count: u64, total: u64) -> String {
    format!("{count} of {total} ({:.1} %)", count as f64 * 100.0 / total.max(1) as f64)
}

fn indented(table: &str) -> String {
    table.lines().fold(String::new(), |text, line| text + "  " + line + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::decision::Config;
    use headwater_node_policy::{Trial, builtin};
    use headwater_node_rehearsal::simulate::{parse_event, parse_nodes, simulate};

    #[test]
    fn refused_streams_are_neither_moved_nor_balanced() {
        let config =
            headwater_node_metadata::decision::Config::new("[[place]]\nprefix = '/'\nrequire.kind = 'gpu'");
        let rules = Trial::load(headwater_node_policy::shipped::get("rules").unwrap(), &config).unwrap();
        let nodes = parse_nodes("a:1:kind=gpu,b:1").unwrap();
        let events =
            ["leave:a", "join:c:1:kind=gpu"].map(|event| parse_event(event, &nodes, &[]).unwrap()).into();
        let setup =
            Setup { nodes, streams: 20, names: None, tenants: 1, proposer: None, events, rebalance: false };
        let text = report(&setup, &simulate(&rules, &setup).unwrap(), None, &[]);
        let (left, joined) = text.split_once("a leaves").unwrap().1.split_once("c joins").unwrap();
        assert!(left.contains("moved 0 of") && left.contains("20 streams unplaced"), "{left}");
        assert!(!left.contains("its share"), "{left}");
        assert!(joined.contains("placed 20 streams that had no owner"), "{joined}");
        assert!(rules.problems()[0].contains("requires kind=gpu"), "{:?}", rules.problems());
    }

    #[test]
    fn renders_each_step() {
        let nodes = parse_nodes("a:4,b:1").expect("nodes");
        let events = vec![parse_event("join:c:5", &nodes, &[]).expect("an event")];
        let setup =
            Setup { nodes, streams: 100, names: None, tenants: 10, proposer: None, events, rebalance: false };
        let simulated =
            simulate(&Trial::load(builtin().1, &Config::default()).expect("loads"), &setup).expect("runs");
        let text = report(&setup, &simulated, None, &[]);
        let expected = "
100 streams placed
  NODE  SLOTS  STREAMS  OF ITS SHARE
  a     4      80       100.0 %       ████████████████████████████████
  b     1      20       100.0 %       ████████████████████████████████
  every node has its share; a tenant is on 1.9 nodes (1 to 2)
  reassigning all streams would move nothing

c joins with slots 5
  NODE  SLOTS  STREAMS  OF ITS SHARE
  a     4      80       200.0 %       ████████████████████████████████
  b     1      20       200.0 %       ████████████████████████████████
  c     5      0        0.0 %
  the fullest node is 100.0 % above its share; a tenant is on 1.9 nodes (1 to 2)
  moved 0 of 100 (0.0 %); reassigning all streams would move 50 of 100 (50.0 %)
";
        let (_, steps) = text.split_once('\n').expect("a heading");
        assert_eq!(steps, expected);
        let drained =
            ["drain:a", "drain:b"].map(|event| parse_event(event, &setup.nodes, &[]).expect("an event"));
        let drained = Setup {
            events: drained.to_vec(),
            nodes: parse_nodes("a,b,c:0,d").expect("nodes"),
            ..setup.clone()
        };
        let drained =
            simulate(&Trial::load(builtin().1, &Config::default()).expect("loads"), &drained).expect("runs");
        assert!(report(&setup, &drained, None, &[]).contains("no node is above"), "{drained:?}");
        let both = report(&setup, &simulated, Some(&simulated), &[]);
        assert!(both.contains("least-ratio: every node has its share"), "{both}");
        assert!(both.contains("--against: every node has its share"), "{both}");
        assert!(both.contains("  100 of 100 (100.0 %) on the same node"), "{both}");
    }
}
