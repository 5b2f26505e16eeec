//! The files of the web console. They contain no data and need no session: the console gets everything from the API.
//!
//! `npm run build` in `crates/console` makes them. They are included here and not in `api`, so that a change of them
//! rebuilds no topic.

use api::response::raw;
use axum::Router;
use axum::response::{Redirect, Response};
use axum::routing::get;
use bytes::Bytes;
use http::header::{CONTENT_SECURITY_POLICY, REFERRER_POLICY};
use http::{HeaderValue, StatusCode};

/// Allows this node's files and API only. Trusted types make the browser refuse any text that is inserted as HTML.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; media-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

/// The path, content type and content of each file.
const FILES: [(&str, &str, &[u8]); 5] = [
    ("/console", "text/html; charset=utf-8", include_bytes!("../../console/src/index.html")),
    ("/console/icon.svg", "image/svg+xml", include_bytes!("../../console/src/icon.svg")),
    ("/console/main.js", "text/javascript; charset=utf-8", include_bytes!("../../console/dist/main.js")),
    ("/console/main.css", "text/css; charset=utf-8", include_bytes!("../../console/dist/main.css")),
    ("/console/licences.txt", "text/plain; charset=utf-8", include_bytes!("../../console/dist/licences.txt")),
];

pub(crate) fn router() -> Router {
    let mut router = Router::new().route("/console/", get(|| async { Redirect::permanent("/console") }));
    // Browsers would remember a permanent redirect, and a proxy may serve something else at `/` later.
    router = router.route("/", get(|| async { Redirect::temporary("/console") }));
    for (path, content_type, content) in FILES {
        router = router.route(path, get(move || async move { file_response(content_type, content) }));
    }
    router
}

fn file_response(content_type: &'static str, content: &'static [u8]) -> Response {
    let mut response = raw(StatusCode::OK, content_type, Bytes::from_static(content));
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(CSP));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert("cross-origin-opener-policy", HeaderValue::from_static("same-origin"));
    response
}
