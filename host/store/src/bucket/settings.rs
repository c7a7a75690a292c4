//! Reads and validates environment variables. Errors name a variable but never its value, which may be a
//! secret.

use super::Provider;
use crate::redact;
use object_store::ClientOptions;
use std::str::FromStr;
use url::Url;

/// A variable that the library knows as `key`.
pub(super) struct Variable<Key> {
    pub(super) name: String,
    pub(super) key: Key,
    pub(super) value: String,
}

impl<Key> Variable<Key> {
    /// The library panics on an invalid header value.
    pub(super) fn check_line(&self) -> Result<(), String> {
        match self.value.contains(char::is_control) {
            true => Err(format!("{} contains a control character", self.name)),
            false => Ok(()),
        }
    }

    /// Checks a base URL, and removes a trailing slash because the library appends one.
    pub(super) fn base_url(&self, provider: Provider, allow_http: Option<String>) -> Result<&str, String> {
        check_base_url(provider, &self.name, &self.value, allow_http)?;
        Ok(self.value.trim_end_matches('/'))
    }
}

/// Selects the variables that start with the lowercase `prefix` and that the library knows.
pub(super) fn variables<Key: FromStr>(
    prefix: &'static str,
    settings: impl IntoIterator<Item = (String, String)>,
) -> impl Iterator<Item = Variable<Key>> {
    settings.into_iter().filter_map(move |(name, value)| {
        let lowercase = name.to_ascii_lowercase();
        let key = Key::from_str(&lowercase).ok().filter(|_| lowercase.starts_with(prefix))?;
        // Values that come from files often end with a line break.
        Some(Variable { name, key, value: value.trim_end_matches(['\r', '\n']).to_owned() })
    })
}

/// Fails if two spellings of a variable disagree. The order of the environment would choose between them.
pub(super) fn check_agreement<Key: PartialEq>(variables: &[Variable<Key>], key: &Key) -> Result<(), String> {
    let mut spellings = variables.iter().filter(|variable| variable.key == *key);
    let Some(first) = spellings.next() else { return Ok(()) };
    match spellings.find(|other| other.value.trim_end_matches('/') != first.value.trim_end_matches('/')) {
        Some(other) => Err(format!("{} and {} differ; set only one of them", first.name, other.name)),
        None => Ok(()),
    }
}

/// Our timeouts scale with request size. With the library's fixed timeout, a large upload on a slow link would
/// never finish.
pub(super) fn client_options() -> ClientOptions {
    ClientOptions::new().with_timeout_disabled()
}

/// Checks an endpoint. The library appends paths to it, and quotes it in errors.
pub(super) fn check_base_url(
    provider: Provider,
    name: &str,
    value: &str,
    allow_http: Option<String>,
) -> Result<(), String> {
    if value.contains(['?', '#']) || redact::has_credentials(value) {
        let variables = provider.credential_variables();
        return Err(format!(
            "{name} must be a URL without a query or credentials; for those, set {variables}"
        ));
    }
    let allow_name = match provider {
        Provider::S3 => "AWS_ALLOW_HTTP",
        Provider::Azure => "AZURE_ALLOW_HTTP",
        Provider::Google => "GOOGLE_ALLOW_HTTP",
    };
    check_url(name, value, allow_name, allow_http)
}

/// The library panics on the first request to an invalid URL. The variable `allow_name` permits plain HTTP.
pub(super) fn check_url(
    name: &str,
    value: &str,
    allow_name: &str,
    allow_value: Option<String>,
) -> Result<(), String> {
    let allow_value = allow_value.unwrap_or_default().to_ascii_lowercase();
    let url = Url::parse(value).ok().filter(|_| http::Uri::from_str(value).is_ok());
    match url.as_ref().map(Url::scheme) {
        Some("http") if !["true", "1", "on", "yes", "y"].contains(&allow_value.as_str()) => {
            Err(format!("{name} uses plain HTTP; set {allow_name}=true or use https://"))
        }
        Some("http" | "https") => Ok(()),
        _ => Err(format!("{name} must be a URL that starts with https:// or http://")),
    }
}
