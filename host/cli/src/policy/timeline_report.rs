//! Renders a simulation over time as text and as JSON.

use super::bars::bar;
use super::chart::{axis, columns};
use super::report::{BAR_WIDTH, describe_split, warnings};
use crate::output::format::plural;
use crate::output::table;
use headwater_node_policy::Description;
use headwater_node_rehearsal::simulate::Event;
use headwater_node_rehearsal::timeline::{Change, NodeSample, Sample, Script, Timeline};
use serde_json::{Value, json};
use std::time::Duration;

/// The most columns of a chart.
const WIDTH: usize = 60;

/// Renders each run with the same scales.
pub(crate) fn text(script: &Script, runs: &[(&Description, Timeline)]) -> String {
    let step = (script.seconds as usize).div_ceil(WIDTH);
    let series: Vec<_> = runs.iter().map(|(_, timeline)| series(&timeline.samples, step)).collect();
    let top =
        |chart: usize, least: f64| series.iter().flat_map(|it| &it[chart]).copied().fold(least, f64::max);
    let imbalance_top = top(0, 0.2);
    let moves_top = top(2, 1.0);
    let marks: Vec<_> = script.changes.iter().map(|(second, _)| *second as usize / step).collect();

    let mut text = String::new();
    for ((policy, timeline), [imbalance, forwarded, moves]) in runs.iter().zip(&series) {
        let [first, .., last] = &timeline.samples[..] else { continue };
        let before = first.figures;
        let after = last.figures;
        let streams = plural(script.workload.streams() as u64, "stream");
        text += &format!("{} {}: {streams} for {}\n\n", policy.name, policy.version, time(script.seconds));

        text += &change("Imbalance", Some(before.imbalance), Some(after.imbalance));
        text += &columns(imbalance, imbalance_top, &percent(imbalance_top));
        text += &change("Forwarded", before.forwarded, after.forwarded);
        text += &columns(forwarded, 1.0, &percent(1.0));

        let last_move = timeline.samples.iter().position(|it| it.figures.moves == after.moves);
        let last_move =
            last_move.filter(|second| *second > 0).map(|it| format!(", the last at {}", time(it as u64)));
        text += &format!("Moves: {}{}\n", after.moves, last_move.unwrap_or_default());
        text += &columns(moves, moves_top, &moves_top.to_string());
        text += &axis(moves.len(), &marks, &time(script.seconds));

        text.extend(
            script.changes.iter().map(|(second, it)| format!("At {}: {}\n", time(*second), describe(it))),
        );
        text += &format!("\n{}", nodes(&timeline.nodes));
        text.extend(notes(timeline, last).into_iter().map(|line| line + "\n"));
        text += "\n";
    }
    text
}

/// For each `step` seconds: the highest imbalance, the highest forwarded share, and the moves.
fn series(samples: &[Sample], step: usize) -> [Vec<f64>; 3] {
    let seconds: Vec<_> = samples.windows(2).map(|pair| (pair[0].figures, pair[1].figures.moves)).collect();
    let mut series = [Vec::new(), Vec::new(), Vec::new()];
    for chunk in seconds.chunks(step) {
        series[0].push(chunk.iter().map(|(it, _)| it.imbalance).fold(0.0, f64::max));
        series[1].push(chunk.iter().filter_map(|(it, _)| it.forwarded).fold(0.0, f64::max));
        series[2].push(chunk.iter().map(|(it, next)| next - it.moves).sum::<u64>() as f64);
    }
    series
}

fn change(name: &str, before: Option<f64>, after: Option<f64>) -> String {
    let [before, after] = [before, after].map(|share| share.map_or("no appends".to_owned(), percent));
    format!("{name}: {before} at first, {after} at the end\n")
}

fn nodes(nodes: &[NodeSample]) -> String {
    let max = nodes.iter().map(|it| it.load.cost()).fold(0.0, f64::max);
    let row = |NodeSample { named, load }: &NodeSample| {
        let drains = if named.node.draining { " (drains)" } else { "" };
        let slots = format!("{}{drains}", named.node.slots);
        let streams = named.node.assigned.to_string();
        vec![
            named.name.clone(),
            slots,
            streams,
            format!("{:.1}", load.appends),
            bar(load.cost(), max, BAR_WIDTH),
        ]
    };
    table::render(&["NODE", "SLOTS", "STREAMS", "APPENDS/S", ""], &Vec::from_iter(nodes.iter().map(row)))
}

fn notes(timeline: &Timeline, last: &Sample) -> Vec<String> {
    let mut lines = warnings(last.unplaced, std::iter::empty());
    if let Some(mut line) = describe_split(&timeline.groups) {
        let most = timeline.samples.iter().map(|it| it.split).max().filter(|most| *most > last.split);
        line.extend(most.map(|most| format!("; up to {most} earlier")));
        lines.push(line);
    }
    lines
}

fn describe(change: &Change) -> String {
    match change {
        Change::Event(Event::Join(named)) => format!("{} joins", named.name),
        Change::Event(Event::Leave(name)) => format!("{name} leaves"),
        Change::Event(Event::Drain(name)) => format!("{name} drains"),
        Change::Event(Event::Slots(name, slots)) => format!("{name} has {}", plural((*slots).into(), "slot")),
        Change::Undrain(name) => format!("{name} accepts streams again"),
    }
}

fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

fn time(seconds: u64) -> String {
    humantime::format_duration(Duration::from_secs(seconds)).to_string().replace(' ', "")
}

/// One run. Shares are fractions, and moves are counted from the start.
pub(crate) fn json(script: &Script, policy: &Description, timeline: &Timeline) -> Value {
    let sample = |(second, Sample { figures, split, unplaced }): (usize, &Sample)| {
        json!({
            "second": second,
            "imbalance": figures.imbalance,
            "forwarded": figures.forwarded,
            "moves": figures.moves,
            "split": split,
            "unplaced": unplaced,
        })
    };

    let node = |NodeSample { named, load }: &NodeSample| {
        let name = &named.name;
        let node = &named.node;
        json!({
            "name": name,
            "id": node.id,
            "slots": node.slots,
            "draining": node.draining,
            "streams": node.assigned,
            "rates": load,
        })
    };
    let event = |(second, change): &(u64, Change)| json!({ "second": second, "what": describe(change) });

    json!({
        "policy": policy.name,
        "version": policy.version,
        "events": Vec::from_iter(script.changes.iter().map(event)),
        "samples": Vec::from_iter(timeline.samples.iter().enumerate().map(sample)),
        "nodes": Vec::from_iter(timeline.nodes.iter().map(node)),
        "groups": timeline.groups,
    })
}
