//! Names the environment variables that are quoted, empty or invalid. Never shows a value, which may be a secret.
//!
//! Values are not corrected: a deployment may rely on a secret with quotes, and an empty `HEADWATER_AUTH` that counted as
//! unset would turn authentication off.

use clap::Command;
use clap::error::{ContextKind, ErrorKind};
use std::ffi::OsString;

const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];
/// The commands that run a node or open a store.
const SERVER_COMMANDS: [&str; 5] = ["backup", "dev", "restore", "serve", "verify"];
/// The variables that only those commands read.
const SERVER_PREFIXES: [&str; 6] = ["AWS_", "AZURE_", "GOOGLE_", "IDENTITY_", "OTEL_", "PG"];
const SERVER_NAMES: [&str; 3] = ["FLY_PRIVATE_IP", "PORT", "TMPDIR"];
const PROXY_NAMES: [&str; 4] = ["ALL_PROXY", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];

/// A warning for each variable whose value is in quotes.
pub(crate) fn quoted() -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, value) in relevant() {
        if unquote(&value).is_some() {
            warnings.push(format!(
                "{name} is enclosed in quotes, which are part of its value. Docker keeps the quotes of an env \
                 file. Remove them, unless your cluster already relies on this value"
            ));
        }
    }
    warnings
}

/// A warning for each variable that is empty.
pub(crate) fn empty() -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, value) in relevant() {
        let is_customary = is_proxy(&name) || name == "AWS_PAGER";
        if value.trim().is_empty() && !is_customary {
            warnings.push(format!("{name} is set but empty; give it a value, or remove it"));
        }
    }
    warnings
}

/// The warnings of both kinds.
pub(crate) fn all() -> Vec<String> {
    [quoted(), empty()].concat()
}

/// Prints warnings to stderr.
pub(crate) fn print(warnings: &[String]) {
    for warning in warnings {
        crate::output::warning(warning);
    }
}

/// The variable that has supplied the value which `error` rejects. clap names only the flag.
pub(crate) fn rejected(mut command: &Command, arguments: &[OsString], error: &clap::Error) -> Option<String> {
    if !matches!(error.kind(), ErrorKind::InvalidValue | ErrorKind::ValueValidation) {
        return None;
    }
    let usage = error.get(ContextKind::InvalidArg)?.to_string();
    let flag = usage.split(' ').next()?;
    let long = flag.strip_prefix("--")?;

    let mut flags: Vec<_> = command.get_arguments().collect();
    for argument in arguments.iter().skip(1) {
        if argument.to_string_lossy().split('=').next() == Some(flag) {
            return None;
        }
        if let Some(subcommand) = command.find_subcommand(argument) {
            command = subcommand;
            flags.extend(command.get_arguments());
        }
    }

    let name = flags.iter().rfind(|flag| flag.get_long() == Some(long))?.get_env()?;
    std::env::var_os(name).map(|_| name.to_string_lossy().into_owned())
}

/// The names and values of the variables that the command of this process may read.
fn relevant() -> Vec<(String, String)> {
    let command = std::env::args_os().nth(1).unwrap_or_default();
    let is_server = SERVER_COMMANDS.iter().any(|name| command == *name);

    let mut variables = Vec::new();
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy();
        let is_common = name.starts_with("HEADWATER_") || name.starts_with("SSL_CERT_") || is_proxy(&name);
        // A malformed line of an env file can put a secret into the name.
        let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if is_name && (is_common || (is_server && is_for_servers(&name))) {
            variables.push((name.into_owned(), value.to_string_lossy().into_owned()));
        }
    }
    variables
}

fn is_for_servers(name: &str) -> bool {
    SERVER_NAMES.contains(&name) || SERVER_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn is_proxy(name: &str) -> bool {
    PROXY_NAMES.iter().any(|proxy| name.eq_ignore_ascii_case(proxy))
}

/// The text between the quotes that enclose a value. A comment may follow them, which Docker keeps too.
pub(crate) fn unquote(value: &str) -> Option<&str> {
    QUOTES.into_iter().find_map(|(open, close)| {
        let (inner, rest) = value.trim().strip_prefix(open)?.rsplit_once(close)?;
        (rest.is_empty() || rest.trim_start().starts_with('#')).then_some(inner)
    })
}
