//! `headwater dev`: runs a local development cluster.

mod control;
mod demo;
mod temporary;
pub(crate) mod tls;

use self::control::{Control, NodeCommand};
use self::demo::Demo;
use self::temporary::TemporaryDir;
use crate::local_cluster::LocalCluster;
use crate::output::out;
use crate::shutdown::{stdin_closed, stop_signal};
use anyhow::{Context, bail};
use clap::{Arg, Args, Command};
use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::values::shell_word;
use headwater_node_env::Env;
use headwater_node_server::MemoryLimit;
use serde_json::json;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

/// Matches the default URL of the other commands.
const DEFAULT_PORT: u16 = 4437;
const PORT_VARIABLE: &str = "HEADWATER_PORT";
const DEMO_FAILED: &str =
    "cannot start the demo, which needs a cluster without tokens that accepts its streams";

/// Arguments of `headwater dev`.
#[derive(Args, Clone, Debug)]
pub(crate) struct DevArgs {
    #[command(subcommand)]
    command: Option<NodeCommand>,
    /// Number of nodes.
    #[arg(long, env = "HEADWATER_NODES", value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=50))]
    nodes: u16,
    /// Directory for all cluster data. It is kept on exit and reused by the next run.
    #[arg(long, global = true, env = "HEADWATER_DIR", value_name = "DIR", default_value = "headwater-dev")]
    dir: PathBuf,
    /// Client port of the first node. Its admin port is PORT+100 and its peer port PORT+200. Each further
    /// node adds 1. With 0, the system chooses free ports.
    #[arg(long, env = PORT_VARIABLE, value_name = "PORT", default_value_t = DEFAULT_PORT)]
    port: u16,
    /// Slots of each node, in order; the last value applies to the remaining nodes. As with `serve`, a changed
    /// value applies at the next start.
    #[arg(long, env = "HEADWATER_DEV_SLOTS", value_name = "N,N", value_delimiter = ',', default_value = "1")]
    slots: Vec<u32>,
    /// Memory for all nodes together, at least 128MiB for each. `auto` uses the cgroup's limit, or the RAM of a
    /// small machine; `none` sets no limit.
    #[arg(long, env = "HEADWATER_MEMORY_LIMIT", value_name = "SIZE", default_value = "auto")]
    memory_limit: MemoryLimit,
    /// Use TLS on all listeners, with a CA and certificate that are created in DIR/tls.
    #[arg(long, env = "HEADWATER_DEV_TLS", value_parser = headwater_node_server::input::switch)]
    tls: bool,
    /// Label the nodes, and append about 35 small messages a second to 60 streams of three tenants.
    #[arg(long, env = "HEADWATER_DEV_DEMO", value_parser = headwater_node_server::input::switch)]
    demo: bool,
    /// Also accept the pages of this origin, and requests for its host name, such as https://app.example. Can be
    /// repeated. By default, the nodes accept only loopback origins and host names. `*` accepts all.
    #[arg(long, value_name = "ORIGIN", value_delimiter = ',', value_parser = headwater_node_server::config::parse_origin)]
    cors_origin: Vec<String>,
    /// Create DIR, which must not exist, and delete it on exit.
    #[arg(long)]
    temporary: bool,
    /// Stop when stdin is closed, so that the cluster does not outlive the program that started it.
    #[arg(long)]
    exit_with_stdin: bool,
    /// When the cluster is ready, print its URLs as one line of JSON instead of the instructions.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    policy: headwater_node_server::PolicyFlags,
    /// Extra `serve` flags for every node, for example `-- --long-poll 10s`.
    #[arg(last = true, value_name = "FLAGS")]
    serve: Vec<String>,
}

/// Keeps `--port` from its variable if that is a URL, such as the `tcp://10.96.0.7:4437` that Kubernetes sets for a
/// Service named `headwater`.
pub(crate) fn ignore_service_link(cli: Command) -> Command {
    if !std::env::var(PORT_VARIABLE).is_ok_and(|value| value.contains("://")) {
        return cli;
    }

    let unlink = |flag: Arg| if flag.get_id() == "port" { flag.env(None) } else { flag };
    cli.mut_subcommand("dev", |dev| dev.mut_args(unlink))
}

