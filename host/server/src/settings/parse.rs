//! Parses settings from flags alone, for nodes that run inside a test's process.

use super::{Platform, Settings, SingleDefaults};
use crate::config::ConfigError;
use clap::{ArgMatches, Args, Command, FromArgMatches};

impl Settings {
    /// Parses the flags of `headwater serve`, and ignores environment variables. `--node-id`, `--data` and `--store`
    /// are required, even with `--single`.
    pub fn from_flags(flags: &[&str]) -> Result<Settings, ConfigError> {
        let given = matches(command(), flags)?;
        let platform = Platform { data: ".".to_owned(), ..Platform::default() };
        let defaults = SingleDefaults::new(&given, platform)?;

        let completed = matches(defaults.apply(command()), flags)?;
        Settings::from_arg_matches(&completed).map_err(|error| ConfigError(error.to_string()))
    }

    /// A node with a store in memory and these further flags.
    #[cfg(test)]
    pub(crate) fn in_memory(flags: &[&str]) -> Result<Settings, ConfigError> {
        Settings::from_flags(&[&["--node-id=1", "--data=/data", "--store=memory://"], flags].concat())
    }
}

fn command() -> Command {
    Settings::augment_args(Command::new("serve")).no_binary_name(true).mut_args(|arg| arg.env(None))
}

fn matches(command: Command, flags: &[&str]) -> Result<ArgMatches, ConfigError> {
    command.try_get_matches_from(flags).map_err(|error| ConfigError(error.to_string()))
}
