//! Whole requests over a connection in memory: guarded, read by hyper, then by everything of ours that reads
//! heads. Whatever comes, there is no panic, and what is answered is HTTP.

use super::{Trace, fuzz};
use crate::body::Body;
use crate::error::Problem;
use crate::framing::Guarded;
use crate::subscriptions::body;
use crate::subscriptions::path::{self, Action, Place};
use crate::{answer, check_target, data, read_head};
use headwater_node_protocol::headers;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[test]
fn fuzz_requests() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    fuzz("requests", |input| runtime.block_on(check(input)));
}

async fn check(input: &[u8]) -> Trace {
    let (mut client, server) = tokio::io::duplex(64 << 10);
    let served = tokio::spawn(async move {
        let guarded = Guarded::new(Box::new(server), || ());
        let mut connection = hyper::server::conn::http1::Builder::new();
        // The input is all that comes: without this nothing would be answered that is asked last.
        connection.half_close(true);
        connection.serve_connection(TokioIo::new(guarded), service_fn(serve)).await.is_ok()
    });
    client.write_all(input).await.unwrap();
    client.shutdown().await.unwrap();
    let mut answers = Vec::new();
    client.read_to_end(&mut answers).await.unwrap();
    let clean = served.await.expect("the server does not panic");

    let text = String::from_utf8_lossy(&answers);
    assert!(text.is_empty() || text.starts_with("HTTP/1."), "{text:?}");
    let code = |answer: &str| {
        let known = answer.split_once("\"code\":\"").and_then(|(_, rest)| rest.split('"').next());
        format!("{} {}", answer.get(..3).unwrap_or_default(), known.unwrap_or_default())
    };
    let codes: Vec<String> = text.split("HTTP/1.1 ").skip(1).take(3).map(code).collect();
    format!("{clean} {codes:?}")
}

/// What the front end does before it knows the stream, and what it would echo.
async fn serve(request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    let (head, body) = request.into_parts();
    if let Some((root, rest)) = path::split(head.uri.path()) {
        assert!(root.starts_with('/') && root.ends_with('/') && head.uri.path().ends_with(rest));
        let mut answer = match body.collect().await {
            Ok(body) => read_reserved(root, rest, &head.method, &body.to_bytes()),
            Err(_) => answer::empty(StatusCode::BAD_REQUEST),
        };
        answer::finish(&mut answer, HeaderValue::from_static("1"));
        return Ok(answer);
    }
    let read = || -> Result<Response<Body>, Problem> {
        check_target(&head)?;
        read_head(&head)?;
        let asked = &head.headers;
        let kind = headers::content_type(asked)?.unwrap_or(headers::DEFAULT_CONTENT_TYPE);
        headers::expiry(asked)?;
        headers::retention(asked)?;
        headers::producer(asked)?;
        headers::seq(asked)?;
        headers::expected_offset(asked)?;
        headers::last_event_id(asked)?;
        let mut answer = answer::empty(StatusCode::OK);
        answer.headers_mut().insert(http::header::CONTENT_TYPE, data::content_type(kind));
        let etag = HeaderValue::from_static("\"1:0:5\"");
        if asked.get_all(http::header::IF_NONE_MATCH).iter().any(|asked| data::matches(asked, &etag)) {
            *answer.status_mut() = StatusCode::NOT_MODIFIED;
        }
        Ok(answer)
    };
    let mut answer = match read() {
        Ok(answer) => match body.collect().await {
            Ok(_) => answer,
            Err(_) => answer::empty(StatusCode::BAD_REQUEST),
        },
        Err(problem) => problem.answer(&head.method),
    };
    answer::finish(&mut answer, HeaderValue::from_static("1"));
    Ok(answer)
}

/// What is read of a request to a reserved path, with what it comes to as the code of a refusal.
fn read_reserved(root: &str, rest: &str, method: &Method, body: &[u8]) -> Response<Body> {
    let few = |count: usize| count.min(2);
    let read = match Place::read(rest) {
        Some(Place::Subscription(_)) if method == Method::PUT => {
            body::subscription(root, body).map(|wanted| {
                assert!(wanted.interest.paths.iter().all(|path| !path.is_empty() && !path.starts_with('/')));
                format!("follows {} {}", wanted.interest.pattern.is_some(), few(wanted.interest.paths.len()))
            })
        }
        Some(Place::Streams(_)) => body::streams(body).map(|paths| format!("links {}", few(paths.len()))),
        Some(Place::Action(_, Action::Claim)) => body::worker(body).map(|_| "claims".to_owned()),
        Some(Place::Action(_, action)) => {
            let released = action == Action::Release;
            body::said(body, released).map(|said| {
                assert!(!released || (said.done && said.acks.is_empty()));
                format!("{action:?} {} {}", few(said.acks.len()), said.done)
            })
        }
        place => Ok(format!("{}", place.is_some())),
    };
    let mut answer = answer::empty(StatusCode::OK);
    // Where in the body it was is another thing each time.
    let code =
        read.unwrap_or_else(|why| why.to_string().split([':', '`']).next().unwrap_or_default().to_owned());
    *answer.body_mut() = Body::Full(serde_json::json!({ "code": code }).to_string().into());
    answer
}
