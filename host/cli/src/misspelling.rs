//! Refuses an environment variable whose name is nearly one that the command reads.
//!
//! Other unknown names are allowed, because platforms and users' own scripts set variables with our prefix too.

use anyhow::{Result, ensure};
use clap::{Arg, Command};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};

const PREFIX: &str = "HEADWATER_";
const LOG: &str = "HEADWATER_LOG";
/// The secrets that have no flag. A command reads one if it reads the same name with `_FILE`.
const SECRETS: [&str; 6] = [
    "HEADWATER_ADMIN_READ_TOKEN",
    "HEADWATER_ADMIN_TOKEN",
    "HEADWATER_APP_TOKEN",
    "HEADWATER_CLUSTER_SECRET",
    "HEADWATER_SECONDARY_APP_TOKEN",
    "HEADWATER_SECONDARY_SECRET",
];
/// The tokens for streams, each with the flags of the commands that read it.
const STREAM_TOKENS: [(&str, &[&str]); 3] = [
    ("HEADWATER_TOKEN", &["url", "token-file"]),
    ("HEADWATER_FROM_TOKEN", &["from-token-file"]),
    ("HEADWATER_TO_TOKEN", &["to-token-file"]),
];
/// Endings that only describe the value of a setting, as in `HEADWATER_DATA_DIR`.
const DESCRIPTIONS: [&str; 9] =
    ["_ADDR", "_ADDRESS", "_DIR", "_ENABLED", "_FILE", "_MODE", "_PATH", "_REQUIRED", "_URL"];
/// From this length after the prefix, a name with two typos is still recognizable.
const LONG_NAME: usize = 8;
/// Up to this length, a word with two typos is another word.
const SHORT_WORD: usize = 4;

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
    let known = read_variables(&all_flags(cli));

    let mut flags = all_flags(command);
    // The nodes of `dev` inherit its environment.
    if command.get_name() == "dev" {
        flags.extend(cli.find_subcommand("serve").into_iter().flat_map(all_flags));
    }
    let of_flags = flag_variables(&flags);
    let read = read_variables(&flags);

    let mut mistakes = Vec::new();
    for name in given {
        if known.contains(name.as_str()) || is_from_kubernetes(name) {
            continue;
        }

        let upper = name.to_ascii_uppercase();
        let described =
            without_description(&upper).filter(|meant| of_flags.contains(meant) && !given.contains(*meant));
        if let Some(meant) = closest(&upper, read.iter().copied()).or(described) {
            mistakes.push(format!("unknown variable {name}; did you mean {meant}? Rename or remove it"));
        }
    }
    mistakes
}

/// The flags of a command and of its subcommands.
fn all_flags(command: &Command) -> Vec<&Arg> {
    command.get_arguments().chain(command.get_subcommands().flat_map(all_flags)).collect()
}

fn flag_variables<'a>(flags: &[&'a Arg]) -> BTreeSet<&'a str> {
    flags.iter().filter_map(|flag| flag.get_env().and_then(OsStr::to_str)).collect()
}

/// The variables that a command with these flags reads.
fn read_variables<'a>(flags: &[&'a Arg]) -> BTreeSet<&'a str> {
    let has_flag = |long: &&str| flags.iter().any(|flag| flag.get_long() == Some(*long));
    let mut variables = flag_variables(flags);

    for secret in SECRETS {
        if variables.contains(format!("{secret}_FILE").as_str()) {
            variables.insert(secret);
        }
    }
    for (token, required) in STREAM_TOKENS {
        if required.iter().all(has_flag) {
            variables.insert(token);
        }
    }
    if has_flag(&"log-format") {
        variables.insert(LOG);
    }
    variables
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
        if typos > allowed || has_other_word(name, candidate) {
            return None;
        }
        Some((typos, candidate))
    });
    close.min().map(|(_, candidate)| candidate)
}

/// Whether `name` adds a word, or has another in place of a short one, like `PROD` for `FROM`. People name their tokens
/// freely, so before `TOKEN` one new letter is enough, as in `API` for `APP`.
fn has_other_word(name: &str, candidate: &str) -> bool {
    if name.split('_').count() != candidate.split('_').count() {
        let added_word = name.strip_prefix(candidate).and_then(|rest| rest.strip_prefix('_'));
        return added_word.is_some_and(|word| !word.is_empty());
    }

    let mut words = name.split('_').zip(candidate.split('_'));
    words.any(|(given, meant)| {
        let names_token = candidate.contains(&format!("_{meant}_TOKEN"));
        let has_new_letter = given.chars().any(|letter| !meant.contains(letter));
        let is_other = strsim::osa_distance(given, meant) > 1 || (names_token && has_new_letter);
        meant.len() <= SHORT_WORD && is_other
    })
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
            ("serve", "HEADWATER_AP_TOKEN", "APP_TOKEN"),
            ("serve", "HEADWATER_APP_TOEKN", "APP_TOKEN"),
            ("serve", "HEADWATER_ADMIN_RAED_TOKEN", "ADMIN_READ_TOKEN"),
            ("serve", "HEADWATER_SECONDARY_SECRT", "SECONDARY_SECRET"),
            ("serve", "HEADWATER_SECONDRY_APP_TOKEN", "SECONDARY_APP_TOKEN"),
            ("dev", "HEADWATER_LGO", "LOG"),
            ("restore", "HEADWATER_CLUSTER_SECERT", "CLUSTER_SECRET"),
            ("backup", "HEADWATER_ADMN_TOKEN", "ADMIN_TOKEN"),
            ("run", "HEADWATER_TOKN", "TOKEN"),
            ("ls", "HEADWATER_TOKN", "TOKEN"),
            ("copy", "HEADWATER_FORM_TOKEN", "FROM_TOKEN"),
            ("copy", "HEADWATER_TO_TOKN", "TO_TOKEN"),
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
                       TRACE_DIR VERSION IMAGE TAG HOME HOST URL_STAGING STORE_PASSWORD DATA DATA_DIR \
                       PROD_TOKEN API_TOKEN CI_TOKEN RO_TOKEN OPS_TOKEN API_TOKEN_FILE ADMIN_TOKEN_2 \
                       ADMIN_UI MAX_SIZE";
        let names: Vec<String> =
            endings.split_whitespace().map(|ending| format!("{PREFIX}{ending}")).collect();
        for command in crate::Cli::command().get_subcommands() {
            assert_eq!(mistakes(command.get_name(), &names.join(" ")), [""; 0], "{}", command.get_name());
        }
    }

    #[test]
    fn a_near_miss_of_what_the_command_does_not_read_is_allowed() {
        for (command, names) in [
            ("read", "HEADWATER_NODE HEADWATER_LABELS HEADWATER_ADMIN_TOKENS HEADWATER_LOGS"),
            ("serve", "HEADWATER_TOKENS HEADWATER_FORM_TOKEN"),
            ("probe", "HEADWATER_TOKEN2 HEADWATER_APP_TOKEN2"),
            ("backup", "HEADWATER_TOKEN2 HEADWATER_CLUSTER_SECRET2"),
        ] {
            assert_eq!(mistakes(command, names), [""; 0], "{command}");
        }
    }
}
