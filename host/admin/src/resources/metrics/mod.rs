//! `/metrics`. Each module reads one component's values into a [`Scrape`].

mod cluster;
mod growth;
mod node;
mod policies;
mod quotas;
mod requests;
mod scrape;
mod storage;
mod tls;

use crate::Body;
use crate::extract::LocalNode;
use http::{HeaderValue, Response, header};
use prometheus_client::encoding::prometheus_text::CONTENT_TYPE;
use scrape::Scrape;

/// Get Prometheus metrics
#[utoipa::path(
    get,
    path = "/metrics",
    operation_id = "metrics",
    responses((status = 200, body = String, description = "All metrics of this node.")),
)]
pub(crate) async fn get(LocalNode(state): LocalNode) -> Response<Body> {
    let mut scrape = Scrape::default();
    node::collect(&mut scrape, &state);
    cluster::collect(&mut scrape, &state);
    growth::collect(&mut scrape, &state);
    policies::collect(&mut scrape, &state);
    quotas::collect(&mut scrape, crate::quota_scan::nearest(&state).await);
    requests::collect(&mut scrape, &state);
    storage::collect(&mut scrape, &state);
    tls::collect(&mut scrape, &state.certificates);
    let mut response = Response::new(Body::from(scrape.into_text()));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
    response
}
