//! `headwater policy simulate`: simulates placement as nodes join, leave, drain or change slots, step by step
//! or over time.

use super::files::{Source, configure, load, read_recording, read_scenario};
use super::timeline::{TimelineArgs, split_time};
use super::{build, report, timeline_report};
use crate::output::{out, print_json};
use crate::paths;
use anyhow::{Context, ensure};
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::values::label_list;
use headwater_node_env::Env;
use headwater_node_metadata::{StreamLabels, check_label};
use headwater_node_policy::{History, Trial};
use headwater_node_rehearsal::simulate::{
    Grouping, Named, Setup, Simulated, Split, agreement, parse_event, parse_nodes, recorded, replay, simulate,
};
use headwater_node_rehearsal::timeline;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const MAX_STREAMS: u64 = 1_000_000;

/// Arguments of `headwater policy simulate`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SimulateArgs {
    /// A project directory, a component, `builtin`, `builtin:NAME`, or a .toml file of rules. Source code is built first.
    #[arg(default_value = ".")]
    path: PathBuf,
    /// Configuration file of the policy.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Comma-separated nodes: NAME, NAME:SLOTS or NAME:SLOTS:LABEL=VALUE. A numeric name is the node ID. Use
    /// --nodes-from for label values that contain commas.
    #[arg(long, value_name = "NODES", default_value = "1,2,3")]
    nodes: String,
    /// Read the nodes from a scenario file.
    #[arg(long, value_name = "FILE", conflicts_with = "nodes")]
    nodes_from: Option<PathBuf>,
    /// Number of streams to place.
    #[arg(long, default_value_t = 1000)]
    streams: u64,
    /// Stream name template. The placeholder is replaced by the stream number, and {tenant} by the tenant
    /// number. Defaults to names like /tenant-3/stream-1.
    // The placeholder appears in the value name because clap renders it as a newline in help text.
    #[arg(long, value_name = "/logs/{n}")]
    names: Option<String>,
    /// Number of tenants to spread the streams across.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    tenants: u64,
    /// Labels of every stream, as its prefixes would give them.
    #[arg(long, value_name = "K=V,...", value_parser = stream_labels)]
    stream_labels: Option<StreamLabels>,
    /// Node that receives every request. By default, the clients of each stream connect to one random node.
    #[arg(long, value_name = "NAME")]
    proposer: Option<String>,
    /// Event to apply after placement: join:NODE, leave:NAME, drain:NAME or slots:NAME:SLOTS. Can be
    /// repeated; events apply in order. Over time there is also undrain:NAME, and a suffix such as @90s sets the
    /// time; other events are spaced evenly.
    #[arg(long = "event", value_name = "EVENT")]
    events: Vec<String>,
    /// Reassign every stream after each event. A cluster's rebalance may move fewer: use --duration to simulate that.
    #[arg(long)]
    rebalance: bool,
    /// Compare with another policy, in any form that PATH takes.
    #[arg(long, value_name = "PATH")]
    against: Option<PathBuf>,
    /// Configuration file of the --against policy.
    #[arg(long, value_name = "FILE", requires = "against")]
    against_config: Option<PathBuf>,
    /// Replay the output of `headwater policy history`, and compare with the recorded placements or with
    /// --against.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = [
            "nodes", "nodes_from", "streams", "names", "tenants", "proposer", "events", "rebalance",
        ]
    )]
    replay: Option<PathBuf>,
    #[command(flatten)]
    timeline: TimelineArgs,
}

/// A configured policy and its component.
type Policy = (Trial, Vec<u8>);

/// Runs the simulation, or two of them side by side.
pub(crate) fn run(args: &SimulateArgs, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    let setup = setup(args, env)?;
    let mut policies = vec![load_policy(env, &args.path, args.config.as_deref(), "")?];
    if let Some(path) = &args.against {
        policies.push(load_policy(env, path, args.against_config.as_deref(), "--against: ")?);
    }
    if let Some(labels) = &args.stream_labels {
        let labelled = |(policy, component): Policy| (policy.with_stream_labels(labels.clone()), component);
        policies = policies.into_iter().map(labelled).collect();
    } else if policies.iter().any(|(policy, _)| !policy.label_keys().place.is_empty()) {
        note!(
            "warning: the policy reads stream labels, but the streams have none; give them with --stream-labels"
        );
    }
    let nodes = match args.timeline.is_selected() {
        true => over_time(args, env, &setup, &policies, as_json)?,
        false => step_by_step(args, env, setup, &policies, as_json)?,
    };
    if !as_json && args.replay.is_none() && !args.timeline.is_replay() {
        report::print_names_hint(args.names.as_deref());
    }
    let nodes: Vec<_> = nodes.into_iter().map(|named| named.node).collect();
    for ((policy, _), label) in policies.iter().zip(["", "--against: "]) {
        let warnings =
            if args.replay.is_none() { policy.warnings(&policy.candidates(&nodes)) } else { Vec::new() };
        warnings.iter().for_each(|warning| note!("{label}warning: {warning}"));
        policy.problems().iter().for_each(|problem| note!("{label}{problem}"));
    }
    Ok(Exit::Done)
}

fn stream_labels(text: &str) -> Result<StreamLabels, String> {
    let labels = label_list(text)?;
    labels.iter().try_for_each(|(key, value)| check_label(key, value))?;
    Ok(labels.into_iter().collect())
}

