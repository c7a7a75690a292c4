//! Reads a `postgres://` URL and the `PG*` variables, by the conventions of libpq.
//!
//! A valid URL holds no secret, so it can be logged and shared with other nodes.

use super::password::Password;
use super::tls::Tls;
use crate::redact;
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use url::{Host, Url};

const PARAMETERS: [&str; 8] =
    ["table", "sslmode", "sslrootcert", "passfile", "application_name", "host", "port", "user"];
const FORM: &str = "expected postgres://USER@HOST:PORT/DATABASE";
const DEFAULT_PORT: u16 = 5432;
/// PostgreSQL truncates longer names.
const MAX_NAME_BYTES: usize = 63;

/// Has no `Debug`, because it may hold the password.
pub(super) struct Settings {
    /// A name, an address, or the directory of a Unix socket.
    pub host: String,
    pub port: u16,
    pub user: String,
    pub database: String,
    /// Quoted for SQL, with its schema if one was given.
    pub table: String,
    pub application_name: String,
    pub password: Password,
    pub tls: Tls,
}

/// Whether `text` is a PostgreSQL URL, valid or not. It may follow `--flag=`.
pub(crate) fn is_url(text: &str) -> bool {
    let scheme = text.split_once("://").and_then(|(before, _)| before.rsplit('=').next()).unwrap_or_default();
    ["postgres", "postgresql"].iter().any(|it| scheme.eq_ignore_ascii_case(it))
}

/// Fails if a URL has a password, or an unknown part that might be one.
pub(crate) fn check_no_secrets(text: &str) -> Result<(), String> {
    let query = text.split_once('?').map_or("", |(_, query)| query);
    let names = query.split('&').filter(|pair| !pair.is_empty());
    let mut names = names.map(|pair| pair.split_once('=').map_or(pair, |(name, _)| name));
    let has_password = redact::user_info(text).is_some_and(|range| text[range].contains(':'));
    if has_password || text.to_ascii_lowercase().contains("password=") {
        return Err(
            "it must not hold a password; set PGPASSWORD, or PGPASSFILE to a file that holds it".into()
        );
    }
    match names.find(|name| !PARAMETERS.contains(name)) {
        Some(name) => Err(format!("unsupported parameter `{name}`; use {}", PARAMETERS.join(", "))),
        None if text.contains('#') => Err("it must not have a fragment; write # as %23".into()),
        None => Ok(()),
    }
}

impl Settings {
    /// The URL takes precedence over the variables. It must have passed [`check_no_secrets`].
    pub(super) fn parse(url: &str, variables: &BTreeMap<String, String>) -> Result<Settings, String> {
        let parts = parts(url)?;
        // Values that come from files often end with a line break.
        let variable = |name: &str| {
            let value = variables.get(name)?.trim_end_matches(['\r', '\n']);
            (!value.is_empty()).then(|| value.to_owned())
        };
        let get = |part: &str, name: &str| parts.get(part).cloned().or_else(|| variable(name));
        let require = |part: &str, name: &str| {
            get(part, name).ok_or_else(|| format!("missing {part}: {FORM}, or {name}"))
        };
        let host = require("host", "PGHOST")?;
        if host.contains(',') {
            return Err("only one host is supported; use a name that follows the primary".into());
        }
        let port = get("port", "PGPORT").map_or(Ok(DEFAULT_PORT), |port| port.parse());
        let password = match (variable("PGPASSWORD"), get("passfile", "PGPASSFILE")) {
            (Some(password), _) => Password::Given(password),
            (None, Some(file)) => Password::File(PathBuf::from(file)),
            (None, None) => {
                Password::DefaultFile(variable("HOME").map(|home| Path::new(&home).join(".pgpass")))
            }
        };
        let tls = match host.starts_with('/') {
            true => Tls::new(Some("disable"), None),
            false => Tls::new(get("sslmode", "PGSSLMODE").as_deref(), get("sslrootcert", "PGSSLROOTCERT")),
        };
        Ok(Settings {
            host,
            port: port.map_err(|_| "the port (or PGPORT) must be a number up to 65535")?,
            user: require("user", "PGUSER")?,
            database: require("database", "PGDATABASE")?,
            table: quote_table(parts.get("table").map_or("headwater", String::as_str))?,
            application_name: get("application_name", "PGAPPNAME").unwrap_or_else(|| "headwater".into()),
            password,
            tls: tls?,
        })
    }
}

