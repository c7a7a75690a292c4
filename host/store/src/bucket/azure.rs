//! The Azure Blob Storage backend, configured by `AZURE_*` variables.

use super::settings::{Variable, check_agreement, check_url, client_options, variables};
use super::{Connector, Provider, Refresher, Settings, no_retries};
use crate::error::diagnosis::{Remedies, describe_for};
use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};
use object_store::{ClientConfigKey, ObjectStore};
use std::sync::Arc;

/// Variables of Azure's own tools and hosts, and the library's names for them, which take precedence.
const ALIASES: [(&str, &str); 3] = [
    ("AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"),
    ("AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"),
    ("IDENTITY_ENDPOINT", "AZURE_MSI_ENDPOINT"),
];

pub(crate) const NETWORK_REMEDY: &str =
    "check AZURE_STORAGE_ACCOUNT_NAME, AZURE_STORAGE_ENDPOINT and the network path to the store";

pub(crate) const REMEDIES: Remedies = &[
    (
        &["Account must be specified"],
        "set AZURE_STORAGE_ACCOUNT_NAME (AZURE_STORAGE_CONNECTION_STRING is not supported)",
    ),
    (&["Access Key"], "AZURE_STORAGE_ACCOUNT_KEY must be in base64"),
    (&["oauth2/v2.0/token", "federated token"], "check AZURE_TENANT_ID, AZURE_CLIENT_ID and its credential"),
    // A managed identity is the last source of credentials.
    (
        &["token request"],
        "no credentials found: set AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN, or assign a managed \
         identity",
    ),
    (
        &["ContainerNotFound", "InvalidResourceName"],
        "create the container, or correct its name in the store URL",
    ),
    (
        &["PermissionMismatch", "ResourceTypeMismatch"],
        "the credentials need to read, write, delete and list blobs, as Storage Blob Data Contributor does",
    ),
    (
        &["status code: 401", "status code: 403"],
        "check AZURE_STORAGE_ACCOUNT_NAME, its key or token, its firewall and the clock of this machine",
    ),
    (
        &["invalid peer certificate", "No CA certificates"],
        "check the host in AZURE_STORAGE_ENDPOINT, or set SSL_CERT_FILE to the store's CA certificate",
    ),
    (
        &["corrupt message"],
        "if the store has no TLS, use http:// in AZURE_STORAGE_ENDPOINT and set AZURE_ALLOW_HTTP=true",
    ),
    (&["error sending request"], NETWORK_REMEDY),
];

pub(super) fn open(
    container: &str,
    settings: Settings,
    connector: Connector,
    refresher: &Refresher,
) -> Result<Arc<dyn ObjectStore>, String> {
    let builder = builder(settings)?
        .with_container_name(container)
        .with_retry(no_retries())
        .with_http_connector(connector);
    let invalid = |error| describe_for(Provider::Azure, &error);
    let credentials = refresher.wrap(builder.clone().build().map_err(invalid)?.credentials());
    Ok(Arc::new(builder.with_credentials(credentials).build().map_err(invalid)?))
}

fn builder(settings: Settings) -> Result<MicrosoftAzureBuilder, String> {
    let aliased = ALIASES.iter().filter_map(|(alias, name)| {
        settings
            .iter()
            .find(|(found, _)| found == alias)
            .map(|(_, value)| ((*name).to_owned(), value.clone()))
    });
    let variables: Vec<Variable<Key>> = variables("azure_", aliased.chain(settings.clone())).collect();
    check_agreement(&variables, &Key::Endpoint)?;
    let allow_http = variables.iter().rfind(|it| it.key == Key::Client(ClientConfigKey::AllowHttp));
    let allow_http = allow_http.map(|it| it.value.clone());

    let mut builder = MicrosoftAzureBuilder::new().with_client_options(client_options());
    for variable in &variables {
        let Variable { name, key, value } = variable;
        if !matches!(key, Key::Client(_)) {
            variable.check_line()?;
        }

        let is_name =
            !value.is_empty() && value.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
        let value = match key {
            Key::Endpoint | Key::AuthorityHost => variable.base_url(Provider::Azure, allow_http.clone())?,
            // The identity service is local to the machine and has no TLS.
            Key::MsiEndpoint => check_url(name, value, "", Some("true".into())).map(|()| value.as_str())?,
            // These become part of a URL.
            Key::AccountName | Key::AuthorityId if !is_name => {
                return Err(format!("{name} must be a name or an ID, not a URL or a connection string"));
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

    fn with(variables: &[(&str, &str)]) -> Result<MicrosoftAzureBuilder, String> {
        builder(variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn invalid_settings_name_the_variable_but_not_its_value() {
        for (name, value, remedy) in [
            ("AZURE_STORAGE_ENDPOINT", "localhost:10000", "starts with https://"),
            ("AZURE_STORAGE_ENDPOINT", "http://localhost", "AZURE_ALLOW_HTTP=true"),
            ("AZURE_STORAGE_ENDPOINT", "https://localhost/?sig=secret", "without a query"),
            ("AZURE_AUTHORITY_HOST", "https://local host", "starts with https://"),
            ("AZURE_MSI_ENDPOINT", "localhost", "starts with https://"),
            ("AZURE_STORAGE_ACCOUNT_NAME", "AccountName=a;AccountKey=secret", "connection string"),
            ("AZURE_TENANT_ID", "my tenant", "an ID"),
            ("AZURE_STORAGE_TOKEN", "two\nlines", "control character"),
        ] {
            let error = with(&[(name, value)]).unwrap_err();
            assert!(error.contains(name) && error.contains(remedy) && !error.contains(value), "{error}");
        }
    }

    #[test]
    fn the_names_of_the_azure_cli_are_fallbacks() {
        let builder = with(&[
            ("AZURE_STORAGE_ACCOUNT_NAME", "first"),
            ("AZURE_STORAGE_ACCOUNT", "second"),
            ("AZURE_STORAGE_KEY", "a2V5\n"),
            ("AZURE_STORAGE_ENDPOINT", "https://localhost/first/"),
        ]);
        let builder = builder.unwrap();
        let values =
            [Key::AccountName, Key::AccessKey, Key::Endpoint].map(|key| builder.get_config_value(&key));
        assert_eq!(values.map(Option::unwrap), ["first", "a2V5", "https://localhost/first"]);
    }
}
