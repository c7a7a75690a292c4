//! Serves the dashboard's files. They hold no cluster data, so they need no token.

use crate::state::RouterState;
use crate::{Body, Problem};
use axum::Router;
use axum::routing::get;
use http::{HeaderValue, Method, Response, header};

const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
     connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
     require-trusted-types-for 'script'";

/// Path, content type and contents.
const FILES: [(&str, &str, &str); 4] = [
    ("/", "text/html; charset=utf-8", include_str!("../dashboard/dist/index.html")),
    ("/dashboard/app.js", "text/javascript; charset=utf-8", include_str!("../dashboard/dist/app.js")),
    ("/dashboard/app.css", "text/css; charset=utf-8", include_str!("../dashboard/dist/app.css")),
    ("/dashboard/icon.svg", "image/svg+xml", include_str!("../dashboard/dist/icon.svg")),
];

pub(crate) fn router() -> Router<RouterState> {
    FILES.into_iter().fold(Router::new(), |router, (path, content_type, contents)| {
        let file = get(move || async move { response(content_type, contents) });
        router.route(
            path,
            file.fallback(move |method: Method| async move {
                Problem::method(&method, path, "GET, HEAD".to_owned())
            }),
        )
    })
}

fn response(content_type: &'static str, contents: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::from(contents));
    let headers = [
        (header::CONTENT_TYPE, content_type),
        // The files change with the binary, and their names do not.
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