/// The decoded parts and parameters that a URL has.
fn parts(text: &str) -> Result<BTreeMap<String, String>, String> {
    let url = Url::parse(text).map_err(|error| format!("{error}: {FORM}"))?;
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let database = url.path().trim_matches('/');
    if database.contains('/') {
        return Err("the path must be only the database; to share one, add ?table=NAME".into());
    }
    let host = match url.host() {
        Some(Host::Ipv6(address)) => address.to_string(),
        _ => decode(url.host_str().unwrap_or_default()),
    };
    let port = url.port().map(|port| port.to_string()).unwrap_or_default();
    let parts =
        [("host", host), ("port", port), ("user", decode(url.username())), ("database", decode(database))];
    let parts = parts.into_iter().filter(|(_, value)| !value.is_empty());
    let mut parts: BTreeMap<_, _> = parts.map(|(name, value)| (name.to_owned(), value)).collect();
    for pair in url.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if value.is_empty() || parts.insert(name.to_owned(), decode(value)).is_some() {
            return Err(format!("`{name}` must have exactly one value"));
        }
    }
    Ok(parts)
}

fn quote_table(name: &str) -> Result<String, String> {
    let is_valid = |part: &str| {
        (1..=MAX_NAME_BYTES).contains(&part.len())
            && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-'))
    };
    if !name.splitn(2, '.').all(is_valid) {
        return Err(format!(
            "table must be NAME or SCHEMA.NAME, each of up to {MAX_NAME_BYTES} lowercase letters, digits, _ and -"
        ));
    }
    Ok(format!("\"{}\"", name.replace('.', "\".\"")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str, variables: &[(&str, &str)]) -> Result<Settings, String> {
        check_no_secrets(url)?;
        Settings::parse(url, &variables.iter().map(|&(name, value)| (name.into(), value.into())).collect())
    }

    #[test]
    fn the_url_takes_precedence_over_variables() {
        let variables = [("PGHOST", "other"), ("PGPORT", "7\n"), ("PGUSER", "you"), ("PGDATABASE", "yours")];
        for (url, expected) in [
            ("postgres://me@db:1/mine", r#"me db 1 mine "headwater""#),
            ("postgresql://", r#"you other 7 yours "headwater""#),
            ("postgres://me%40a@[::1]/my%20db/?table=a.b-c", r#"me@a ::1 7 my db "a"."b-c""#),
            ("postgres:///mine?host=/run/a+b&user=me&port=2", r#"me /run/a+b 2 mine "headwater""#),
        ] {
            let Settings { user, host, port, database, table, .. } = parse(url, &variables).unwrap();
            assert_eq!(format!("{user} {host} {port} {database} {table}"), expected);
        }
    }

    #[test]
    fn invalid_urls_get_a_remedy_and_are_not_quoted() {
        for (url, remedy) in [
            ("postgres://me:hunter2@db/mine", "PGPASSWORD"),
            ("postgres://me:hun/ter?2@db/mine", "PGPASSWORD"),
            ("postgres://me@db/mine?table=a&password=hunter2", "PGPASSWORD"),
            ("postgres://me@db/mine?pwd=hunter2", "unsupported parameter `pwd`; use table, sslmode"),
            ("postgres://db/mine", "PGUSER"),
            ("postgres://me@db", "missing database"),
            ("postgres://me@a,b/mine", "only one host"),
            ("postgres://me@db/mine/prefix", "?table=NAME"),
            ("postgres://me@db/mine?table=a&table=b", "exactly one value"),
            ("postgres://me@db/mine?table=", "exactly one value"),
            ("postgres://me@db/mine?table=a%22b", "SCHEMA.NAME"),
            ("postgres://me@db/mine?table=a.b.c", "SCHEMA.NAME"),
            ("postgres://me@db/mine?sslmode=on", "verify-full"),
            ("postgres://me@db/mine?sslmode=verify-ca", "sslrootcert"),
        ] {
            let error = parse(url, &[]).err().unwrap();
            assert!(error.contains(remedy) && !error.contains("hun"), "{url}: {error}");
        }
    }
}
