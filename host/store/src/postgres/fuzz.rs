//! Fuzz targets for connection strings and password files. A target panics when it finds a bug.

use super::password::{bare, decode, find};
use super::settings::Settings;
use super::url::{check_no_secrets, parts, url_of_keywords};
use crate::redact;
use std::collections::BTreeMap;

const SECRET: &str = "Zq7hunter2";

/// Uses the input as a connection string, as a value in one, and as the end of a password in one.
pub fn connection_string(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    for url in [Some(format!("postgres://{text}")), url_of_keywords(&text)].into_iter().flatten() {
        let _ = check_no_secrets(&url).and_then(|()| Settings::parse(&url, &BTreeMap::new()));
    }

    if !text.is_empty() {
        let quoted = text.replace('\\', r"\\").replace('\'', r"\'");
        let url = url_of_keywords(&format!("options='{quoted}'")).unwrap_or_default();
        assert_eq!(parts(&url), Ok(BTreeMap::from([("options", text.to_string())])), "{url}");
    }

    // The input could repeat the secret outside the password.
    if !text.contains(SECRET) {
        let url = format!("postgres://me:{SECRET}{text}@db/streams");
        let error = check_no_secrets(&url).and_then(|()| Settings::parse(&url, &BTreeMap::new()).map(drop));
        let shown =
            error.map_err(|error| format!("{}: {}", redact::store(&url), redact::quoted(&error, &url)));
        assert!(shown.as_ref().is_err_and(|shown| !shown.contains(SECRET)), "{url}: {shown:?}");
    }
}

/// Uses the input as a password file, and as a password in one.
pub fn password_file(input: &[u8]) {
    let text = decode(input);
    let wanted = ["db", "5432", "streams", "me"];
    let _ = find(&text, wanted);
    if let Some(password) = bare(&text) {
        assert_eq!(password, text.trim_end_matches(['\r', '\n']));
    }

    let password = text.replace(['\r', '\n'], "");
    let escaped = password.replace('\\', r"\\").replace(':', r"\:");
    let for_another = format!("other:5432:streams:me:{escaped}\n");
    assert_eq!(find(&for_another, wanted).or_else(|| bare(&for_another)), None);
    assert_eq!(find(&format!("{for_another}db:*:*:me:{escaped}\r\n"), wanted), Some(password));
}
