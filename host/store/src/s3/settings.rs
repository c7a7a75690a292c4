//! Reads and validates the `AWS_*` variables.

use object_store::ClientConfigKey;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::client::ClientOptions;
use std::str::FromStr;
use url::Url;

/// Variables that select a profile in AWS tools.
const PROFILE_VARIABLES: [&str; 4] =
    ["AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"];

pub(crate) const PROFILE_REMEDY: &str = "AWS_PROFILE and ~/.aws are not supported; export a profile's \
    keys with `aws configure export-credentials --format env`";

/// Configures a client. Errors name the variable but never its value, which may be a secret.
pub(super) fn builder(
    settings: impl IntoIterator<Item = (String, String)>,
) -> Result<AmazonS3Builder, String> {
    // Our timeouts scale with request size. With the library's fixed timeout, a large upload on a slow link
    // would never finish.
    let options = ClientOptions::new().with_timeout_disabled();
    let mut builder = AmazonS3Builder::new().with_client_options(options);
    for (name, value) in settings {
        if PROFILE_VARIABLES.contains(&name.as_str()) && !value.is_empty() {
            // Not an error: it may be set for another program.
            tracing::warn!("ignoring {name}: {PROFILE_REMEDY}");
        }
        let lowercase = name.to_ascii_lowercase();
        let Some(key) = Key::from_str(&lowercase).ok().filter(|_| lowercase.starts_with("aws_")) else {
            continue;
        };
        // Values that come from files often end with a line break.
        let value = value.trim_end_matches(['\r', '\n']);
        let is_header = matches!(key, Key::AccessKeyId | Key::Token | Key::Region | Key::DefaultRegion);
        // The library panics on an invalid header value.
        if is_header && value.contains(char::is_control) {
            return Err(format!("{name} contains a control character"));
        }
        builder = builder.with_config(key, value);
    }
    let is_set = |key| builder.get_config_value(&key).is_some();
    if is_set(Key::AccessKeyId) != is_set(Key::SecretAccessKey) {
        return Err("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither".into());
    }
    check_endpoint(&builder)?;
    Ok(builder)
}

/// The library panics on the first request to an invalid URL.
fn check_endpoint(builder: &AmazonS3Builder) -> Result<(), String> {
    let get = |key| builder.get_config_value(&key);
    let (name, endpoint) = match (get(Key::S3Endpoint), get(Key::Endpoint)) {
        (Some(endpoint), _) => ("AWS_ENDPOINT_URL_S3", endpoint),
        (None, Some(endpoint)) => ("AWS_ENDPOINT (or AWS_ENDPOINT_URL)", endpoint),
        (None, None) => return get(Key::Region).map_or(Ok(()), |region| check_region(&region)),
    };
    let allow_http = get(Key::Client(ClientConfigKey::AllowHttp)).unwrap_or_default().to_ascii_lowercase();
    let url = Url::parse(&endpoint).ok().filter(|_| http::Uri::from_str(&endpoint).is_ok());
    match url.as_ref().map(Url::scheme) {
        Some("http") if !["true", "1", "on", "yes", "y"].contains(&allow_http.as_str()) => {
            Err(format!("{name} uses plain HTTP; set AWS_ALLOW_HTTP=true or use https://"))
        }
        Some("http" | "https") => Ok(()),
        _ => Err(format!("{name} must be a URL that starts with https:// or http://")),
    }
}

/// Without an endpoint, the region is part of the host name.
fn check_region(region: &str) -> Result<(), String> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if region.is_empty() || !region.chars().all(is_valid) {
        return Err("AWS_REGION must be a region code such as eu-west-1".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &str, value: &str) -> Result<AmazonS3Builder, String> {
        builder([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn a_request_has_no_limit_but_ours_unless_one_is_set() {
        let timeout = Key::from_str("aws_timeout").unwrap();
        assert_eq!(with("PATH", "10m").unwrap().get_config_value(&timeout), None);
        assert!(with("AWS_TIMEOUT", "10m").unwrap().get_config_value(&timeout).is_some());
    }

    #[test]
    fn invalid_settings_name_the_variable_and_the_remedy() {
        for (name, value, remedy) in [
            ("AWS_ENDPOINT", "localhost:9000", "starts with https://"),
            ("AWS_ENDPOINT_URL", "127.0.0.1:9000", "starts with https://"),
            ("AWS_ENDPOINT_URL_S3", "", "starts with https://"),
            ("AWS_ENDPOINT", "https://localhost ", "starts with https://"),
            ("AWS_ENDPOINT", "http://localhost", "AWS_ALLOW_HTTP=true"),
            ("AWS_REGION", "EU (Ireland)", "eu-west-1"),
            ("AWS_ACCESS_KEY_ID", "key", "AWS_SECRET_ACCESS_KEY"),
            ("AWS_SESSION_TOKEN", "two\nlines", "control character"),
        ] {
            let error = with(name, value).unwrap_err();
            assert!(error.contains(name) && error.contains(remedy), "{name}={value}: {error}");
        }
    }

    #[test]
    fn a_trailing_line_break_is_ignored() {
        let builder = with("AWS_SESSION_TOKEN", "token\r\n").unwrap();
        assert_eq!(builder.get_config_value(&Key::Token).as_deref(), Some("token"));
    }
}
