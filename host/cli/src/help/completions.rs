//! `headwater completions`.

use crate::output::print_file;
use clap::{Args, Command};
use clap_complete::Shell;
use headwater_node_admin_api::Exit;

/// Arguments of `headwater completions`.
#[derive(Args)]
pub(crate) struct CompletionsArgs {
    /// The shell. For example, add `source <(headwater completions bash)` to ~/.bashrc.
    shell: Shell,
}

/// Prints the script.
pub(crate) fn run(args: &CompletionsArgs, mut command: Command) -> Exit {
    // Buffered, because the generator panics if a write fails.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "headwater", &mut script);
    print_file(&String::from_utf8_lossy(&script));
    Exit::Done
}
