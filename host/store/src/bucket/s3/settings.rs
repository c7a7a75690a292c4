//! Reads and validates the `AWS_*` variables.

use crate::bucket::Provider;
use crate::bucket::settings::{Variable, check_agreement, check_base_url, client_options, variables};
use object_store::ClientConfigKey;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use url::Url;

/// Variables that select a profile in AWS tools.
const PROFILE_VARIABLES: [&str; 4] =
    ["AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"];

const TIGRIS_DOMAINS: [&str; 2] = [".t3.storage.dev", ".tigris.dev"];

pub(crate) const PROFILE_REMEDY: &str = "AWS_PROFILE and ~/.aws are not supported; export a profile's \
    keys with `aws configure export-credentials --format env`";

/// Configures a client. Errors name the variable but never its value, which may be a secret.
pub(super) fn builder(
    settings: impl IntoIterator<Item = (String, String)>,
) -> Result<AmazonS3Builder, String> {
    let mut builder = AmazonS3Builder::new().with_client_options(client_options());
    let settings = settings.into_iter().inspect(|(name, value)| {
        if PROFILE_VARIABLES.contains(&name.as_str()) && !value.is_empty() {
            // Not an error: it may be set for another program.
            tracing::warn!("ignoring {name}: {PROFILE_REMEDY}");
        }
    });
    let variables: Vec<Variable<Key>> = variables("aws_", settings).collect();
    let overrides_endpoint = variables.iter().any(|variable| variable.key == Key::S3Endpoint);
    check_agreement(&variables, if overrides_endpoint { &Key::S3Endpoint } else { &Key::Endpoint })?;

    for Variable { name, key, value } in variables {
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
    if is_tigris(&builder) {
        // The S3 API does not reveal the location type, and a probe from one region cannot test it.
        tracing::warn!(
            "check that this Tigris bucket is single-region or multi-region: global and dual-region buckets \
             cannot fence across regions, so a failover can lose data (see docs/stores.md)"
        );
    }
    Ok(builder)
}

fn check_endpoint(builder: &AmazonS3Builder) -> Result<(), String> {
    let get = |key| builder.get_config_value(&key);
    let (name, endpoint) = match (get(Key::S3Endpoint), get(Key::Endpoint)) {
        (Some(endpoint), _) => ("AWS_ENDPOINT_URL_S3", endpoint),
        (None, Some(endpoint)) => ("AWS_ENDPOINT (or AWS_ENDPOINT_URL)", endpoint),
        (None, None) => return get(Key::Region).map_or(Ok(()), |region| check_region(&region)),
    };
    check_base_url(Provider::S3, name, &endpoint, get(Key::Client(ClientConfigKey::AllowHttp)))
}

fn is_tigris(builder: &AmazonS3Builder) -> bool {
    let endpoint = [Key::S3Endpoint, Key::Endpoint].iter().find_map(|key| builder.get_config_value(key));
    let host = endpoint.and_then(|it| Some(format!(".{}", Url::parse(&it).ok()?.host_str()?)));
    host.is_some_and(|host| TIGRIS_DOMAINS.iter().any(|domain| host.ends_with(domain)))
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
    use std::str::FromStr;

    fn with(name: &str, value: &str) -> Result<AmazonS3Builder, String> {
        builder([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn client_timeout_is_off_unless_configured() {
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
    fn the_order_of_variables_never_chooses_the_endpoint() {
        let with_both = |url: &str| {
            let variables = [("AWS_ENDPOINT", "https://localhost:1"), ("AWS_ENDPOINT_URL", url)];
            builder(variables.map(|(name, value)| (name.to_owned(), value.to_owned())))
        };
        assert!(with_both("https://localhost:1/").is_ok());
        let error = with_both("https://localhost:2").unwrap_err();
        assert_eq!(error, "AWS_ENDPOINT and AWS_ENDPOINT_URL differ; set only one of them");
    }

    #[test]
    fn tigris_is_recognized_by_its_endpoint() {
        for (endpoint, expected) in [
            ("https://t3.storage.dev", true),
            ("https://bucket.t3.storage.dev/", true),
            ("https://fly.storage.tigris.dev", true),
            ("https://not-tigris.dev/t3.storage.dev", false),
        ] {
            assert_eq!(is_tigris(&with("AWS_ENDPOINT_URL_S3", endpoint).unwrap()), expected, "{endpoint}");
        }
    }

    #[test]
    fn a_trailing_line_break_is_ignored() {
        let builder = with("AWS_SESSION_TOKEN", "token\r\n").unwrap();
        assert_eq!(builder.get_config_value(&Key::Token).as_deref(), Some("token"));
    }
}
