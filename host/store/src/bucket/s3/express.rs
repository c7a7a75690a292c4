//! S3 Express One Zone. The library exchanges the credentials for a session, which signs all other requests.

use crate::bucket::Connector;
use async_trait::async_trait;
use http::header::{AUTHORIZATION, HOST};
use object_store::Result;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    ClientOptions, HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpService,
};

/// Whether a bucket is a directory bucket. AWS reserves these suffixes.
pub(crate) fn is_express(bucket: &str) -> bool {
    bucket.ends_with("--x-s3") || bucket.ends_with("--xa-s3")
}

/// Makes a client use sessions.
pub(super) fn configure(
    builder: AmazonS3Builder,
    bucket: &str,
    connector: Connector,
) -> Result<AmazonS3Builder> {
    let get = |key| builder.get_config_value(&key);
    let Some(endpoint) = get(Key::S3Endpoint).or_else(|| get(Key::Endpoint)) else {
        return Ok(builder.with_s3_express(true));
    };
    let endpoint = endpoint.trim_end_matches('/');
    let url = match get(Key::VirtualHostedStyleRequest).as_deref() {
        Some("false") | None => format!("{endpoint}/{bucket}?session"),
        Some(_) => format!("{endpoint}/?session"),
    };
    let region = get(Key::Region).unwrap_or_else(|| "us-east-1".to_owned());
    let credentials = builder.clone().build()?.credentials().clone();
    let sessions = SessionEndpoint { url, region, credentials: credentials.clone() };
    let connector = Redirecting { sessions, inner: connector };
    Ok(builder.with_s3_express(true).with_credentials(credentials).with_http_connector(connector))
}

/// The library requests sessions from AWS even if an endpoint is set, so those requests are redirected.
#[derive(Clone, Debug)]
struct SessionEndpoint {
    url: String,
    region: String,
    credentials: AwsCredentialProvider,
}

/// Adds the redirection to a connector or a client.
#[derive(Debug)]
struct Redirecting<T> {
    sessions: SessionEndpoint,
    inner: T,
}

impl HttpConnector for Redirecting<Connector> {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient> {
        Ok(HttpClient::new(Redirecting {
            sessions: self.sessions.clone(),
            inner: self.inner.connect(options)?,
        }))
    }
}

#[async_trait]
impl HttpService for Redirecting<HttpClient> {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.uri().query() == Some("session") {
            let SessionEndpoint { url, region, credentials } = &self.sessions;
            let failed = |error: object_store::Error| HttpError::new(HttpErrorKind::Request, error);
            *request.uri_mut() =
                url.parse::<http::Uri>().map_err(|e| HttpError::new(HttpErrorKind::Request, e))?;
            request.headers_mut().remove(AUTHORIZATION);
            request.headers_mut().remove(HOST);
            let credential = credentials.get_credential().await.map_err(failed)?;
            AwsAuthorizer::new(&credential, "s3", region)
                .try_authorize(&mut request, None)
                .map_err(failed)?;
        }
        self.inner.execute(request).await
    }
}
