//! Opens a remote bucket. Timeouts, retries and fencing are the same for every provider.

pub(crate) mod azure;
mod connector;
mod credentials;
pub(crate) mod google;
mod location;
mod s3;
mod settings;

pub(crate) use credentials::Refresher;
pub(crate) use location::location;
pub(crate) use s3::{PROFILE_REMEDY, is_express};

use crate::request::throttle::Throttle;
use connector::Connector;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, RetryConfig};
use std::sync::Arc;
use url::Url;

/// Names and values, as in the environment.
type Settings = Vec<(String, String)>;

/// The API that a bucket speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provider {
    S3,
    Azure,
    Google,
}

impl Provider {
    pub(crate) fn from_scheme(scheme: &str) -> Option<Provider> {
        match scheme {
            "s3" => Some(Provider::S3),
            "az" => Some(Provider::Azure),
            "gs" => Some(Provider::Google),
            _ => None,
        }
    }

    /// Where credentials belong.
    pub(crate) fn credential_variables(self) -> &'static str {
        match self {
            Provider::S3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            Provider::Azure => "AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN",
            Provider::Google => "GOOGLE_APPLICATION_CREDENTIALS",
        }
    }
}

/// Opens `scheme://bucket/prefix`. Sends no request.
pub(crate) fn open(
    url: &Url,
    settings: Settings,
    throttle: Throttle,
    refresher: Refresher,
) -> Result<Arc<dyn ObjectStore>, String> {
    let provider = refresher.provider;
    let name = url.host_str().filter(|name| !name.is_empty());
    let name = name.ok_or(match provider {
        Provider::Azure => "missing container name",
        Provider::S3 | Provider::Google => "missing bucket name",
    })?;

    // Earlier releases ignored these parts of an s3:// URL, and may have recorded it as a WAL store.
    if provider != Provider::S3 && (url.authority() != name || url.query().is_some()) {
        return Err("expected only a name and a prefix; set the account, endpoint and credentials in \
                    environment variables"
            .into());
    }

    let open = match provider {
        Provider::S3 => s3::open,
        Provider::Azure => azure::open,
        Provider::Google => google::open,
    };
    let bucket = open(name, settings, Connector { throttle }, &refresher)?;
    let prefix = Path::from_url_path(url.path()).map_err(|error| error.to_string())?;
    Ok(if prefix.as_ref().is_empty() { bucket } else { Arc::new(PrefixStore::new(bucket, prefix)) })
}

/// Disables the library's retries, because ours use the `Env` clock.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}
