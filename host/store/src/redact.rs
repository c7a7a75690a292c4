//! Finds and hides the credentials that people put in URLs.
//!
//! This works on text, because such URLs often do not parse: secret keys contain `/`.

use crate::postgres;
use std::ops::Range;

const MASK: &str = "***";
/// Parts of the names of query parameters that hold credentials.
const CREDENTIAL_NAMES: [&str; 6] = ["credential", "key", "password", "secret", "sig", "token"];
const BUCKET_SCHEMES: [&str; 3] = ["s3", "az", "gs"];

/// What may be shown of a value that was given as a store. Connection strings have too many spellings to find their
/// passwords, so all is hidden unless it has a form that a store accepts.
pub fn store(text: &str) -> String {
    match scheme(text) {
        _ if !may_hold_secret(text) => url(text),
        Some(scheme) => format!("{scheme}://{MASK}"),
        None => MASK.to_owned(),
    }
}

/// False for a plain name or path, and for a store's URL that has nothing but a location and known parameters.
pub(crate) fn may_hold_secret(text: &str) -> bool {
    let text = text.trim();
    let lowercase = text.to_ascii_lowercase();
    if lowercase.starts_with("file:") || lowercase.starts_with("memory:") {
        return user_info(text).is_some();
    }

    let location = text.split(['?', '#']).next().unwrap_or_default();
    match scheme(&lowercase) {
        Some(_) if postgres::is_url(text) => postgres::check_no_secrets(text).is_err(),
        Some(scheme) if BUCKET_SCHEMES.contains(&scheme) => {
            let authority = location.split('/').nth(2).unwrap_or_default();
            let (name, port) = authority.split_once(':').unwrap_or((authority, ""));
            has_credentials(text) || has_settings(location) || !is_plain(name) || !is_port(port)
        }
        _ => !is_plain(text),
    }
}

/// The scheme of a text that begins like a URL.
pub(crate) fn scheme(text: &str) -> Option<&str> {
    let (scheme, _) = text.trim().split_once("://")?;
    is_plain(scheme).then_some(scheme)
}

fn is_plain(text: &str) -> bool {
    text.chars().all(|c| c.is_alphanumeric() || "/._-+~".contains(c))
}

/// A password takes the place of the port if the `@` after it is missing or escaped.
pub(crate) fn is_port(text: &str) -> bool {
    text.trim().is_empty() || text.trim().parse::<u16>().is_ok()
}

/// Whether a part of a URL goes on as a connection string does, as in `db;Pwd=secret`.
pub(crate) fn has_settings(part: &str) -> bool {
    part.split_once([';', '&', '?', ' ']).is_some_and(|(_, rest)| rest.contains('='))
}

/// Hides the user info, query and fragment of a URL. A valid PostgreSQL URL has nothing to hide.
pub fn url(text: &str) -> String {
    let mut shown = text.to_owned();
    for range in secret_ranges(text).into_iter().rev() {
        shown.replace_range(range, MASK);
    }
    shown
}

/// Hides the secret parts of `value` wherever `message` quotes them.
pub fn quoted(message: &str, value: &str) -> String {
    secret_ranges(value).into_iter().fold(message.to_owned(), |message, range| {
        // With its delimiters, a short secret does not match unrelated text.
        let before = ["//", "?", "#"].into_iter().find(|it| value[..range.start].ends_with(it));
        let before = before.unwrap_or_default();
        let after = if range.end < value.len() { "@" } else { "" };
        message.replace(&format!("{before}{}{after}", &value[range]), &format!("{before}{MASK}{after}"))
    })
}

/// Hides the credentials of all URLs in a message.
pub(crate) fn urls_in(message: &str) -> String {
    let hide =
        |word: &str| if word.contains("://") && has_credentials(word) { url(word) } else { word.into() };
    message.split(' ').map(hide).collect::<Vec<_>>().join(" ")
}

/// Whether a URL has user info, or a query parameter that is named like a credential.
pub(crate) fn has_credentials(text: &str) -> bool {
    let query = text.split_once('?').map_or("", |(_, query)| query).to_ascii_lowercase();
    let mut names = query.split('&').filter_map(|pair| Some(pair.split_once('=')?.0));
    user_info(text).is_some() || names.any(|name| CREDENTIAL_NAMES.iter().any(|part| name.contains(part)))
}

