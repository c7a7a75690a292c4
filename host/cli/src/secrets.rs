//! Keeps the credentials in arguments and variables out of help texts and diagnostics.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use headwater_node_env::Env;
use headwater_node_server::secret;
use headwater_node_store::{StoreError, redact};
use std::error::Error;
use std::path::Path;
use std::sync::LazyLock;

/// The values given to this process that may hold credentials.
static GIVEN: LazyLock<Vec<String>> = LazyLock::new(|| {
    let values = std::env::args_os().chain(std::env::vars_os().map(|(_, value)| value));
    values.flat_map(|value| sensitive_parts(&value.to_string_lossy())).collect()
});

/// The secrets that were given to this process in place of their files, including those of the stores' libraries.
static MISPLACED: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut secrets = Vec::new();
    for (name, value) in std::env::vars_os() {
        if names_secret_file(&name.to_string_lossy()) && secret::is_misplaced(&Env::real(), Path::new(&value))
        {
            secrets.push(value.to_string_lossy().into_owned());
        }
    }
    secrets
});

fn names_secret_file(variable: &str) -> bool {
    variable.ends_with("_TOKEN_FILE")
        || variable.ends_with("_SECRET_FILE")
        || variable.ends_with("PGPASSFILE")
}

/// Hides the credentials that `message` quotes from the arguments and variables of this process.
pub(crate) fn hide(message: &str) -> String {
    let mut message = message.to_owned();
    for secret in MISPLACED.iter() {
        message = message.replace(secret, "***");
    }
    hide_all(&message, &GIVEN)
}

/// Hides the credentials that `message` quotes from `value`.
pub(crate) fn hide_value(message: &str, value: &str) -> String {
    hide_all(message, &sensitive_parts(value))
}

/// The error of a store that a flag has rejected. Unlike clap's, it does not quote the value.
pub(crate) fn store_error(error: &clap::Error) -> Option<&StoreError> {
    error.source()?.source()?.downcast_ref()
}

/// Hides the values in an unexpected argument. It may be a connection string without its flag or its quotes.
pub(crate) fn hide_unexpected(mut error: clap::Error) -> clap::Error {
    let context = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => return error,
    };
    let argument = error.get(context).map(ToString::to_string).unwrap_or_default();
    if let Some((name, _)) = redact::url(&argument).split_once('=') {
        error.insert(context, ContextValue::String(format!("{name}=***")));
    }
    error
}

fn hide_all(message: &str, values: &[String]) -> String {
    values.iter().fold(message.to_owned(), |message, value| redact::quoted(&message, value))
}

/// An error may quote only the value of `--flag=value`, or one item of a list.
fn sensitive_parts(value: &str) -> Vec<String> {
    let items = std::iter::once(value).chain(value.split(','));
    let parts = items.flat_map(|item| [Some(item), item.split_once('=').map(|(_, value)| value)]).flatten();
    parts.filter(|part| redact::url(part) != *part).map(str::to_owned).collect()
}
