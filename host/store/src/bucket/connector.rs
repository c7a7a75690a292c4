//! The HTTP client of every bucket. It observes the response headers that the library does not expose.

use crate::request::throttle::Throttle;
use crate::store::versioning::DeleteMarker;
use async_trait::async_trait;
use http::header::RETRY_AFTER;
use http::{Method, StatusCode};
use object_store::Result;
use object_store::client::{
    ClientOptions, HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpService, ReqwestConnector,
};
use std::time::Duration;

#[derive(Clone, Debug)]
pub(super) struct Connector {
    pub(super) throttle: Throttle,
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
        let marker = request.extensions().get::<DeleteMarker>().cloned();
        let response = self.send(request).await?;
        if matches!(response.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            let after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
            let seconds = after.and_then(|text| text.trim().parse().ok());
            self.throttle.record_refusal(seconds.map(Duration::from_secs));
        }
        if let Some(marker) = marker {
            marker.observe(response.headers());
        }
        Ok(response)
    }
}
