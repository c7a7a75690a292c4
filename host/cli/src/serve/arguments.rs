//! Completes the command line of `serve` before it is parsed: from `--config`, and then with the defaults of `--single`.

use super::{config_file, data_directory};
use anyhow::Result;
use clap::{ArgMatches, Command};
use headwater_node_env::Env;
use headwater_node_server::secret::Variables;
use headwater_node_server::{Platform, SingleDefaults};
use std::ffi::OsString;

/// Adds the settings of a file to `arguments`, and returns the definition to parse them with. Leaves other commands
/// as they are.
pub(crate) fn complete(env: &Env, cli: Command, arguments: &mut Vec<OsString>) -> Result<Command> {
    if arguments.get(1).is_none_or(|command| command != "serve") {
        return Ok(cli);
    }
    let serve = cli.find_subcommand("serve").expect("`serve` is a command");
    let Some(given) = parse_leniently(serve, arguments) else { return Ok(cli) };
    let file = config_file::read(env, serve, &given)?;
    arguments.splice(2..2, file.flags);
    let Some(given) = parse_leniently(serve, arguments) else { return Ok(cli) };
    let mut defaults = SingleDefaults::new(&given, platform())?;
    for id in file.turned_off {
        defaults.remove(id.as_str());
    }
    Ok(cli.mut_subcommand("serve", |serve| defaults.apply(serve)))
}

/// Required flags may still be missing. The real parse reports any other error.
fn parse_leniently(serve: &Command, arguments: &[OsString]) -> Option<ArgMatches> {
    serve.clone().ignore_errors(true).try_get_matches_from(&arguments[1..]).ok()
}

/// What the defaults of `--single` take from the environment of this process.
pub(crate) fn platform() -> Platform {
    Platform {
        secrets: Variables::read(),
        port: std::env::var_os("PORT").map(|port| port.to_string_lossy().into_owned()),
        // On Fly.io, the host's name does not resolve to its address in the private network.
        private_ip: std::env::var("FLY_PRIVATE_IP").ok().and_then(|ip| ip.parse().ok()),
        data: data_directory::default().display().to_string(),
    }
}
