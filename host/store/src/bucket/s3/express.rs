//! S3 Express One Zone. The library exchanges the credentials for a session, which signs all other requests.

use crate::bucket::credentials::Kept;
use crate::bucket::{Connector, Refresher};
use async_trait::async_trait;
use bytes::Bytes;
use object_store::Result;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    ClientOptions, HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Whether a bucket is a directory bucket. AWS reserves these suffixes.
pub(crate) fn is_express(bucket: &str) -> bool {
    bucket.ends_with("--x-s3") || bucket.ends_with("--xa-s3")
}

/// How often an active store fetches a spare session.
const SPARE_INTERVAL: Duration = Duration::from_secs(10);
/// A session lasts five minutes. The library uses it for four, counted from when it gets it.
const MAX_SPARE_AGE: Duration = Duration::from_secs(50);

/// Makes a client use sessions.
pub(super) fn configure(
    builder: AmazonS3Builder,
    bucket: &str,
    connector: Connector,
    credentials: AwsCredentialProvider,
    refresher: &Refresher,
) -> AmazonS3Builder {
    let get = |key| builder.get_config_value(&key);
    let url = get(Key::S3Endpoint).or_else(|| get(Key::Endpoint)).map(|endpoint| {
        let endpoint = endpoint.trim_end_matches('/');
        match get(Key::VirtualHostedStyleRequest).as_deref() {
            Some("false") | None => format!("{endpoint}/{bucket}?session"),
            Some(_) => format!("{endpoint}/?session"),
        }
    });
    let sessions = Sessions {
        url: url.map(OnceLock::from).unwrap_or_default(),
        region: get(Key::Region).unwrap_or_else(|| "us-east-1".to_owned()),
        credentials,
        spare: Kept::new(refresher.clone()),
    };
    builder
        .with_s3_express(true)
        .with_http_connector(WithSessions { sessions: Arc::new(sessions), inner: connector })
}

/// Creates sessions in place of the library. That would ask AWS even if an endpoint is set, and would make all
/// requests wait for each new session and share its failure.
#[derive(Debug)]
struct Sessions {
    /// The endpoint's, or else that of the library's first request.
    url: OnceLock<String>,
    region: String,
    credentials: AwsCredentialProvider,
    /// The body of a recent response.
    spare: Kept<Bytes>,
}

/// Adds the sessions to a connector or a client.
#[derive(Debug)]
struct WithSessions<T> {
    sessions: Arc<Sessions>,
    inner: T,
}

impl HttpConnector for WithSessions<Connector> {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient> {
        Ok(HttpClient::new(WithSessions {
            sessions: self.sessions.clone(),
            inner: self.inner.connect(options)?,
        }))
    }
}

#[async_trait]
impl HttpService for WithSessions<HttpClient> {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Sessions { url, spare, .. } = &*self.sessions;
        let create = || create_session(self.inner.clone(), self.sessions.clone());
        if request.uri().query() != Some("session") {
            if spare.younger_than(SPARE_INTERVAL).is_none() {
                spare.start_refresh(create());
            }
            return self.inner.execute(request).await;
        }
        url.get_or_init(|| request.uri().to_string());
        let session = match spare.younger_than(MAX_SPARE_AGE) {
            Some(session) => session,
            None => create().await.inspect(|session| spare.keep(session.clone()))?,
        };
        Ok(HttpResponse::new(session.into()))
    }
}

async fn create_session(client: HttpClient, sessions: Arc<Sessions>) -> Result<Bytes, HttpError> {
    let Sessions { url, region, credentials, .. } = &*sessions;
    let url = url.get().expect("the library asks for the first session");
    let mut request = http::Request::get(url).body(HttpRequestBody::empty()).map_err(failed)?;
    let credential = credentials.get_credential().await.map_err(failed)?;
    AwsAuthorizer::new(&credential, "s3", region).try_authorize(&mut request, None).map_err(failed)?;
    let response = client.execute(request).await?;
    let status = response.status();
    let body = response.into_body().bytes().await?;
    if !status.is_success() {
        let message =
            format!("GET ?session returned status code: {status}: {}", String::from_utf8_lossy(&body));
        return Err(failed(std::io::Error::other(message)));
    }
    Ok(body)
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Request, error)
}
