//! The Google Cloud Storage backend, configured by `GOOGLE_*` variables. It uses the XML API.

use super::settings::{Variable, client_options, variables};
use super::{Connector, Provider, Refresher, Settings, no_retries};
use crate::error::diagnosis::{Remedies, describe_for};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as Key};
use object_store::{ClientConfigKey, ObjectStore};
use std::sync::Arc;

pub(crate) const NETWORK_REMEDY: &str =
    "check the network path to the store, and GOOGLE_BASE_URL if it is set";

pub(crate) const REMEDIES: Remedies = &[
    // The metadata server is the last source of credentials.
    (
        &["/computeMetadata/"],
        "no credentials found: set GOOGLE_APPLICATION_CREDENTIALS, or attach a service account to this machine",
    ),
    (
        &["service account file", "token request"],
        "check the key in GOOGLE_APPLICATION_CREDENTIALS, whose type must be service_account or authorized_user",
    ),
    (&["NoSuchBucket", "InvalidBucketName"], "create the bucket, or correct its name in the store URL"),
    (&["status code: 401"], "check GOOGLE_APPLICATION_CREDENTIALS, or renew GOOGLE_BEARER_TOKEN"),
    (&["status code: 403"], "the credentials need storage.objects.create, get, delete and list"),
    (
        &["invalid peer certificate", "No CA certificates"],
        "check the host in GOOGLE_BASE_URL, or set SSL_CERT_FILE to the store's CA certificate",
    ),
    (&["error sending request"], NETWORK_REMEDY),
];

pub(super) fn open(
    bucket: &str,
    settings: Settings,
    connector: Connector,
    refresher: &Refresher,
) -> Result<Arc<dyn ObjectStore>, String> {
    let builder =
        builder(settings)?.with_bucket_name(bucket).with_retry(no_retries()).with_http_connector(connector);
    let invalid = |error| describe_for(Provider::Google, &error);
    let credentials = refresher.wrap(builder.clone().build().map_err(invalid)?.credentials());
    Ok(Arc::new(builder.with_credentials(credentials).build().map_err(invalid)?))
}

fn builder(settings: Settings) -> Result<GoogleCloudStorageBuilder, String> {
    let variables: Vec<Variable<Key>> = variables("google_", settings).collect();
    let allow_http = variables.iter().rfind(|it| it.key == Key::Client(ClientConfigKey::AllowHttp));
    let allow_http = allow_http.map(|it| it.value.clone());
    // Bulk deletes use the JSON API, which an endpoint that serves all other requests may lack.
    let mut builder =
        GoogleCloudStorageBuilder::new().with_client_options(client_options()).with_disable_bulk_delete(true);
    for variable in &variables {
        let Variable { name, key, value } = variable;
        let value = match key {
            Key::BaseUrl => variable.base_url(Provider::Google, allow_http.clone())?,
            Key::BearerToken => variable.check_line().map(|()| value.as_str())?,
            // In these two cases, the library's error would quote the private key.
            Key::ServiceAccount | Key::ApplicationCredentials
                if value.contains('{') || value.len() > 1024 =>
            {
                return Err(format!("{name} must be a path; put a key itself in GOOGLE_SERVICE_ACCOUNT_KEY"));
            }
            Key::ServiceAccountKey if !value.trim_start().starts_with('{') => {
                return Err(format!("{name} must be the JSON object of a service account key"));
            }
            _ => value.as_str(),
        };
        builder = builder.with_config(*key, value);
    }
    Ok(builder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_name_the_variable_but_not_its_value() {
        for (name, value, remedy) in [
            ("GOOGLE_BASE_URL", "localhost:4443", "starts with https://"),
            ("GOOGLE_BASE_URL", "http://localhost", "GOOGLE_ALLOW_HTTP=true"),
            ("GOOGLE_BEARER_TOKEN", "two\nlines", "control character"),
            ("GOOGLE_APPLICATION_CREDENTIALS", r#"{"private_key":"secret"}"#, "must be a path"),
            ("GOOGLE_SERVICE_ACCOUNT_KEY", r#""{\"private_key\":\"secret\"}""#, "JSON object"),
        ] {
            let error = builder(vec![(name.to_owned(), value.to_owned())]).unwrap_err();
            assert!(error.contains(name) && error.contains(remedy) && !error.contains(value), "{error}");
        }
    }
}
