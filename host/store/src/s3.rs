//! The S3-compatible backend, configured by `AWS_*` variables.
//!
//! The library's retries are disabled because ours use the `Env` clock. A custom connector observes
//! `Retry-After`.

use crate::throttle::Throttle;
use async_trait::async_trait;
use http::StatusCode;
use http::header::RETRY_AFTER;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    ClientOptions, HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ObjectStore, Result, RetryConfig};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

#[derive(Debug)]
struct Connector {
    throttle: Throttle,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(Client { client, throttle: self.throttle.clone() }))
    }
}

#[derive(Debug)]
struct Client {
    client: HttpClient,
    throttle: Throttle,
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.client.execute(request).await?;
        if matches!(response.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            let after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
            if let Some(seconds) = after.and_then(|text| text.trim().parse().ok()) {
                self.throttle.set_retry_after(Duration::from_secs(seconds));
            }
        }
        Ok(response)
    }
}

/// Opens `s3://bucket/prefix` with settings named as in the environment.
pub(crate) fn open(
    url: &Url,
    settings: impl IntoIterator<Item = (String, String)>,
    throttle: Throttle,
) -> Result<Arc<dyn ObjectStore>> {
    let retry = RetryConfig { backoff: BackoffConfig::default(), max_retries: 0, ..RetryConfig::default() };
    let store = builder(settings)
        .with_bucket_name(url.host_str().unwrap_or_default())
        .with_retry(retry)
        .with_http_connector(Connector { throttle })
        .build()?;
    let prefix = object_store::path::Path::from_url_path(url.path())?;
    if prefix.as_ref().is_empty() {
        Ok(Arc::new(store))
    } else {
        Ok(Arc::new(PrefixStore::new(store, prefix)))
    }
}

fn builder(settings: impl IntoIterator<Item = (String, String)>) -> AmazonS3Builder {
    // Our timeouts scale with request size. With the library's fixed timeout, a large upload on a slow link
    // would never finish.
    let options = ClientOptions::new().with_timeout_disabled();
    let mut builder = AmazonS3Builder::new().with_client_options(options);
    for (name, value) in settings {
        let name = name.to_ascii_lowercase();
        let known = name.starts_with("aws_").then(|| AmazonS3ConfigKey::from_str(&name).ok());
        if let Some(key) = known.flatten() {
            builder = builder.with_config(key, value);
        }
    }
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_no_limit_but_ours_unless_one_is_set() {
        let timeout = AmazonS3ConfigKey::from_str("aws_timeout").expect("a setting");
        let with = |name: &str| builder([(name.to_owned(), "10m".to_owned())]).get_config_value(&timeout);
        assert_eq!(with("PATH"), None);
        assert!(with("AWS_TIMEOUT").is_some());
    }
}
