//! The flags that name trusted CAs and stream tokens.

use anyhow::{Context, Result};
use clap::Args;
use headwater_client::internal::{Roots, Token, bearer};
use headwater_node_env::Env;
use headwater_node_server::input::read_text;
use headwater_node_server::secret;
use http::HeaderValue;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Holds the token itself, so it has no flag: command lines are visible to other users.
const TOKEN_VARIABLE: &str = "HEADWATER_TOKEN";
/// A shorter token is a placeholder such as `test`, which an unrelated variable may equal.
const MIN_TOKEN_LENGTH: usize = 16;

/// The CAs to trust.
#[derive(Args, Clone, Debug)]
pub(crate) struct CaArgs {
    /// PEM file with the CA certificates to trust for https:// URLs, instead of the system's.
    #[arg(long, env = "HEADWATER_CA_FILE", value_name = "FILE", global = true)]
    ca_file: Option<PathBuf>,
}

impl CaArgs {
    pub(crate) fn roots(&self, env: &Env) -> Result<Roots> {
        self.ca_file.as_deref().map_or_else(|| Ok(Roots::default()), |file| read_roots(env, file))
    }
}

/// Reads a file of CA certificates.
pub(crate) fn read_roots(env: &Env, file: &Path) -> Result<Roots> {
    Roots::from_pem(read_text(env, file)?.as_bytes())
        .with_context(|| format!("cannot use {}", file.display()))
}

/// The flags for connecting to a client listener.
#[derive(Args, Clone, Debug)]
pub(crate) struct Credentials {
    /// File containing the bearer token for streams, read again when the token is rejected. Defaults to the token
    /// in HEADWATER_TOKEN.
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    #[command(flatten)]
    pub ca: CaArgs,
}

impl Credentials {
    /// The stream token, which has no value if none was given.
    pub(crate) fn token(&self, env: &Env) -> Result<Token> {
        stream_token(env, self.token_file.as_deref(), TOKEN_VARIABLE)
    }
}

/// The token in a file, or else in a variable.
pub(crate) fn stream_token(env: &Env, file: Option<&Path>, variable: &str) -> Result<Token> {
    if let Some(file) = file {
        return file_token(env, file, |text| Ok(bearer(text.trim_start_matches('\u{feff}'))?));
    }
    variable_token(variable)
}

/// The token in a variable. It has no value if that is unset.
pub(crate) fn variable_token(variable: &str) -> Result<Token> {
    let token = Token::default();
    if let Some(text) = read_variable(variable) {
        token.set(bearer(&text).with_context(|| format!("cannot use {variable}"))?);
    }
    Ok(token)
}

/// Reads a token from a file now, and again whenever a server rejects it.
pub(crate) fn file_token(env: &Env, file: &Path, parse: fn(&str) -> Result<HeaderValue>) -> Result<Token> {
    let token = Token::default();
    token.set(read_token(env, file, parse)?);
    let env = env.clone();
    let file = file.to_owned();
    Ok(token.with_provider(move || {
        let env = env.clone();
        let file = file.clone();
        async move { env.clone().blocking(move || read_token(&env, &file, parse)).await }
    }))
}

fn read_token(env: &Env, file: &Path, parse: fn(&str) -> Result<HeaderValue>) -> Result<HeaderValue> {
    let text = secret::read(env, file).context("cannot use the token file")?;
    parse(&text).with_context(|| format!("cannot use {}", file.display()))
}

/// The value of `HEADWATER_TOKEN`, unless it is empty.
pub(crate) fn token_variable() -> Option<String> {
    read_variable(TOKEN_VARIABLE)
}

/// The names of the variables whose value is `token`.
pub(crate) fn variables_with_token(token: &Token) -> Vec<OsString> {
    let mut names = Vec::new();
    let Some(token) = token.current() else { return names };
    for (name, value) in std::env::vars_os() {
        let is_token = bearer(&value.to_string_lossy()).is_ok_and(|header| header == token);
        if is_token && (name == TOKEN_VARIABLE || value.len() >= MIN_TOKEN_LENGTH) {
            names.push(name);
        }
    }
    names
}

fn read_variable(name: &str) -> Option<String> {
    let token = std::env::var_os(name).filter(|token| !token.is_empty())?;
    Some(token.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory};

    #[test]
    fn every_command_that_connects_takes_a_ca_and_a_token() {
        fn check(command: &Command) -> usize {
            let has = |flag| command.get_arguments().any(|arg| arg.get_long() == Some(flag));
            let connects = has("url") || (has("admin") && command.get_name() != "serve");
            let has_access = has("token-file") || command.get_name() == "probe";
            assert!(!connects || (has("ca-file") && has_access), "{}", command.get_name());
            usize::from(connects) + command.get_subcommands().map(check).sum::<usize>()
        }
        assert!(check(&crate::Cli::command()) > 25);
    }
}
