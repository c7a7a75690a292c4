//! `headwater serve`: runs a node.

use crate::logging;
use crate::output::out;
use crate::shutdown::{stdin_closed, stop_signal};
use clap::Args;
use headwater_env::Env;
use headwater_node_api::Exit;
use headwater_node_server::config::{ServeArgs, duration, show_duration};
use headwater_node_server::{Node, exit_if_removed, raft_heartbeat};
use std::pin::pin;
use std::time::Duration;

/// Arguments of `headwater serve`. Adding a field to the public `ServeArgs` would break its users.
#[derive(Args)]
pub struct ServeCommand {
    #[command(flatten)]
    args: ServeArgs,
    /// Longest round trip between nodes, up to 400ms. Needed above 150ms, with the same value on every node.
    /// Slows leader failover, and requires an --evict-after of at least 16 times this value.
    #[arg(long, env = "HEADWATER_PEER_RTT", value_name = "TIME", value_parser = duration)]
    peer_rtt: Option<Duration>,
}

/// Runs a node until it is signalled or loses its session.
pub async fn run(ServeCommand { args, peer_rtt }: ServeCommand, env: Env) -> anyhow::Result<Exit> {
    let (dump, with_stdin) = (args.dump_config, args.exit_with_stdin);
    let config = args.config()?;
    raft_heartbeat(config.evict_after, peer_rtt)?;
    if dump {
        let mut settings = serde_json::to_value(&config)?;
        settings["peer_rtt"] = peer_rtt.map(show_duration).into();
        out!("{settings:#}");
        return Ok(Exit::Done);
    }
    logging::init(config.log_format);
    let mut stop = pin!(async {
        tokio::select! {
            () = stop_signal() => {}
            () = stdin_closed(), if with_stdin => tracing::info!("stdin closed, shutting down"),
        }
    });
    let id = config.node;
    let node = tokio::select! {
        node = Node::start_with_peer_rtt(config, peer_rtt, env, None) => match node {
            Ok(node) => node,
            Err(error) => return Ok(exit_if_removed(id, error)?),
        },
        () = stop.as_mut() => return Ok(Exit::Done),
    };
    Ok(node.run(stop).await?)
}