/// Runs the cluster until Ctrl-C, or until every node has exited.
pub(crate) async fn run(args: DevArgs, env: Env) -> anyhow::Result<Exit> {
    if let Some(command) = args.command {
        return control::request(&args.dir, command).await;
    }

    headwater_node_env::stderr::start_queue();
    // Before the nodes start, so that a signal never leaves them behind.
    let signalled = stop_signal();

    let DevArgs { nodes, dir, port, slots, memory_limit, tls, demo, serve, temporary, json, .. } = args;
    let with_stdin = args.exit_with_stdin;
    let memory_limit = memory_limit.per_node(&env, nodes)?;

    // Before the cluster, so that it is dropped after it.
    let _directory = temporary.then(|| TemporaryDir::create(&dir)).transpose()?;
    let mut cluster = match port {
        0 => LocalCluster::prepare_on_free_ports(&env, &dir, nodes)?,
        _ => LocalCluster::prepare(&env, &dir, nodes, port).await?,
    };
    check_node_count(&env, &cluster.dir, nodes)?;
    if tls {
        cluster.enable_tls()?;
    }

    // Not the absolute path, which may be too long for a socket.
    let control = Control::listen(&env, &dir).await;
    let flags = if serve.is_empty() { "" } else { " and the same flags after `--`" };
    let policy = args.policy.to_args()?;
    let origins: Vec<_> = args.cors_origin.iter().map(|origin| format!("--cors-origin={origin}")).collect();
    let serve = [vec!["--no-admin-token".to_owned()], origins, policy, serve].concat();
    let mut cluster = cluster.slots(slots).memory_limit(memory_limit).serve_args(serve).start()?;

    let result = tokio::select! {
        biased;
        () = signalled => None,
        () = stdin_closed(), if with_stdin => None,
        result = supervise(&env, &mut cluster, control, demo, json) => Some(result),
    };

    if temporary {
        // A graceful stop would only save data that is about to be deleted.
        cluster.kill().await;
        return result.unwrap_or(Ok(Exit::Done));
    }
    if let Some(result) = result {
        cluster.stop().await;
        return result;
    }

    note!("stopping {nodes} nodes …");
    cluster.stop().await;
    note!(
        "stopped. {dir} contains the streams (store/), Raft logs (node-N/) and cluster secret. Resume with \
         `headwater dev --dir {dir} --nodes {nodes} --port {port}{tls}{demo}{origins}`{flags}, or delete the \
         directory to start over",
        tls = if tls { " --tls" } else { "" },
        demo = if demo { " --demo" } else { "" },
        origins =
            String::from_iter(args.cors_origin.iter().map(|origin| format!(" --cors-origin '{origin}'"))),
        dir = cluster.dir.display(),
    );
    Ok(Exit::Done)
}

/// Returns only if a node fails to start or all nodes exit.
async fn supervise(
    env: &Env,
    cluster: &mut LocalCluster,
    control: Control,
    demo: bool,
    as_json: bool,
) -> anyhow::Result<Exit> {
    cluster.wait_ready().await?;
    let demo = match demo {
        true => Some(Demo::prepare(env, &cluster.nodes).await.context(DEMO_FAILED)?),
        false => None,
    };
    match as_json {
        true => print_addresses(cluster).context("cannot write to stdout")?,
        false => print_banner(cluster, demo.as_ref()),
    }
    crate::output::note_if_unoptimised();
    tokio::select! {
        result = watch_nodes(cluster, control) => result?,
        Some(()) = OptionFuture::from(demo.as_ref().map(|demo| demo.run(env))) => {}
    }
    note!("all nodes have exited");
    Ok(Exit::Error)
}

