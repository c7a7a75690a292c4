//! `headwater policy`: push, list, try, activate, roll back on a running cluster. What needs no cluster is in
//! files of its own: `new.rs`, `build.rs`, `check.rs`, `test.rs`, `simulate.rs`.

mod bars;
mod build;
mod check;
mod log;
mod new;
mod report;
mod simulate;
mod test;

use super::Exit;
use super::client::{AdminArgs, AdminClient};
use super::out::out;
use super::stream::StreamClient;
use super::table::{field, json, table};
use anyhow::Context;
use bytes::Bytes;
use clap::{Args, Subcommand};
use headwater_env::Env;
use headwater_metadata::Digest;
use headwater_policy::Trial;
use headwater_policy::simulate::NAMES;
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// What cannot stand in one part of a path.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Longer than a node waits for all others and for the log, before it says what it waited for in vain. It does
/// not go on without a client.
const ALL_NODES: Duration = Duration::from_secs(90);

/// The flags of `headwater policy`.
#[derive(Args, Clone, Debug)]
pub struct PolicyArgs {
    #[command(subcommand)]
    command: PolicyCommand,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Subcommand, Clone, Debug)]
enum PolicyCommand {
    #[command(flatten)]
    Offline(OfflineCommand),
    #[command(flatten)]
    Cluster(ClusterCommand),
}

/// What needs no cluster.
#[derive(Subcommand, Clone, Debug)]
enum OfflineCommand {
    /// Write a crate for a policy of your own. Needs no cluster.
    New(new::NewArgs),
    /// Make a component of a policy's crate, or of a core module that another compiler made. Needs no cluster.
    Build(build::BuildArgs),
    /// Say whether a cluster would take a component, and what it is. Needs no cluster.
    Check {
        /// The component; `builtin` is the one in this program.
        file: PathBuf,
        /// Nodes of the cluster that it is meant for; it is tried with ten times as many.
        #[arg(long, default_value_t = 3)]
        nodes: usize,
        /// It may be made of parts, which fuel does not bound; see `push`.
        #[arg(long)]
        trusted: bool,
    },
    /// Ask a component what scenario files ask, and show where it decides otherwise. Needs no cluster.
    Test(test::TestArgs),
    /// Place many streams on described nodes; show how they spread and what moves when nodes come and
    /// go. Needs no cluster.
    Simulate(simulate::SimulateArgs),
}

#[derive(Subcommand, Clone, Debug)]
enum ClusterCommand {
    /// The policies of the cluster, and on which nodes they are ready.
    List,
    /// Give the cluster a component. It decides nothing until it is activated.
    Push {
        /// The component; `builtin` is the one in this program.
        file: PathBuf,
        /// A name for people.
        #[arg(long)]
        name: String,
        /// It may be made of parts that call each other, as components of JavaScript are. Fuel does not bound
        /// that: a hostile one could hold up every node.
        #[arg(long)]
        trusted: bool,
    },
    /// Let a policy decide from now on.
    Activate {
        /// Its digest, the beginning of it, or its name (the newest one of the name).
        policy: String,
        /// Go back by itself when it fails so often within a minute on any one node.
        #[arg(long, value_name = "FAULTS")]
        rollback_after: Option<NonZeroU32>,
    },
    /// Ask a policy about everything that is decided, without effect; without one, show what it says.
    Shadow {
        /// Its digest, the beginning of it, or its name.
        policy: Option<String>,
        /// Ask it no longer.
        #[arg(long, conflicts_with = "policy")]
        stop: bool,
    },
    /// Go back to the policy that decided before this one; again, to the one before that.
    Rollback {
        /// The policy to leave: its digest, the beginning of it, or its name, unless the one that decides shares that
        /// with others. Nothing changes when another one decides by now, as after it was rolled back by itself.
        policy: Option<String>,
    },
    /// What happened to the policies: when, and which node was asked for it.
    Log,
    /// Write the placements that a node applied last, as JSON: for `simulate --replay`.
    History,
    /// Show where the cluster's next streams would go if a policy decided, from its present state.
    Forecast {
        /// Its digest, the beginning of it, or its name.
        policy: String,
        /// How many streams.
        #[arg(long, default_value_t = 1000)]
        streams: u64,
        /// Their paths, with the number of each where the braces are; see `simulate`.
        #[arg(long, value_name = "/logs/{n}")]
        names: Option<String>,
    },
    /// Remove a policy that neither decides nor is what a rollback goes back to.
    Remove {
        /// Its digest, the beginning of it, or its name.
        policy: String,
    },
}

