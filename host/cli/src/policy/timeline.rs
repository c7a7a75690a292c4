//! The flags of `headwater policy simulate` over time, and the script that they describe.

use super::files::read_recording;
use anyhow::{Context, anyhow, ensure};
use clap::Args;
use headwater_node_admin_api::top::Top;
use headwater_node_admin_api::values::{self, show_duration};
use headwater_node_env::Env;
use headwater_node_metadata::AutoRebalance;
use headwater_node_rehearsal::simulate::{Named, Setup, parse_event};
use headwater_node_rehearsal::timeline::{Change, Script, Workload};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

const DEFAULT_SECONDS: u64 = 300;
const MAX_SECONDS: u64 = 24 * 3600;
const MAX_STREAMS: u64 = 100_000;

/// Any of these flags selects a simulation over time.
#[derive(Args, Clone, Debug)]
#[group(id = "timeline", multiple = true, conflicts_with_all = ["replay", "rebalance"])]
#[command(next_help_heading = "Run the automatic rebalancer over time")]
pub(crate) struct TimelineArgs {
    /// How appends are divided among the streams: `uniform`, or `zipf`, where the rate of the nth stream is
    /// proportional to 1/n. `zipf:1.5` sets the exponent [default: uniform].
    #[arg(long, value_name = "uniform|zipf[:EXPONENT]", value_parser = skew)]
    workload: Option<f64>,
    /// Appends per second of all streams together, of 1 KiB each [default: 1000].
    #[arg(long, value_name = "APPENDS", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Replay the output of `headwater top --json`, starting from its nodes and owners. Append several outputs to
    /// one file to replay how traffic changed.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["workload", "rate", "nodes", "streams", "names", "tenants", "proposer"]
    )]
    traffic: Option<PathBuf>,
    /// Simulated time, up to 24h [default: 5m, after the last output in --traffic].
    #[arg(long, value_parser = values::duration)]
    duration: Option<Duration>,
    /// Maximum automatic transfers per minute [default: 600].
    #[arg(long, value_name = "N")]
    budget: Option<NonZeroU32>,
    /// How long a stream stays on its node after a rebalance has moved it [default: 5m].
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    cooldown: Option<Duration>,
}

fn skew(text: &str) -> Result<f64, String> {
    let exponent = match text {
        "uniform" => Some(0.0),
        "zipf" => Some(1.0),
        _ => text.strip_prefix("zipf:").and_then(|exponent| exponent.parse().ok()),
    };
    let expected = || "expected uniform, zipf, or zipf:EXPONENT with an exponent from 0 to 10".to_owned();
    exponent.filter(|exponent| (0.0..=10.0).contains(exponent)).ok_or_else(expected)
}

impl TimelineArgs {
    pub(crate) fn is_selected(&self) -> bool {
        let TimelineArgs { workload, rate, traffic, duration, budget, cooldown } = self;
        workload.is_some()
            || rate.is_some()
            || traffic.is_some()
            || duration.or(*cooldown).is_some()
            || budget.is_some()
    }

    pub(crate) fn is_replay(&self) -> bool {
        self.traffic.is_some()
    }

    /// The nodes of `setup` replace those of a recording only if `overrides_nodes`.
    pub(crate) fn script(
        &self,
        env: &Env,
        setup: &Setup,
        overrides_nodes: bool,
        events: &[String],
    ) -> anyhow::Result<Script> {
        check_streams(setup.streams)?;

        let mut workload = match &self.traffic {
            Some(file) => {
                read_traffic(env, file).with_context(|| format!("cannot replay {}", file.display()))?
            }
            None => Workload::zipf(setup, self.rate.unwrap_or(1000).into(), self.workload.unwrap_or(0.0))?,
        };
        if overrides_nodes {
            workload.nodes.clone_from(&setup.nodes);
        }

        let seconds = self.duration.map_or(workload.last_change() + DEFAULT_SECONDS, |it| it.as_secs());
        ensure!(
            (1..=MAX_SECONDS).contains(&seconds),
            "cannot simulate {seconds}s: pass a --duration from 1s to 24h"
        );

        let defaults = AutoRebalance::default();
        let rebalance = AutoRebalance {
            enabled: true,
            budget: self.budget.unwrap_or(defaults.budget),
            cooldown: self.cooldown.unwrap_or(defaults.cooldown),
        };
        Ok(Script { changes: changes(events, &workload.nodes, seconds)?, workload, seconds, rebalance })
    }
}

