//! `headwater run`: runs a command, and stores its output in a new stream.
//!
//! `job` supervises the processes, `output` copies what they print, and `log` stores it. A failure of the log never
//! ends the job or changes the exit status.

mod args;
mod create;
mod delivery;
mod job;
mod log;
mod output;
mod processes;
mod sentinel;
mod spawn;

pub(crate) use args::RunArgs;

use super::signals::{self, STOP_TIMEOUT, Stop};
use super::{connect, lifecycle};
use crate::credentials::variables_with_token;
use crate::output::format::sanitize;
use crate::paths;
use anyhow::{Context, Result, anyhow};
use headwater_client::internal::Token;
use headwater_client::{CloseReason, Stream};
use headwater_node_env::Env;
use job::Job;
use log::Log;
use output::Output;
use rustix::process::Signal;
use std::io;
use std::process::{Command, ExitCode};
use std::time::Duration;
use tokio::net::unix::pipe;

/// How long the log may still take after a second signal.
const FINAL_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) async fn run(args: RunArgs, env: &Env) -> Result<ExitCode> {
    // A blocked terminal must not hold up signals or renewals.
    headwater_node_env::stderr::start_queue();
    let token = args.node.credentials.token(env)?;
    let (command, pipe) = prepare_command(&args, &token).context("cannot create a pipe")?;
    let mut log = Log::create(env, open_stream(env, &args, token)?, &args).await?;
    let (stop, received) = Stop::listen(env, &handled_signals())?;

    let job = match Job::start(env, command, args.kill_after) {
        Ok(job) => job,
        Err(error) => {
            let program = args.command[0].to_string_lossy();
            let message = format!("headwater: cannot run {}: {error}", sanitize(&program));
            note!("{message}");
            log.write(format!("{message}\n").as_bytes()).await;
            wait_for_log(env, &stop, log.close(Some(CloseReason::Failed))).await;
            // Shells use the same statuses.
            return Ok(ExitCode::from(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 }));
        }
    };
    let cancellation = log.cancellation();
    let output = Output::start(env, pipe, log);
    let outcome = job.wait(&stop, received, &cancellation).await;
    let closing = async { output.finish(outcome.is_stopped).await?.close(outcome.close_reason()).await };
    wait_for_log(env, &stop, closing).await;
    let was_interrupted = outcome.status == signals::exit_status(Signal::INT.as_raw());
    if was_interrupted && stop.signal().await == Some(Signal::INT) {
        return Ok(signals::exit_by(Signal::INT));
    }
    Ok(ExitCode::from(outcome.status))
}

/// The command and its output. Stdout and stderr share one pipe, because two would lose their order.
fn prepare_command(args: &RunArgs, token: &Token) -> io::Result<(Command, pipe::Receiver)> {
    let (reader, writer) = io::pipe()?;
    let mut command = Command::new(&args.command[0]);
    command.args(&args.command[1..]).stdout(writer.try_clone()?).stderr(writer);
    for name in variables_with_token(token) {
        command.env_remove(name);
    }
    Ok((command, pipe::Receiver::from_owned_fd(reader.into())?))
}

fn open_stream(env: &Env, args: &RunArgs, token: Token) -> Result<Stream> {
    let (url, name) = args.node.locate(env, &args.name)?;
    lifecycle::check_name(name)?;
    let mut builder = connect::builder(env, url, &args.node.credentials.ca, token)?
        .reconnect_timeout(Duration::MAX)
        .on_retry(|error, _| note!("headwater: {}: retrying", sanitize(&error.to_string())));
    for url in &args.fallback_url {
        builder = builder.node(url);
    }
    Ok(builder.build()?.stream_at(paths::stream(name)))
}

fn handled_signals() -> Vec<Signal> {
    // A script starts its background jobs with SIGINT ignored, but `kill -INT` should still stop this one.
    let mut handled = vec![Signal::INT, Signal::TERM];
    for signal in [Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2] {
        if !signals::is_ignored(signal) {
            handled.push(signal);
        }
    }
    handled
}

/// Waits for `closing` as long as signals allow, and reports a failure.
async fn wait_for_log(env: &Env, stop: &Stop, closing: impl Future<Output = Result<()>>) {
    let deadline = async {
        stop.requested().await;
        if env.timeout(STOP_TIMEOUT, stop.repeated()).await.is_some() {
            env.clock.sleep(FINAL_TIMEOUT).await;
        }
    };
    let result = tokio::select! {
        result = closing => result,
        () = deadline => Err(anyhow!("stopped waiting for the server after a signal")),
    };
    if let Err(error) = result {
        crate::report(&error.context("the log is incomplete"));
    }
}