/// Runs one of them.
pub async fn run(args: PolicyArgs, env: Env) -> anyhow::Result<Exit> {
    let as_json = args.admin.json;
    match args.command {
        PolicyCommand::Offline(command) => without_cluster(command, &env, as_json),
        PolicyCommand::Cluster(command) => on_cluster(command, &args.admin, env).await,
    }
}

fn without_cluster(command: OfflineCommand, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    match command {
        OfflineCommand::New(new) => new::run(&new, env, as_json),
        OfflineCommand::Build(build) => build::run(&build, env, as_json),
        OfflineCommand::Check { file, nodes, trusted } => {
            let component = read(env, &file)?;
            if !trusted {
                headwater_policy::all_is_metered(&component)?;
            }
            check::run(&component, nodes, as_json)
        }
        OfflineCommand::Test(test) => test::run(&test, env, as_json),
        OfflineCommand::Simulate(simulate) => simulate::run(&simulate, env, as_json),
    }
}

async fn on_cluster(command: ClusterCommand, admin: &AdminArgs, env: Env) -> anyhow::Result<Exit> {
    let as_json = admin.json;
    let client = AdminClient::new(env.clone(), admin)?;
    match command {
        ClusterCommand::List => list(&client, as_json).await?,
        ClusterCommand::Push { file, name, trusted } => {
            let component = read(&env, &file)?;
            // The listener of clients would take the component for a new stream.
            client.get("/health").await?;
            // A large one takes a while to compile.
            let client = client.patience(Duration::from_secs(120));
            let path = format!("{}{}", path(&name), if trusted { "?trusted=true" } else { "" });
            let pushed = client.call(Method::PUT, &path, Bytes::from(component)).await?;
            let version = field(&pushed, "version");
            show(
                &pushed,
                as_json,
                &format!("{name} {version} decides nothing yet: headwater policy activate {name}"),
            );
        }
        ClusterCommand::Shadow { policy, stop } => {
            shadow(&client.patience(ALL_NODES), policy, stop, as_json).await?;
        }
        ClusterCommand::Activate { policy, rollback_after } => {
            let activation = json!({ "digest": policy, "rollback_after": rollback_after });
            let client = client.patience(ALL_NODES);
            show_active(&client.post("/admin/policies/activate", &activation).await?, as_json);
        }
        ClusterCommand::Rollback { policy } => {
            let (client, left) = (client.patience(ALL_NODES), json!({ "digest": policy }));
            show_active(&client.post("/admin/policies/rollback", &left).await?, as_json);
        }
        ClusterCommand::Log => log::run(&client, as_json).await?,
        ClusterCommand::History => json(&client.get("/admin/placements").await?),
        ClusterCommand::Forecast { policy, streams, names } => {
            let path = format!("{}/simulate", path(&policy));
            let called = names.as_deref().map(StreamClient::path);
            let next = client.post(&path, &json!({ "streams": streams, "names": called })).await?;
            match as_json {
                true => json(&next),
                false => {
                    out!("{}", report::forecast(&next).trim_end());
                    say_names(names.as_deref());
                }
            }
        }
        ClusterCommand::Remove { policy } => {
            let removed = client.call(Method::DELETE, &path(&policy), Bytes::new()).await?;
            show(&removed, as_json, &format!("{policy} is removed"));
        }
    }
    Ok(Exit::Done)
}

/// A component: a file, or the one in this program.
fn read(env: &Env, file: &Path) -> anyhow::Result<Vec<u8>> {
    if file == Path::new("builtin") {
        return Ok(headwater_policy::builtin().1.to_vec());
    }
    env.disk.read(file).with_context(|| format!("cannot read {}", file.display()))
}

