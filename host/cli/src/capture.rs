//! Runs a command inside another program, with that program's `Env`, and captures what it prints. For the simulation.

use crate::{Cli, dispatch, fail, parse, usage_exit};
use clap::CommandFactory;
use headwater_node_env::Env;
use std::cell::RefCell;
use std::ffi::OsString;
use std::process::ExitCode;

tokio::task_local! {
    static PRINTED: RefCell<Printed>;
}

#[derive(Default)]
struct Printed {
    stdout: Vec<u8>,
    stderr: String,
}

/// The result of a command.
#[derive(Debug)]
#[non_exhaustive]
pub struct Output {
    /// The status with which its process would exit.
    pub status: ExitCode,
    /// What it has written to stdout.
    pub stdout: Vec<u8>,
    /// Its diagnostics.
    pub stderr: String,
}

/// Runs `headwater` with these arguments. Commands that handle signals, start programs or use a terminal need a real
/// process.
pub async fn run(arguments: &[&str], env: Env) -> Output {
    let arguments = ["headwater"].iter().chain(arguments).map(OsString::from).collect();
    let command = async {
        let status = match parse(Cli::command(), arguments) {
            Ok(cli) => dispatch(cli.command, env).await.unwrap_or_else(fail),
            Err(error) => {
                let text = error.render().to_string();
                let _ = if error.use_stderr() { stderr(&text) } else { stdout(text.as_bytes()) };
                usage_exit(&error)
            }
        };

        let Printed { stdout, stderr } = PRINTED.with(RefCell::take);
        Output { status, stdout, stderr }
    };
    PRINTED.scope(RefCell::default(), command).await
}

/// Whether this task is a captured command.
pub(crate) fn is_active() -> bool {
    PRINTED.try_with(|_| ()).is_ok()
}

/// Returns false unless this task is a captured command.
pub(crate) fn stdout(bytes: &[u8]) -> bool {
    PRINTED.try_with(|printed| printed.borrow_mut().stdout.extend_from_slice(bytes)).is_ok()
}

/// Returns false unless this task is a captured command.
pub(crate) fn stderr(text: &str) -> bool {
    PRINTED.try_with(|printed| printed.borrow_mut().stderr.push_str(text)).is_ok()
}
