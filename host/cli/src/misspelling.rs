//! Refuses an environment variable whose name is nearly one that the command reads.
//!
//! Other unknown names are allowed, because platforms and users' own scripts set variables with our prefix too.

use anyhow::{Result, ensure};
use clap::Command;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};

const PREFIX: &str = "HEADWATER_";
/// The variables that have no flag.
const WITHOUT_FLAG: [&str; 10] = [
    "HEADWATER_ADMIN_READ_TOKEN",
    "HEADWATER_ADMIN_TOKEN",
    "HEADWATER_APP_TOKEN",
    "HEADWATER_CLUSTER_SECRET",
    "HEADWATER_FROM_TOKEN",
    "HEADWATER_LOG",
    "HEADWATER_SECONDARY_APP_TOKEN",
    "HEADWATER_SECONDARY_SECRET",
    "HEADWATER_TOKEN",
    "HEADWATER_TO_TOKEN",
];
/// Endings that only describe the value of a setting, as in `HEADWATER_DATA_DIR`.
const DESCRIPTIONS: [&str; 9] =
    ["_ADDR", "_ADDRESS", "_DIR", "_ENABLED", "_FILE", "_MODE", "_PATH", "_REQUIRED", "_URL"];
/// From this length after the prefix, a name with two typos is still recognizable.
const LONG_NAME: usize = 8;

/// Checks the environment of this process for the command in `arguments`.
pub(crate) fn check(cli: &Command, arguments: &[OsString]) -> Result<()> {
    let Some(command) = arguments.get(1).and_then(|name| cli.find_subcommand(name)) else { return Ok(()) };
    let given: BTreeSet<String> =
        std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()).collect();

    let mistakes = find_mistakes(cli, command, &given);
    ensure!(mistakes.is_empty(), "{}", mistakes.join("\n"));
    Ok(())
}

fn find_mistakes(cli: &Command, command: &Command, given: &BTreeSet<String>) -> Vec<String> {
    let mut known = flag_variables(cli);
    known.extend(WITHOUT_FLAG);

    let mut flags = flag_variables(command);
    // The nodes of `dev` inherit its environment.
    if command.get_name() == "dev" {
        flags.extend(cli.find_subcommand("serve").into_iter().flat_map(flag_variables));
    }

    let mut mistakes = Vec::new();
    for name in given {
        if known.contains(name.as_str()) || is_from_kubernetes(name) {
            continue;
        }

        let upper = name.to_ascii_uppercase();
        let described = without_description(&upper).filter(|it| flags.contains(it) && !given.contains(*it));
        if let Some(meant) = closest(&upper, flags.iter().copied().chain(WITHOUT_FLAG)).or(described) {
            mistakes.push(format!("unknown variable {name}; did you mean {meant}? Rename or remove it"));
        }
    }
    mistakes
}

/// The variables of a command's flags, and of those of its subcommands.
fn flag_variables(command: &Command) -> BTreeSet<&str> {
    let own = command.get_arguments().filter_map(|flag| flag.get_env().and_then(OsStr::to_str));
    own.chain(command.get_subcommands().flat_map(flag_variables)).collect()
}

/// Kubernetes sets `NAME_PORT`, `NAME_PORT_…` and `NAME_SERVICE_…` for each Service of the namespace.
fn is_from_kubernetes(name: &str) -> bool {
    name.split('_').any(|word| word == "PORT" || word == "SERVICE")
}

fn without_description(name: &str) -> Option<&str> {
    DESCRIPTIONS.iter().find_map(|ending| name.strip_suffix(ending))
}

/// The candidate that `name` differs from by the fewest typos, if it is that close to any.
fn closest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let close = candidates.filter_map(|candidate| {
        let allowed = if candidate.len() < PREFIX.len() + LONG_NAME { 1 } else { 2 };
        // Most variables are ruled out by their length, which is much cheaper to compare.
        if name.len().abs_diff(candidate.len()) > allowed {
            return None;
        }

        let typos = strsim::osa_distance(name, candidate);
        (typos <= allowed).then_some((typos, candidate))
    });
    close.min().map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn mistakes(command: &str, names: &str) -> Vec<String> {
        let cli = crate::Cli::command();
        let given = names.split_whitespace().map(str::to_owned).collect();
        find_mistakes(&cli, cli.find_subcommand(command).unwrap(), &given)
    }

    #[test]
    fn a_near_miss_names_what_was_meant() {
        for (command, name, meant) in [
            ("serve", "HEADWATER_AUHT", "AUTH"),
            ("serve", "HEADWATER__AUTH", "AUTH"),
            ("serve", "HEADWATR_AUTH", "AUTH"),
            ("serve", "headwater_auth", "AUTH"),
            ("serve", "HEADWATER_AUTH_MODE", "AUTH"),
            ("serve", "HEADWATER_LABELS", "LABEL"),
            ("serve", "HEADWATER_NODEID", "NODE_ID"),
            ("serve", "HEADWATER_CORS_ORIGINS", "CORS_ORIGIN"),
            ("serve", "HEADWATER_CLUSTR_SECERT", "CLUSTER_SECRET"),
            ("serve", "HEADWATER_TLS_CERT_FILE", "TLS_CERT"),
            ("serve", "HEADWATER_DATA_DIR", "DATA"),
            ("dev", "HEADWATER_AUHT", "AUTH"),
            ("restore", "HEADWATER_WAL_STOR", "WAL_STORE"),
            ("delete", "HEADWATER_ULR", "URL"),
            ("policy", "HEADWATER_ADMIN_URI", "ADMIN_URL"),
        ] {
            let expected =
                format!("unknown variable {name}; did you mean {PREFIX}{meant}? Rename or remove it");
            assert_eq!(mistakes(command, name), [expected]);
        }
    }

    #[test]
    fn the_variables_of_a_kubernetes_service_are_allowed() {
        for service in ["", "S", "_0", "_ADMIN", "_PEER", "_TLS", "_WAL", "_LONG", "_HEADLESS"] {
            for ending in ["PORT", "PORT_4437_TCP", "PORT_4437_TCP_ADDR", "SERVICE_HOST", "SERVICE_PORT_HTTP"]
            {
                for command in ["serve", "dev"] {
                    assert_eq!(mistakes(command, &format!("HEADWATER{service}_{ending}")), [""; 0]);
                }
            }
        }
    }

    #[test]
    fn the_variables_of_other_programs_are_allowed() {
        let endings = "URL TOKEN TO_TOKEN ADMIN_URL CA_FILE JSON NODES DIR BINARY HELM_RELEASE WAL_AWS_REGION \
                       WAL_PGHOST BACKUP_AWS_ENDPOINT TEST_LONG TEST_COMPILED FAULTS SEED SEEDS SLOW RATE ROUNDS \
                       TRACE_DIR VERSION IMAGE TAG HOME HOST URL_STAGING STORE_PASSWORD DATA DATA_DIR";
        let names: Vec<String> =
            endings.split_whitespace().map(|ending| format!("{PREFIX}{ending}")).collect();
        for command in crate::Cli::command().get_subcommands() {
            assert_eq!(mistakes(command.get_name(), &names.join(" ")), [""; 0], "{}", command.get_name());
        }
        assert_eq!(mistakes("read", "HEADWATER_NODE HEADWATER_LABELS"), [""; 0]);
    }
}
