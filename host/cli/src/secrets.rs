//! Keeps the credentials in arguments and variables out of help texts and diagnostics.

use headwater_env::Env;
use headwater_node_server::secret;
use headwater_store::redact;
use std::path::Path;
use std::sync::LazyLock;

/// The values given to this process that may hold credentials.
static GIVEN: LazyLock<Vec<String>> = LazyLock::new(|| {
    let values = std::env::args_os().chain(std::env::vars_os().map(|(_, value)| value));
    values.flat_map(|value| sensitive_parts(&value.to_string_lossy())).collect()
});

/// The secrets that were given to this process in place of their files, including those of the stores' libraries.
/// Also quoted connection strings, in which no parser finds the password.
static MISPLACED: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut secrets = Vec::new();
    for (name, value) in std::env::vars_os() {
        let text = value.to_string_lossy();
        let is_misplaced = names_secret_file(&name.to_string_lossy())
            && secret::is_misplaced(&Env::real(), Path::new(&value));
        let has_password = crate::variables::unquote(&text).is_some_and(|inner| inner.contains("password"));
        if is_misplaced || has_password {
            secrets.push(text.into_owned());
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
pub fn hide(message: &str) -> String {
    let mut message = message.to_owned();
    for secret in MISPLACED.iter() {
        message = message.replace(secret, "***");
    }
    hide_all(&message, &GIVEN)
}

/// Hides the credentials that `message` quotes from `value`.
pub fn hide_value(message: &str, value: &str) -> String {
    hide_all(message, &sensitive_parts(value))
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
