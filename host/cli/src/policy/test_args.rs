//! Arguments of `headwater policy test`.
//!
//! The value of `--survive` is optional, so clap takes a path that follows the flag for its value. This module puts
//! such a path back among the others.

use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};
use headwater_node_admin_api::outages::Survive;
use std::path::{Path, PathBuf};

/// Arguments of `headwater policy test`.
#[derive(Clone, Debug)]
pub(crate) struct TestArgs {
    pub path: PathBuf,
    pub scenarios: Vec<PathBuf>,
    pub config: Option<PathBuf>,
    /// `Some(None)` for the flag without a value.
    pub survive: Option<Option<Survive>>,
}

#[derive(Args)]
struct TestFlags {
    /// A project directory, a component, `builtin`, `builtin:NAME`, or a .toml file of rules. Defaults to the current
    /// directory, or to the project whose `scenarios/` has the first SCENARIO.
    path: Option<PathBuf>,
    /// Scenario files, TOML or JSON, or directories of them. Defaults to `scenarios/` in the project or next to PATH.
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<PathBuf>,
    /// Policy configuration, for the scenarios without a `config` of their own. Rules apply to all scenarios.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Repeat each placement case under the loss of each node and each zone, and fail if a stream then gets no node.
    /// With `node`, only nodes are lost. With `zone`, a node must have the label `zone`.
    #[arg(long, value_name = "node|zone")]
    survive: Option<Option<String>>,
}

impl Args for TestArgs {
    fn augment_args(command: Command) -> Command {
        TestFlags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        TestFlags::augment_args_for_update(command)
    }
}

impl FromArgMatches for TestArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<TestArgs, Error> {
        let flags = TestFlags::from_arg_matches(matches)?;
        let mut paths = Vec::from_iter(flags.path.into_iter().chain(flags.scenarios));
        let mut survive = flags.survive.is_some().then_some(None);
        if let Some(word) = flags.survive.flatten() {
            match word.parse::<Survive>() {
                Ok(outages) => survive = Some(Some(outages)),
                Err(_) if is_path(&word) => paths.insert(paths_before_survive(matches), word.into()),
                Err(expected) => {
                    let message = format!("invalid value '{word}' for '--survive': {expected}");
                    return Err(Error::raw(ErrorKind::InvalidValue, message));
                }
            }
        }
        let path = if paths.is_empty() { PathBuf::from(".") } else { paths.remove(0) };
        Ok(TestArgs { path, scenarios: paths, config: flags.config, survive })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = TestArgs::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Any other word is probably a misspelt value.
#[allow(clippy::disallowed_methods, reason = "arguments are parsed before there is an environment")]
fn is_path(word: &str) -> bool {
    word.contains(['/', '.', ':']) || word == "builtin" || Path::new(word).exists()
}

fn paths_before_survive(matches: &ArgMatches) -> usize {
    let indices = ["path", "scenarios"].into_iter().filter_map(|id| matches.indices_of(id)).flatten();
    indices.filter(|index| Some(*index) < matches.index_of("survive")).count()
}