fn check_streams(streams: u64) -> anyhow::Result<()> {
    ensure!(streams <= MAX_STREAMS, "a simulation over time has at most {MAX_STREAMS} streams");
    Ok(())
}

/// Separates an event from its time. Other text after `@` belongs to a label.
pub(crate) fn split_time(event: &str) -> (&str, Option<&str>) {
    let parts = event.rsplit_once('@').filter(|(_, time)| time.starts_with(|c: char| c.is_ascii_digit()));
    parts.map_or((event, None), |(event, time)| (event, Some(time)))
}

/// Events without a time are spaced evenly.
fn changes(events: &[String], nodes: &[Named], seconds: u64) -> anyhow::Result<Vec<(u64, Change)>> {
    let mut changes = Vec::<(u64, Change)>::new();
    let mut earlier = Vec::new();
    for (index, text) in events.iter().enumerate() {
        // Errors quote only `event`, because the whole text would be masked like a URL's password.
        let (event, time) = split_time(text);
        let last = changes.last().map_or(0, |(second, _)| *second);
        let second = match time {
            Some(time) => values::duration(time)
                .map_err(|error| anyhow!("invalid time of event {event:?}: {error}"))?
                .as_secs(),
            None => last + (seconds - last) / (events.len() - index + 1) as u64,
        };
        let end = show_duration(Duration::from_secs(seconds));
        ensure!(second < seconds, "event {event:?} is not before the end at {end}: raise --duration");
        ensure!(second >= last, "event {event:?} is earlier than the one before it: list events in order");
        let change = match event.strip_prefix("undrain:") {
            Some(name) => Change::Undrain(name.to_owned()),
            None => {
                let event = parse_event(event, nodes, &earlier)?;
                earlier.push(event.clone());
                Change::Event(event)
            }
        };
        changes.push((second, change));
    }
    Ok(changes)
}

fn read_traffic(env: &Env, file: &Path) -> anyhow::Result<Workload> {
    let text = read_recording(env, file)?;
    let samples: Result<Vec<Top>, _> = serde_json::Deserializer::from_str(&text).into_iter::<Top>().collect();
    let samples = samples.context("expected the output of `headwater top --json`")?;
    if let Some(sample) = samples.iter().find(|it| it.total.streams > it.streams.len() as u64) {
        let listed = sample.streams.len();
        let all = sample.total.streams;
        note!("the file lists {listed} of {all} active streams, so the others are left out");
    }
    if let Some(node) = samples.iter().find_map(|sample| sample.missing_nodes.first()) {
        note!("node {node} did not report, so the traffic is incomplete");
    }
    let workload = Workload::recorded(samples)?;
    check_streams(workload.streams() as u64)?;
    ensure!(workload.streams() > 0, "it has no traffic; run `headwater top --json` while clients are active");
    Ok(workload)
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_rehearsal::simulate::parse_nodes;

    fn times(events: &[&str]) -> Result<Vec<u64>, String> {
        let events: Vec<_> = events.iter().map(|event| (*event).to_owned()).collect();
        let changes =
            changes(&events, &parse_nodes("a,b").unwrap(), 300).map_err(|error| error.to_string())?;
        Ok(changes.into_iter().map(|(second, _)| second).collect())
    }

    #[test]
    fn events_without_a_time_divide_the_remaining_time() {
        assert_eq!(times(&["drain:a", "undrain:a"]), Ok(vec![100, 200]));
        assert_eq!(times(&["drain:a@4m", "join:c:1:admin=a@b"]), Ok(vec![240, 270]));
    }

    #[test]
    fn rejects_invalid_times() {
        for (events, expected) in [
            (&["drain:a@60"][..], "it has no unit"),
            (&["drain:a@5m"], "raise --duration"),
            (&["drain:a@2m", "undrain:a@1m"], "list events in order"),
        ] {
            assert!(times(events).is_err_and(|error| error.contains(expected)), "{events:?}");
        }
    }
}
