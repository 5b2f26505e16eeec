//! Completes the responses of `s3s`, and keeps clients waiting for long copies and completions.

use super::context::S3RequestContext;
use crate::error::Result;
use crate::headers;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use http::{HeaderMap, StatusCode};
use recordings::routes::{PLAYER_CSP, playable_type};
use s3s::HttpResponse;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::timeout;

/// The longest silence during a long operation. Clients give up after 30 or 60 seconds.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
pub const XML_DECLARATION: &str = r#"<?xml version="1.0" encoding="UTF-8"?>"#;

/// Returns whether a response is the error with this code.
pub fn has_code(response: &HttpResponse, code: &str) -> bool {
    response.status().is_client_error() && body_text(response).contains(&format!("<Code>{code}</Code>"))
}

/// Returns the response to a request, with the headers that all have and without the mistakes of `s3s`.
pub fn finalize(outcome: Result<HttpResponse>, context: &S3RequestContext) -> HttpResponse {
    let mut response = outcome.unwrap_or_else(|failure| {
        failure.0.to_http_response().expect("an error document is written to memory, and has only text")
    });
    if response.status() == StatusCode::NOT_MODIFIED {
        *response.body_mut() = s3s::Body::empty();
    } else if response.status().as_u16() >= 400 {
        let region = headers::text(response.headers(), "x-amz-bucket-region")
            .map(|name| format!("<Region>{name}</Region>"))
            .unwrap_or_default();
        let end = format!("{region}<RequestId>{:032x}</RequestId></Error>", context.request_id);
        *response.body_mut() = body_text(&response).replace("</Error>", &end).into();
        headers::set(response.headers_mut(), "content-type", "application/xml");
    } else if response.headers().contains_key("content-range") {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    } else if let Some(markers) = context.delete_marker_flags.get() {
        *response.body_mut() = interleave_versions(&body_text(&response), markers).into();
    } else if context.operation.get() == Some(&"GetObjectAttributes") {
        // In this document alone, an entity tag has no quotes.
        *response.body_mut() =
            body_text(&response).replace("<ETag>\"", "<ETag>").replace("\"</ETag>", "</ETag>").into();
    }
    set_common_headers(response.headers_mut(), context);
    response
}

/// Merges the versions and the delete markers, which `s3s` writes as two sequences. Tools treat the first item of each
/// name as its latest. Names are escaped, so they contain no tags.
fn interleave_versions(document: &str, markers: &[bool]) -> String {
    let mut lists = [("<Version>", "</Version>"), ("<DeleteMarker>", "</DeleteMarker>")].map(|(start, end)| {
        let section =
            document.find(start).zip(document.rfind(end)).map_or("", |(from, to)| &document[from..to + end.len()]);
        (section, section.split_inclusive(end))
    });
    let items: String = markers.iter().filter_map(|is_marker| lists[usize::from(*is_marker)].1.next()).collect();
    let mut rest = lists.iter().fold(document.to_owned(), |rest, (section, _)| rest.replacen(section, "", 1));
    rest.insert_str(rest.rfind("</").unwrap_or(rest.len()), &items);
    rest
}

/// Waits for a response. If that takes long and the handler allows it, sends `200 OK` and then spaces until the result
/// or the error follows, as S3 does. The headers of the result are lost then.
pub async fn keep_alive(mut work: BoxFuture<'static, HttpResponse>, context: &S3RequestContext) -> Response {
    loop {
        match timeout(KEEP_ALIVE_INTERVAL, &mut work).await {
            Ok(response) => return response.map(Body::new),
            Err(_) if context.allows_keep_alive() => break,
            Err(_) => {}
        }
    }
    let pieces = stream::iter([Bytes::from(XML_DECLARATION)]).chain(stream::unfold(Some(work), next_piece));
    let mut response = Response::new(Body::from_stream(pieces.map(Ok::<Bytes, Infallible>)));
    headers::set(response.headers_mut(), "content-type", "application/xml");
    set_common_headers(response.headers_mut(), context);
    response
}

async fn next_piece(
    work: Option<BoxFuture<'static, HttpResponse>>,
) -> Option<(Bytes, Option<BoxFuture<'static, HttpResponse>>)> {
    let mut work = work?;
    let outcome = timeout(KEEP_ALIVE_INTERVAL, &mut work).await;
    Some(match outcome {
        Ok(response) => (body_text(&response).replacen(XML_DECLARATION, "", 1).into(), None),
        Err(_) => (Bytes::from(" "), Some(work)),
    })
}

fn body_text(response: &HttpResponse) -> String {
    String::from_utf8_lossy(&response.body().bytes().unwrap_or_default()).into_owned()
}

fn set_common_headers(header_map: &mut HeaderMap, context: &S3RequestContext) {
    headers::set(header_map, "x-amz-request-id", &format!("{:032x}", context.request_id));
    // A browser must run nothing that was uploaded, whatever type it claims.
    headers::set(header_map, "x-content-type-options", "nosniff");
    let is_playable = headers::text(header_map, "content-type").and_then(playable_type).is_some();
    headers::set(header_map, "content-security-policy", if is_playable { PLAYER_CSP } else { "sandbox" });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s3_version_listing_interleaves_versions_and_delete_markers() {
        let [a, b] = ["a", "b"].map(|name| format!("<Version><VersionId>{name}</VersionId></Version>"));
        let marker = "<DeleteMarker>b</DeleteMarker>";
        assert_eq!(
            interleave_versions(&format!("<R>{marker}<N/>{a}{b}</R>"), &[false, true, false]),
            format!("<R><N/>{a}{marker}{b}</R>")
        );
        assert_eq!(interleave_versions("<R><N/></R>", &[]), "<R><N/></R>");
    }
}
