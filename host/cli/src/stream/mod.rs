//! Stream commands: `create`, `append`, `read`, `tail`, `head`, `ls` and `delete`.

mod append;
mod args;
mod client;
mod inspect;
mod lifecycle;
mod lines;
mod read;
mod response;
mod retry;

pub use args::StreamCommand;

use crate::address::locate_stream;
use crate::client::AdminClient;
use args::UrlArgs;
use client::StreamClient;
use headwater_env::Env;
use headwater_node_api::Exit;

/// Runs a stream command.
pub async fn run(command: StreamCommand, env: Env) -> anyhow::Result<Exit> {
    let locate = |name: String, node: UrlArgs| {
        let (node, name) = locate_stream(&name, &node.url)?;
        anyhow::Ok((StreamClient::new(env.clone(), node)?, name.to_owned()))
    };
    match command {
        StreamCommand::Create { name, content_type, ttl, expires_at, node } => {
            let (client, name) = locate(name, node)?;
            lifecycle::create(&client, &env, &name, content_type, ttl, expires_at).await?;
        }
        StreamCommand::Append { name, file, lines: true, content_type, node, .. } => {
            let (client, name) = locate(name, node)?;
            append::append_lines(&client, &name, file, content_type).await?;
        }
        StreamCommand::Append { name, data, file, lines: false, content_type, seq, close, node } => {
            let (client, name) = locate(name, node)?;
            let record = append::read_record(data, file, close).await?;
            append::append(&client, &name, record, content_type, seq, close).await?;
        }
        StreamCommand::Read { name, offset, node } => {
            let (client, name) = locate(name, node)?;
            read::read(&client, &name, offset).await?;
        }
        StreamCommand::Tail { name, offset, node } => {
            let (client, name) = locate(name, node)?;
            read::tail(&client, &name, offset).await?;
        }
        StreamCommand::Head { name, json, node } => {
            let (client, name) = locate(name, node)?;
            inspect::head(&client, &name, json).await?;
        }
        StreamCommand::Ls { prefix, admin } => {
            inspect::list(&AdminClient::new(env, &admin)?, &prefix, admin.json).await?;
        }
        StreamCommand::Delete { name, node } => {
            let (client, name) = locate(name, node)?;
            lifecycle::delete(&client, &name).await?;
        }
    }
    Ok(Exit::Done)
}