fn load_policy(env: &Env, path: &Path, config: Option<&Path>, label: &'static str) -> anyhow::Result<Policy> {
    let source = Source::read(env, path, config)?;
    let component = build::component_of(&source, env)?;
    let policy = configure(&source, &load(env, &source, &component, label)?)?;
    for warning in policy.report(&source.config.unwrap_or_default()).findings() {
        note!("{label}warning: {warning}");
    }
    Ok((policy, component))
}

/// Returns the initial nodes.
fn over_time(
    args: &SimulateArgs,
    env: &Env,
    setup: &Setup,
    policies: &[Policy],
    as_json: bool,
) -> anyhow::Result<Vec<Named>> {
    let script = args.timeline.script(env, setup, args.nodes_from.is_some(), &args.events)?;
    let mut runs = Vec::new();
    for (policy, component) in policies {
        runs.push((policy.description(), timeline::run(policy, component, &script)?));
    }
    if as_json {
        let runs: Vec<_> =
            runs.iter().map(|(policy, run)| timeline_report::json(&script, policy, run)).collect();
        match &runs[..] {
            [policy, against] => print_json(&json!({ "policy": policy, "against": against })),
            runs => print_json(&runs[0]),
        }
    } else {
        out!("{}", timeline_report::text(&script, &runs).trim_end());
    }
    Ok(script.workload.nodes)
}

/// Returns the initial nodes.
fn step_by_step(
    args: &SimulateArgs,
    env: &Env,
    mut setup: Setup,
    policies: &[Policy],
    as_json: bool,
) -> anyhow::Result<Vec<Named>> {
    for text in &args.events {
        let (event, time) = split_time(text);
        // Here, everything after `=` is a label's value.
        let is_timed = (time.is_some() && !event.contains('=')) || event.starts_with("undrain:");
        ensure!(!is_timed, "event {event:?} needs a simulation over time: add --duration");
        let event = parse_event(text, &setup.nodes, &setup.events)?;
        setup.events.push(event);
    }

    let mut runs = Vec::new();
    let mut groups = Vec::new();
    if let Some(file) = &args.replay {
        let history: History = serde_json::from_str(&read_recording(env, file)?)
            .with_context(|| format!("invalid placement history {}", file.display()))?;
        setup.streams = history.placements.len() as u64;
        for (policy, _) in policies {
            runs.push(replay(policy, &history)?);
        }
        runs.extend((runs.len() == 1).then(|| recorded(&history)));
    } else {
        for (policy, _) in policies {
            let run = simulate(policy, &setup)?;
            groups.push(named_groups(policy, &setup, &run)?);
            runs.push(run);
        }
    }

    if as_json {
        print_json(&to_json(&runs, &groups));
        return Ok(setup.nodes);
    }

    out!("{}", report::report(&setup, &runs[0], runs.get(1), &groups).trim_end());
    if setup.rebalance || runs[0].steps.iter().any(|step| step.would_move.is_some_and(|count| count > 0)) {
        note!(
            "Reassigning asks the policy about each stream in turn. A rebalance plans its transfers and may move \
             fewer: see `headwater rebalance --dry-run`, or simulate the automatic one with --duration"
        );
    }
    Ok(setup.nodes)
}

/// The policy's groups at each step. Empty if it has none.
fn named_groups(policy: &Trial, setup: &Setup, run: &Simulated) -> anyhow::Result<Vec<Split>> {
    if !policy.inputs().groups {
        return Ok(Vec::new());
    }
    let grouping = Grouping::new(policy, setup.new_streams()?.map(|stream| stream.name));
    Ok(run.steps.iter().map(|step| grouping.split(step.owners.iter().copied())).collect())
}

fn setup(args: &SimulateArgs, env: &Env) -> anyhow::Result<Setup> {
    ensure!(args.streams <= MAX_STREAMS, "a simulation has at most {MAX_STREAMS} streams");

    let nodes = match &args.nodes_from {
        Some(file) => read_nodes(env, file)?,
        None => parse_nodes(&args.nodes)?,
    };
    Ok(Setup {
        nodes,
        streams: args.streams,
        names: args.names.as_deref().map(paths::stream),
        tenants: args.tenants,
        proposer: args.proposer.clone(),
        events: Vec::new(),
        rebalance: args.rebalance,
    })
}

/// Reads a scenario's nodes, ignoring their assigned streams.
fn read_nodes(env: &Env, file: &Path) -> anyhow::Result<Vec<Named>> {
    let scenario = read_scenario(env, file)?;
    let named = scenario.nodes.into_iter().map(|mut node| {
        node.assigned = 0;
        Named { name: node.id.to_string(), node }
    });
    Ok(named.collect())
}

fn to_json(runs: &[Simulated], groups: &[Vec<Split>]) -> Value {
    let one = |index: usize| {
        let Simulated { policy, steps } = &runs[index];
        let mut run = json!({ "policy": policy.name, "version": policy.version, "steps": steps });
        for (step, split) in groups.get(index).into_iter().flatten().enumerate() {
            run["steps"][step]["groups"] = json!(split);
        }
        run
    };
    let [simulated, other] = runs else { return one(0) };
    let agree: Vec<u64> = simulated.steps.iter().zip(&other.steps).map(|(a, b)| agreement(a, b)).collect();
    json!({ "policy": one(0), "against": one(1), "on_the_same_node": agree })
}
