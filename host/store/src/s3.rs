//! The S3-compatible backend, configured by `AWS_*` variables.
//!
//! The library's retries are disabled because ours use the `Env` clock. A custom connector observes
//! `Retry-After`.

mod deletes;
mod settings;

pub(crate) use settings::PROFILE_REMEDY;

use crate::diagnosis::describe;
use crate::throttle::Throttle;
use async_trait::async_trait;
use http::header::RETRY_AFTER;
use http::{Method, StatusCode};
use object_store::client::{
    ClientOptions, HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpService, ReqwestConnector,
};
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ObjectStore, Result, RetryConfig};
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

impl Client {
    /// Resends a GET at once if its connection was closed. MinIO closes one without notice after rejecting a
    /// create, so the read that follows could fail on every retry of the pair.
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let resends = if request.method() == Method::GET { 2 } else { 0 };
        for _ in 0..resends {
            match self.client.execute(request.clone()).await {
                Err(error) if !matches!(error.kind(), HttpErrorKind::Connect | HttpErrorKind::Timeout) => {}
                result => return result,
            }
        }
        self.client.execute(request).await
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.send(request).await?;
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
) -> Result<Arc<dyn ObjectStore>, String> {
    let retry = RetryConfig { backoff: BackoffConfig::default(), max_retries: 0, ..RetryConfig::default() };
    let builder = settings::builder(settings)?
        .with_bucket_name(url.host_str().unwrap_or_default())
        .with_retry(retry)
        .with_http_connector(Connector { throttle });
    let invalid = |error| format!("{}; check the AWS_* variables", describe(&error));
    let primary = builder.clone().build().map_err(invalid)?;
    let single = builder.with_credentials(primary.credentials().clone()).with_disable_bulk_delete(true);
    let store = deletes::DeleteFallback::new(primary, single.build().map_err(invalid)?);
    let prefix = object_store::path::Path::from_url_path(url.path()).map_err(|error| error.to_string())?;
    if prefix.as_ref().is_empty() {
        Ok(Arc::new(store))
    } else {
        Ok(Arc::new(PrefixStore::new(store, prefix)))
    }
}