/// A component to try out.
fn trial(env: &Env, file: &Path) -> anyhow::Result<Trial> {
    Trial::load(&read(env, file)?).with_context(|| format!("{} is no policy", file.display()))
}

/// A number with its noun.
fn plural(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Says what the streams were called when nobody chose that: a rule that goes by paths shows nothing then.
fn say_names(chosen: Option<&str>) {
    if chosen.is_none() {
        eprintln!("The streams were called {NAMES}; other paths: --names '/logs/{{n}}'");
    }
}

/// Where the admin API has a policy, by what a person calls it.
fn path(policy: &str) -> String {
    format!("/admin/policies/{}", utf8_percent_encode(policy, SEGMENT))
}

/// Writes the digest for scripts, and beside it for a person what it means.
fn show(value: &Value, as_json: bool, meaning: &str) {
    if as_json {
        return json(value);
    }
    out!("{}", field(value, "digest"));
    eprintln!("{meaning}");
}

fn show_active(active: &Value, as_json: bool) {
    let (name, index) = (field(active, "name"), field(active, "activated_index"));
    let decides = || format!("{name} decides on every node, from index {index} of the log on");
    show(active, as_json, &active["without_effect"].as_str().map_or_else(decides, str::to_owned));
}

async fn shadow(
    client: &AdminClient,
    policy: Option<String>,
    stop: bool,
    as_json: bool,
) -> anyhow::Result<()> {
    const PATH: &str = "/admin/policies/shadow";
    if let Some(policy) = policy {
        let tried = client.post(PATH, &json!({ "digest": policy })).await?;
        let meaning =
            format!("{} is asked beside the active policy: headwater policy shadow", field(&tried, "name"));
        show(&tried, as_json, &meaning);
        return Ok(());
    }
    let found = match stop {
        true => client.call(Method::DELETE, PATH, Bytes::new()).await?,
        false => client.get(PATH).await?,
    };
    if as_json {
        json(&found);
        return Ok(());
    }
    if found["digest"].is_null() {
        out!("no policy is tried");
        return Ok(());
    }
    out!("{} on nodes {}", field(&found, "name"), field(&found, "nodes"));
    for what in ["placements", "routes"] {
        let tally = &found[what];
        out!("{what}: {} judged, {} alike", field(tally, "judged"), field(tally, "agreed"));
        for (kind, differences) in tally["differed"].as_object().into_iter().flatten() {
            out!("  {kind}: {}", field(differences, "count"));
            for it in differences["examples"].as_array().into_iter().flatten() {
                let [asked, decided, candidate] = ["asked", "decided", "candidate"].map(|key| field(it, key));
                out!("    {asked}: {decided}, the candidate says {candidate}");
            }
        }
    }
    out!("{} not judged: there were too many", field(&found, "skipped"));
    Ok(())
}

async fn list(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let policies = client.get("/admin/policies").await?;
    if as_json {
        json(&policies);
        return Ok(());
    }
    let mut rows: Vec<Vec<String>> = policies["policies"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|policy| {
            let digest = field(policy, "digest");
            let state = match &digest {
                _ if policy["broken"].is_string() => "cannot run",
                d if policies["active"] == **d => "active",
                d if policies["shadow"] == **d => "shadow",
                d if policies["previous"] == **d => "previous",
                _ => "",
            };
            let short = digest.get(..12).unwrap_or(&digest).to_owned();
            let columns = ["name", "version", "size", "ready_on", "faults"].map(|c| field(policy, c));
            [&[short, state.to_owned()][..], &columns].concat()
        })
        .collect();
    // The native rule is no component, and yet what decides, or what a rollback goes back to.
    for state in ["active", "previous"] {
        if policies[state] == Digest::BUILTIN.to_string() {
            rows.insert(0, ["-", state, "native", "-", "-", "-", "-"].map(str::to_owned).to_vec());
        }
    }
    table(&["DIGEST", "STATE", "NAME", "VERSION", "SIZE", "READY ON", "FAULTS"], &rows);
    if let Some(why) = policies["without_effect"].as_str() {
        eprintln!("{why}");
    }
    Ok(())
}
