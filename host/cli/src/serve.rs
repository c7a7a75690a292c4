//! `headwater serve`: runs a node.

use crate::logging;
use crate::output::out;
use crate::shutdown::{stdin_closed, stop_signal};
use headwater_env::Env;
use headwater_node_api::Exit;
use headwater_node_server::Node;
use headwater_node_server::config::ServeArgs;
use std::pin::pin;

/// Runs a node until it is signalled or loses its session.
pub async fn run(args: ServeArgs, env: Env) -> anyhow::Result<Exit> {
    let (dump, with_stdin) = (args.dump_config, args.exit_with_stdin);
    let config = args.config()?;
    if dump {
        out!("{}", serde_json::to_string_pretty(&config)?);
        return Ok(Exit::Done);
    }
    logging::init(config.log_format);
    let mut stop = pin!(async {
        tokio::select! {
            () = stop_signal() => {}
            () = stdin_closed(), if with_stdin => tracing::info!("stdin closed, shutting down"),
        }
    });
    let node = tokio::select! {
        node = Node::start(config, env, None) => node?,
        () = stop.as_mut() => return Ok(Exit::Done),
    };
    Ok(node.run(stop).await?)
}
