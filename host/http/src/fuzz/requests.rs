//! Sends raw bytes through hyper and the request parsers.

use crate::body::Body;
use crate::cors::Pages;
use crate::error::Problem;
use crate::etag;
use crate::handlers::subscriptions::body;
use crate::handlers::{data, listing, signed_url};
use crate::request::path::{self, Action, Resource};
use crate::request::present::Present;
use crate::request::{check_target, parse_head};
use crate::response;
use headwater_node_protocol::{fields, headers};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Checks that the input of one connection causes no panic and gets only HTTP responses.
pub fn check(input: &[u8]) {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(exchange(input));
}

async fn exchange(input: &[u8]) {
    let (mut client, server) = tokio::io::duplex(64 << 10);
    let served = tokio::spawn(async move {
        let mut connection = hyper::server::conn::http1::Builder::new();
        // Respond to the last request even though the client has closed its side.
        connection.half_close(true);
        connection.serve_connection(TokioIo::new(server), service_fn(serve)).await.is_ok()
    });
    client.write_all(input).await.unwrap();
    client.shutdown().await.unwrap();
    let mut responses = Vec::new();
    client.read_to_end(&mut responses).await.unwrap();
    served.await.expect("the server does not panic");

    let text = String::from_utf8_lossy(&responses);
    assert!(text.is_empty() || text.starts_with("HTTP/1."), "{text:?}");
}

/// What the frontend does before it knows the stream, and what it would echo.
async fn serve(request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    let (head, body) = request.into_parts();
    let query = head.uri.query().unwrap_or_default();
    let _ = listing::Query::parse(query);
    for credential in [query, fields::bearer(&head.headers).unwrap_or_default()] {
        headwater_node_auth::signature::fuzz(credential);
    }

    if let Some((root, rest)) = path::split(head.uri.path()) {
        assert!(root.starts_with('/') && root.ends_with('/') && head.uri.path().ends_with(rest));
        if let Ok(body) = body.collect().await {
            let body = body.to_bytes();
            let _ = signed_url::parse(&body);
            parse_reserved(root, rest, &head.method, &body);
        }
        let mut response = response::empty(StatusCode::OK);
        response::finish(&mut response, HeaderValue::from_static("1"), Pages::Any);
        return Ok(response);
    }

    let read = || -> Result<Response<Body>, Problem> {
        check_target(&head)?;
        parse_head(&head, Present::of(&head.headers))?;
        let requested = &head.headers;
        let kind = headers::content_type(requested)?.unwrap_or(headers::DEFAULT_CONTENT_TYPE);
        headers::expiry(requested)?;
        headers::retention(requested)?;
        headers::producer(requested)?;
        headers::seq(requested)?;
        headers::expected_offset(requested)?;
        etag::required_tail(requested, &Default::default());
        headers::last_event_id(requested)?;

        let mut response = response::empty(StatusCode::OK);
        response.headers_mut().insert(http::header::CONTENT_TYPE, data::content_type(kind));
        let etag = HeaderValue::from_static("\"1:0:5\"");
        if requested
            .get_all(http::header::IF_NONE_MATCH)
            .iter()
            .any(|requested| etag::matches(requested, &etag))
        {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
        }
        Ok(response)
    };

    let mut response = match read() {
        Ok(response) => match body.collect().await {
            Ok(_) => response,
            Err(_) => response::empty(StatusCode::BAD_REQUEST),
        },
        Err(problem) => problem.into_response(&head.method),
    };
    response::finish(&mut response, HeaderValue::from_static("1"), Pages::Any);
    Ok(response)
}

fn parse_reserved(root: &str, rest: &str, method: &Method, body: &[u8]) {
    match Resource::read(rest) {
        Some(Resource::Subscription(_)) if method == Method::PUT => {
            if let Ok(spec) = body::subscription(root, body) {
                assert!(spec.interest.paths.iter().all(|path| !path.is_empty() && !path.starts_with('/')));
            }
        }
        Some(Resource::Subscription(_)) if method == Method::PATCH => drop(body::change(body)),
        Some(Resource::Streams(_)) => drop(body::streams(body)),
        Some(Resource::Action(_, Action::Claim)) => drop(body::worker(body)),
        Some(Resource::Action(_, action)) => {
            let released = action == Action::Release;
            if let Ok(ack) = body::ack(body, released) {
                assert!(!released || (ack.done && ack.acks.is_empty()));
            }
        }
        _ => {}
    }
}
