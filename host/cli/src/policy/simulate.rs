//! `headwater policy simulate`: how a component spreads many streams over described nodes, and what moves
//! when nodes join, leave, drain or change their slots. Needs no cluster. `report.rs` writes it for people.

use super::super::Exit;
use super::super::out::out;
use super::super::stream::StreamClient;
use super::super::table::json;
use super::{report, say_names, trial};
use anyhow::Context;
use clap::Args;
use headwater_env::Env;
use headwater_policy::History;
use headwater_policy::scenario::Scenario;
use headwater_policy::simulate::{
    Event, Named, Setup, Simulated, agreement, parse_event, parse_nodes, recorded, replay, simulate,
};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The flags of `headwater policy simulate`.
#[derive(Args, Clone, Debug)]
pub struct SimulateArgs {
    /// The component; `builtin` is the one in this program.
    file: PathBuf,
    /// The nodes, with commas between: NAME, NAME:SLOTS or NAME:SLOTS:LABEL=VALUE. A name of digits is the
    /// node's id. Values with commas need a file: see --nodes-from.
    #[arg(long, value_name = "NODES", default_value = "1,2,3")]
    nodes: String,
    /// Take the nodes of this scenario file instead.
    #[arg(long, value_name = "FILE", conflicts_with = "nodes")]
    nodes_from: Option<PathBuf>,
    /// How many streams are placed.
    #[arg(long, default_value_t = 1000)]
    streams: u64,
    /// The streams' paths, with the number of each where the braces are, and that of its tenant for {tenant}. By
    /// default /tenant-3/stream-1, /tenant-1/stream-2 ...
    // The value's name shows the placeholder: in the text of a help it would be a line break.
    #[arg(long, value_name = "/logs/{n}")]
    names: Option<String>,
    /// The streams belong to so many tenants, mixed.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    tenants: u64,
    /// All requests arrive at this node; by default at all of them, mixed.
    #[arg(long, value_name = "NAME")]
    proposer: Option<String>,
    /// What happens then, in order: join:NODE, leave:NAME, drain:NAME, slots:NAME:SLOTS.
    #[arg(long = "event", value_name = "EVENT")]
    events: Vec<String>,
    /// After each event, place every stream again.
    #[arg(long)]
    rebalance: bool,
    /// Compare with another component; `builtin` is the one in this program.
    #[arg(long, value_name = "FILE")]
    against: Option<PathBuf>,
    /// Decide again what a cluster has decided: a file that `headwater policy history` wrote. Shown beside
    /// what it was, or beside the component of --against.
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
    let policy = trial(env, &args.file)?;
    let against = args.against.as_ref().map(|file| trial(env, file)).transpose()?;
    let (simulated, other) = match &args.replay {
        Some(file) => {
            let history: History = serde_json::from_str(&text_of(env, file)?)
                .with_context(|| format!("{} is no history of a cluster", file.display()))?;
            setup.streams = history.placements.len() as u64;
            let beside = against.map_or_else(|| Ok(recorded(&history)), |other| replay(&other, &history))?;
            (replay(&policy, &history)?, Some(beside))
        }
        None => {
            let beside = against.map(|other| simulate(&other, &setup)).transpose()?;
            (simulate(&policy, &setup)?, beside)
        }
    };
    match as_json {
        true => json(&as_value(&simulated, other.as_ref())),
        false => {
            out!("{}", report::report(&setup, &simulated, other.as_ref()).trim_end());
            if args.replay.is_none() {
                say_names(args.names.as_deref());
            }
        }
    }
    Ok(Exit::Done)
}

fn setup(args: &SimulateArgs, env: &Env) -> anyhow::Result<Setup> {
    let nodes = match &args.nodes_from {
        Some(file) => nodes_of(env, file)?,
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
        names: args.names.as_deref().map(StreamClient::path),
        tenants: args.tenants,
        proposer: args.proposer.clone(),
        events,
        rebalance: args.rebalance,
    })
}

/// The nodes of a scenario, without what is on them.
fn nodes_of(env: &Env, file: &Path) -> anyhow::Result<Vec<Named>> {
    let scenario = Scenario::parse(&text_of(env, file)?).with_context(|| format!("in {}", file.display()))?;
    let named = scenario.nodes.into_iter().map(|mut node| {
        node.assigned = 0;
        Named { name: node.id.to_string(), node }
    });
    Ok(named.collect())
}

fn text_of(env: &Env, file: &Path) -> anyhow::Result<String> {
    let text = env.disk.read(file).with_context(|| format!("cannot read {}", file.display()))?;
    String::from_utf8(text).with_context(|| format!("{} is no text", file.display()))
}

fn as_value(simulated: &Simulated, other: Option<&Simulated>) -> Value {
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