/// In order, and never empty.
fn secret_ranges(text: &str) -> Vec<Range<usize>> {
    if postgres::is_url(text) && postgres::check_no_secrets(text).is_ok() {
        return Vec::new();
    }
    let query = text.find(['?', '#']).map(|at| at + 1);
    let query = query.filter(|at| text[..*at].contains("://") || text[*at..].contains('='));
    let ranges = match (user_info(text), query) {
        // The `@` may belong to the query, or the `?` to the password.
        (Some(user), Some(tail)) if tail <= user.end => [None, Some(user.start.min(tail)..text.len())],
        (user, tail) => [user, tail.map(|tail| tail..text.len())],
    };
    ranges.into_iter().flatten().filter(|range| !range.is_empty()).collect()
}

pub(crate) fn user_info(text: &str) -> Option<Range<usize>> {
    let start = text.find("://").map_or(0, |at| at + 3);
    let (scheme, rest) = text.split_at(start);
    let end = start + rest.rfind('@')?;
    let authority = rest.split('/').next().unwrap_or_default();
    // After any other colon, the slash is part of a password.
    let has_port = (scheme.is_empty() || scheme.contains("http"))
        && authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let is_user_info = match authority.split_once('@') {
        Some((user, _)) => !scheme.is_empty() || user.contains(':'),
        None => authority.contains(':') && !has_port,
    };
    is_user_info.then_some(start..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_hidden_even_if_the_url_is_invalid() {
        for (text, shown) in [
            ("s3://key:secret@bucket/prefix", "s3://***@bucket/prefix"),
            ("s3://key:se/cr+et@bucket", "s3://***@bucket"),
            ("s3://key:12/secret@bucket", "s3://***@bucket"),
            ("s3://key:p@ss@bucket?region=a", "s3://***@bucket?***"),
            ("s3://key:se?cret@bucket", "s3://***"),
            ("az://container/prefix?sv=1&sig=secret", "az://container/prefix?***"),
            ("https://token@host:1/path#secret", "https://***@host:1/path#***"),
            ("postgres://me:secret@db/mine", "postgres://***@db/mine"),
            ("postgres://db/mine?table=a&pwd=secret", "postgres://db/mine?***"),
            ("postgres://me@db:1/mine?table=a", "postgres://me@db:1/mine?table=a"),
            ("key:secret@bucket", "***@bucket"),
            ("container?sig=secret", "container?***"),
        ] {
            assert_eq!(url(text), shown);
            assert_eq!(quoted(&format!("invalid `{text}`: é"), text), format!("invalid `{shown}`: é"));
        }
    }

    #[test]
    fn a_store_is_shown_only_in_a_form_that_stores_accept() {
        for text in [
            "Server=db;Password=secret",
            "Data Source=tcp:db,1433;PWD = secret",
            "Pwd=secret;Url=postgres://me@db/mine",
            "jdbc:sqlserver://db;user=me;password=secret",
            "db:5432:mine:me:secret",
            "me/secret@db:1521/mine",
            r#"{"password": "secret"}"#,
            "sqlserver://db;pwd=secret",
            "postgres://db;pwd=secret",
            "postgres://me@db/mine&pwd=secret",
            "postgres://me@db/mine?sslmode=require;Pwd=secret",
            "postgres://me:secret%40db/mine",
            "az://container/prefix;accountkey=secret",
            "az://AccountKey=secret",
            "s3://key:secret/bucket",
            "file://me:secret@host/path",
        ] {
            assert!(may_hold_secret(text) && !store(text).contains("secret"), "{text}");
        }
        for text in [
            "bucket/prefix",
            "s3://bucket/env=prod/a@b",
            "S3://bucket\r\n",
            "file:///a b;c=d",
            "memory://",
            "postgres://me@a:1,[::1]:2/mine?table=a&options=-c%20search_path=b",
        ] {
            assert!(!may_hold_secret(text) && store(text) == text, "{text}");
        }
    }

    #[test]
    fn other_text_is_unchanged() {
        for text in
            ["", "s3://bucket/a@b", "file:///a:b@c", "http://host:1/a@b", "me@example", "/a?b", "s3://b?"]
        {
            assert_eq!(url(text), text);
            assert!(!has_credentials(text), "{text}");
        }
        assert_eq!(quoted("data@rest", "https://a@host"), "data@rest");
    }

    #[test]
    fn a_message_keeps_queries_without_credentials() {
        let message = "PUT http://user:pass@host/a failed, and so did POST http://host/b?delete";
        assert_eq!(urls_in(message), "PUT http://***@host/a failed, and so did POST http://host/b?delete");
    }
}