/// Rejects restarting a cluster with fewer nodes, which might not form a quorum.
fn check_node_count(env: &Env, dir: &Path, nodes: u16) -> anyhow::Result<()> {
    let names = env.disk.list(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let number = |path: &PathBuf| path.file_name()?.to_str()?.strip_prefix("node-")?.parse::<u16>().ok();
    match names.iter().filter_map(number).max() {
        Some(existing) if existing > nodes => bail!(
            "{dir} contains a cluster of {existing} nodes: pass --nodes {existing} or choose another --dir",
            dir = dir.display()
        ),
        _ => Ok(()),
    }
}

/// Avoids `out!`, which exits without cleaning up if the program that started `dev` has died.
fn print_addresses(cluster: &LocalCluster) -> std::io::Result<()> {
    let nodes = cluster.nodes.iter().zip(&cluster.children).map(|(node, child)| {
        json!({ "id": node.id, "url": node.client_url(), "admin_url": node.admin_url(), "pid": child.id() })
    });
    let addresses = json!({
        "nodes": nodes.collect::<Vec<_>>(),
        "dir": cluster.dir,
        "ca_file": cluster.ca_file(),
    });
    writeln!(std::io::stdout(), "{addresses}")
}

fn print_banner(cluster: &LocalCluster, demo: Option<&Demo>) {
    let nodes = &cluster.nodes;
    for (node, child) in nodes.iter().zip(&cluster.children) {
        let pid = child.id().map(|pid| format!("    pid {pid}")).unwrap_or_default();
        out!("node {}    {}    admin {}{pid}", node.id, node.client_url(), node.admin_url());
    }

    let first = nodes[0].client_url();
    let last = nodes[nodes.len() - 1].client_url();
    let ca = cluster.ca_file().map(|file| shell_word(&file.display().to_string()));
    let curl = ca.as_ref().map_or_else(|| "curl".to_owned(), |ca| format!("curl --cacert {ca}"));

    out!("data      {}", cluster.dir.display());
    out!("dashboard {}/", nodes[0].admin_url());
    if let Some(demo) = demo {
        out!(
            "\nThree tenants are appending to {} streams. To see them move, open the dashboard,",
            demo.stream_count()
        );
        out!("choose `rules` under Policies, activate it and rebalance.");
    }

    out!("\ntry:");
    out!("  {curl} -L -X PUT {first}/hello -H 'Content-Type: text/plain'");
    out!("  {curl} -L -X POST {last}/hello -H 'Content-Type: text/plain' -d 'a record'");
    out!("  {curl} -L {first}/hello");

    if nodes[0].client.port() != DEFAULT_PORT || ca.is_some() {
        out!("\nto use this cluster with other headwater commands:");
        out!("  export HEADWATER_URL={first} HEADWATER_ADMIN_URL={}", nodes[0].admin_url());
    }
    if let Some(ca) = ca {
        out!("  export HEADWATER_CA_FILE={ca}");
    }

    out!(
        "\nTo see a failover, run `headwater dev kill ID` and `headwater dev restart ID` with the same --dir."
    );
    out!("Press Ctrl-C to stop the cluster.");
}

/// Executes commands and reports exits, until no node runs or awaits a restart.
async fn watch_nodes(cluster: &mut LocalCluster, mut control: Control) -> anyhow::Result<()> {
    while cluster.running() > 0 || control.expects_restart() {
        tokio::select! {
            Some((id, status)) = next_exit(cluster) => {
                let status = status.with_context(|| format!("cannot wait for node {id}"))?;
                note!("node {id} exited ({}); any other nodes keep running", describe(status));
            }
            stream = control.accept() => control.serve(stream, cluster).await,
        }
    }
    Ok(())
}

/// Waits for a node to exit, and returns its id and status. `None` if no node runs. Cancel safe.
async fn next_exit(cluster: &mut LocalCluster) -> Option<(u16, std::io::Result<ExitStatus>)> {
    let mut exits = FuturesUnordered::new();
    for (node, child) in cluster.nodes.iter().zip(&mut cluster.children) {
        if child.id().is_some() {
            exits.push(async move { (node.id, child.wait().await) });
        }
    }
    exits.next().await
}

fn describe(status: ExitStatus) -> String {
    let reasons = [
        (Exit::Replaced, "replaced by a newer process with the same node ID"),
        (Exit::Fenced, "fenced"),
        (Exit::Differs, "metadata diverged from the cluster"),
    ];
    let reason = reasons.iter().find(|(exit, _)| status.code() == Some(*exit as i32));
    reason.map_or_else(|| status.to_string(), |(_, reason)| (*reason).to_owned())
}
