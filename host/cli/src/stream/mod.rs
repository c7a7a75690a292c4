//! Stream commands: `create`, `append`, `run`, `renew`, `close`, `read`, `tail`, `head`, `ls` and `delete`.

mod append;
mod append_lines;
mod args;
pub(crate) mod connect;
mod delete_prefix;
mod history;
mod inspect;
mod leftovers;
mod lifecycle;
mod lines;
mod list;
mod read;
mod run;
mod signals;

pub(crate) use args::StreamCommand;

use crate::{paths, remedy};
use args::UrlArgs;
use headwater_node_env::Env;
use std::process::ExitCode;

/// Runs a stream command.
pub(crate) async fn run(command: StreamCommand, env: Env) -> anyhow::Result<ExitCode> {
    dispatch(command, env).await.map_err(remedy::stream)
}

async fn dispatch(command: StreamCommand, env: Env) -> anyhow::Result<ExitCode> {
    let open = |name: &str, node: &UrlArgs| {
        let (url, name) = node.locate(&env, name)?;
        anyhow::Ok(connect::connect(&env, url, &node.credentials)?.stream_at(paths::stream(name)))
    };

    let result = match command {
        StreamCommand::Create { name, content_type, ttl, expires_at, close_after, node } => {
            let stream = open(&name, &node)?;
            let (_, name) = node.locate(&env, &name)?;
            lifecycle::create(&stream, &env, name, &content_type, ttl, expires_at, close_after).await
        }
        StreamCommand::Append { name, file, lines: true, content_type, close, reason, node, .. } => {
            let stream = open(&name, &node)?;
            let reason = reason.map(Into::into);
            return append_lines::append_lines(&env, stream, file, content_type, close, reason).await;
        }
        StreamCommand::Append { name, data, file, lines: false, content_type, seq, close, reason, node } => {
            let stream = open(&name, &node)?;
            let record = append::read_record(data, file, close).await?;
            append::append(stream, record, content_type, seq, close, reason.map(Into::into)).await
        }
        StreamCommand::Run(args) => return run::run(args, &env).await,
        StreamCommand::Renew { name, node } => lifecycle::renew(&open(&name, &node)?).await,
        StreamCommand::Close { name, reason, node } => {
            lifecycle::close(&open(&name, &node)?, reason.map(Into::into)).await
        }
        StreamCommand::Read { name, offset, history, before, node } => {
            read::read(&open(&name, &node)?, history.start(offset, &env), before).await
        }
        StreamCommand::Tail { name, offset, history, wait, exit_status, node } => {
            let ending = read::tail(&env, &open(&name, &node)?, history.start(offset, &env), wait).await?;
            return Ok(ExitCode::from(if exit_status { ending.exit_status() } else { 0 }));
        }
        StreamCommand::Head { name, json, node } => inspect::head(&open(&name, &node)?, json).await,
        StreamCommand::Ls(args) => list::run(args, env).await,
        StreamCommand::Delete { name, prefix, yes, leftovers, mut node } => {
            node.url.admin_flag.clone_from(&leftovers.admin);
            match name {
                Some(name) => lifecycle::delete(&open(&name, &node)?).await,
                None => delete_prefix::run(&env, &prefix.unwrap_or_default(), yes, &node, leftovers).await,
            }
        }
    };
    result.map(|()| ExitCode::SUCCESS)
}
