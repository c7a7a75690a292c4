//! The syntax of libpq's connection strings: URLs, which may list several hosts, and `keyword=value` pairs.
//!
//! A valid URL holds no secret, so it can be logged and shared with other nodes.

use crate::redact;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use std::collections::BTreeMap;

pub(super) const FORM: &str = "expected postgres://USER@HOST:PORT/DATABASE";

/// The parameters that have an effect.
const PARAMETERS: [&str; 22] = [
    "table",
    "sslmode",
    "sslrootcert",
    "sslcert",
    "sslkey",
    "channel_binding",
    "passfile",
    "application_name",
    "fallback_application_name",
    "options",
    "host",
    "hostaddr",
    "port",
    "user",
    "dbname",
    "connect_timeout",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_count",
    "tcp_user_timeout",
    "allow_fsync_off",
];

/// Parameters of libpq and of managed services, with the values that ask for nothing but what happens anyway. An
/// empty list accepts any value.
const SATISFIED: [(&str, &[&str]); 10] = [
    ("target_session_attrs", &["read-write", "primary", "any"]),
    ("load_balance_hosts", &["disable", "random"]),
    ("gssencmode", &["disable", "prefer"]),
    ("sslnegotiation", &["postgres"]),
    ("sslsni", &["1"]),
    ("ssl_min_protocol_version", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("sslcompression", &[]),
    ("client_encoding", &[]),
    ("pgbouncer", &[]),
    ("supa", &[]),
];

/// What would end or split a value in a query.
const RESERVED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'&').add(b'#').add(b'?').add(b'@');

/// Whether `text` is a PostgreSQL URL, valid or not. It may follow `--flag=`.
pub fn is_url(text: &str) -> bool {
    let scheme = text.split_once("://").and_then(|(before, _)| before.rsplit('=').next()).unwrap_or_default();
    ["postgres", "postgresql"].iter().any(|it| scheme.eq_ignore_ascii_case(it))
}

fn is_known(name: &str) -> bool {
    name == "ssl" || PARAMETERS.contains(&name) || SATISFIED.iter().any(|(known, _)| *known == name)
}

fn pairs(url: &str) -> impl Iterator<Item = (&str, &str)> {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Fails if a URL has a password, or an unknown part that might be one.
pub(crate) fn check_no_secrets(text: &str) -> Result<(), String> {
    let has_password = redact::user_info(text).is_some_and(|range| text[range].contains(':'));
    if has_password || text.to_ascii_lowercase().contains("password=") {
        return Err(
            "it must not hold a password; set PGPASSWORD, or PGPASSFILE to a file that holds it".into()
        );
    }

    let location = text.split('?').next().unwrap_or_default();
    let hosts = location.split('/').nth(2).and_then(|it| it.rsplit('@').next()).unwrap_or_default();
    let has_valid_ports = hosts.split(',').all(|host| redact::is_port(split_port(host).1));
    let has_settings = pairs(text).any(|(name, value)| name != "options" && redact::has_settings(value));
    if !has_valid_ports || has_settings || redact::has_settings(location) {
        return Err(format!("{FORM}?NAME=VALUE&NAME=VALUE, and the password in PGPASSWORD"));
    }

    match pairs(text).find(|(name, _)| !is_known(name)) {
        Some((name, _)) => Err(format!("unsupported parameter `{name}`; use {}", PARAMETERS.join(", "))),
        None if text.contains('#') => Err("it must not have a fragment; write # as %23".into()),
        None => Ok(()),
    }
}

/// The decoded parts and parameters that a URL has, by libpq's keywords. `host` and `port` are lists.
pub(super) fn parts(url: &str) -> Result<BTreeMap<&str, String>, String> {
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (_, rest) = url.split_once("://").ok_or(FORM)?;
    let rest = rest.split_once('?').map_or(rest, |(before, _)| before);
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let database = path.trim_matches('/');
    if database.contains('/') {
        return Err("the path must be only the database; to share one, add ?table=NAME".into());
    }

    let (user, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (hosts, ports): (Vec<_>, Vec<_>) = hosts.split(',').map(split_port).unzip();
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    let given = [("host", &*hosts), ("port", &*ports), ("user", user), ("dbname", database)];
    let given = given.into_iter().filter(|(_, value)| !value.trim_matches(',').is_empty());
    let mut parts: BTreeMap<_, _> = given.map(|(name, value)| (name, decode(value))).collect();

    for (name, value) in pairs(url) {
        let (name, value) =
            if (name, value) == ("ssl", "true") { ("sslmode", "require") } else { (name, value) };
        if value.is_empty() || parts.insert(name, decode(value)).is_some() {
            return Err(format!("`{name}` must have exactly one value"));
        }
    }

    for (name, accepted) in SATISFIED.into_iter().chain([("ssl", &["true"][..])]) {
        if parts.get(name).is_some_and(|value| !accepted.is_empty() && !accepted.contains(&value.as_str())) {
            return Err(format!("`{name}` must be {}", accepted.join(" or ")));
        }
    }
    Ok(parts)
}

/// Splits `host`, `host:port` or `[address]:port`.
fn split_port(text: &str) -> (&str, &str) {
    match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, rest)) => (address, rest.strip_prefix(':').unwrap_or(rest)),
        None => text.split_once(':').unwrap_or((text, "")),
    }
}

/// The URL of a string such as `host=db user=me`. `None` for any other text, and for one with a password.
pub fn url_of_keywords(text: &str) -> Option<String> {
    let mut pairs = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let name = Some(name.trim()).filter(|name| is_known(name))?;
        let after = after.trim_start();
        let is_quoted = after.starts_with('\'');
        let mut value = String::new();
        let mut chars = after[usize::from(is_quoted)..].chars();
        loop {
            match chars.next() {
                Some('\\') => value.extend(chars.next()),
                Some('\'') if is_quoted => break,
                Some(next) if is_quoted || !next.is_whitespace() => value.push(next),
                None if is_quoted => return None,
                _ => break,
            }
        }
        pairs.push(format!("{name}={}", utf8_percent_encode(&value, RESERVED)));
        rest = chars.as_str().trim_start();
    }
    (!pairs.is_empty()).then(|| format!("postgres://?{}", pairs.join("&")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keywords_become_a_url() {
        let url = url_of_keywords(r"host=a,b  user = me@x options='-c a=b\'c' ").unwrap();
        assert_eq!(url, "postgres://?host=a,b&user=me%40x&options=-c%20a=b'c");
        assert_eq!(parts(&url).unwrap()["options"], "-c a=b'c");
        for text in ["", "./a=b", "s3://bucket?host=a", "host='a", "host=a password=b"] {
            assert_eq!(url_of_keywords(text), None, "{text}");
        }
    }
}
