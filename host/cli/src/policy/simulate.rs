//! `headwater policy simulate`: simulates placement as nodes join, leave, drain or change slots.

use super::files::{load_policy, read_config, read_scenario, read_text};
use super::report;
use crate::output::{out, print_json};
use crate::paths;
use anyhow::Context;
use clap::Args;
use headwater_env::Env;
use headwater_node_api::Exit;
use headwater_policy::History;
use headwater_policy::simulate::{
    Event, Named, Setup, Simulated, agreement, parse_event, parse_nodes, recorded, replay, simulate,
};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Arguments of `headwater policy simulate`.
#[derive(Args, Clone, Debug)]
pub struct SimulateArgs {
    /// Component file, `builtin` for the default policy, or `builtin:NAME` for a shipped one.
    file: PathBuf,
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
    /// Node that receives every request. By default, requests are spread across all nodes.
    #[arg(long, value_name = "NAME")]
    proposer: Option<String>,
    /// Event to apply after placement: join:NODE, leave:NAME, drain:NAME or slots:NAME:SLOTS. Can be
    /// repeated; events apply in order.
    #[arg(long = "event", value_name = "EVENT")]
    events: Vec<String>,
    /// Reassign every stream after each event.
    #[arg(long)]
    rebalance: bool,
    /// Compare with another component file, or `builtin`.
    #[arg(long, value_name = "FILE")]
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
}

/// Runs the simulation, or two of them side by side.
pub fn run(args: &SimulateArgs, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    let mut setup = setup(args, env)?;
    let policy = load_policy(env, &args.file, &read_config(env, args.config.as_deref())?)?;
    let against_config = read_config(env, args.against_config.as_deref())?;
    let against = args.against.as_ref().map(|file| load_policy(env, file, &against_config)).transpose()?;
    let (simulated, other) = match &args.replay {
        Some(file) => {
            let history: History = serde_json::from_str(&read_text(env, file)?)
                .with_context(|| format!("invalid placement history {}", file.display()))?;
            setup.streams = history.placements.len() as u64;
            let baseline =
                against.as_ref().map_or_else(|| Ok(recorded(&history)), |other| replay(other, &history))?;
            (replay(&policy, &history)?, Some(baseline))
        }
        None => {
            let baseline = against.as_ref().map(|other| simulate(other, &setup)).transpose()?;
            (simulate(&policy, &setup)?, baseline)
        }
    };
    match as_json {
        true => print_json(&to_json(&simulated, other.as_ref())),
        false => {
            out!("{}", report::report(&setup, &simulated, other.as_ref()).trim_end());
            if args.replay.is_none() {
                report::print_names_hint(args.names.as_deref());
            }
        }
    }
    policy.problems().iter().for_each(|problem| note!("{problem}"));
    against.iter().flat_map(|other| other.problems()).for_each(|problem| note!("--against: {problem}"));
    Ok(Exit::Done)
}

fn setup(args: &SimulateArgs, env: &Env) -> anyhow::Result<Setup> {
    let nodes = match &args.nodes_from {
        Some(file) => read_nodes(env, file)?,
        None => parse_nodes(&args.nodes)?,
    };
    let mut events: Vec<Event> = Vec::new();
    for text in &args.events {
        let event = parse_event(text, &nodes, &events)?;
        events.push(event);
    }
    Ok(Setup {
        nodes,
        streams: args.streams,
        names: args.names.as_deref().map(paths::stream),
        tenants: args.tenants,
        proposer: args.proposer.clone(),
        events,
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

fn to_json(simulated: &Simulated, other: Option<&Simulated>) -> Value {
    let one =
        |s: &Simulated| json!({ "policy": s.policy.name, "version": s.policy.version, "steps": s.steps });
    match other {
        None => one(simulated),
        Some(other) => {
            let pairs = simulated.steps.iter().zip(&other.steps);
            let agree: Vec<u64> = pairs.map(|(a, b)| agreement(a, b)).collect();
            json!({ "policy": one(simulated), "against": one(other), "on_the_same_node": agree })
        }
    }
}
