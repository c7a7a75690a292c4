//! Stream commands: `create`, `append`, `read`, `tail`, `head`, `ls` and `delete`.

mod append;
mod args;
mod client;
mod inspect;
mod lifecycle;
mod read;
mod response;

pub use args::StreamCommand;

use crate::client::AdminClient;
use args::UrlArgs;
use client::StreamClient;
use headwater_env::Env;
use headwater_node_api::Exit;

/// Runs a stream command.
pub async fn run(command: StreamCommand, env: Env) -> anyhow::Result<Exit> {
    let client = |node: UrlArgs| StreamClient::new(env.clone(), &node.url);
    match command {
        StreamCommand::Create { name, content_type, ttl, expires_at, node } => {
            lifecycle::create(&client(node)?, &env, &name, content_type, ttl, expires_at).await?;
        }
        StreamCommand::Append { name, lines: true, content_type, node, .. } => {
            append::append_lines(&client(node)?, &name, content_type).await?;
        }
        StreamCommand::Append { name, data, file, lines: false, content_type, seq, close, node } => {
            let record = append::read_record(&env, data, file, close).await?;
            append::append(&client(node)?, &name, record, content_type, seq, close).await?;
        }
        StreamCommand::Read { name, offset, node } => read::read(&client(node)?, &name, offset).await?,
        StreamCommand::Tail { name, offset, node } => read::tail(&client(node)?, &name, offset).await?,
        StreamCommand::Head { name, json, node } => inspect::head(&client(node)?, &name, json).await?,
        StreamCommand::Ls { prefix, admin } => {
            inspect::list(&AdminClient::new(env, &admin)?, &prefix, admin.json).await?;
        }
        StreamCommand::Delete { name, node } => lifecycle::delete(&client(node)?, &name).await?,
    }
    Ok(Exit::Done)
}
