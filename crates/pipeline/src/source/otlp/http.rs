//! OTLP over HTTP: `POST /v1/logs` with protobuf or JSON, optionally compressed with gzip.
//!
//! Status codes follow the specification. Clients retry after 503 but never after 4xx, so a body that arrives too
//! slowly gets 503.

use super::super::counters::add;
use super::super::net::Peer;
use super::super::web::{BadBody, read};
use super::intake::{Format, Intake, PATH, Refusal};
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_ENCODING, CONTENT_TYPE, HeaderName, RETRY_AFTER};
use hyper::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use prost::Message;
use serde::Serialize;
use std::convert::Infallible;
use std::sync::Arc;
use tonic::body::Body;

/// The value of `Retry-After` in responses to temporary errors, in seconds.
const RETRY_SECONDS: &str = "5";

impl Refusal {
    fn status(&self) -> StatusCode {
        match self {
            Self::Path => StatusCode::NOT_FOUND,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::Format | Self::Encoding => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::TooMuch(_) | Self::TooMany(_) | Self::BadBody(BadBody::TooLarge(_)) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::BadBody(BadBody::Aborted | BadBody::NotGzip) | Self::Malformed => StatusCode::BAD_REQUEST,
            Self::BadBody(BadBody::Busy | BadBody::Slow) | Self::NotDurable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// The type `google.rpc.Status`, which the specification requires for errors.
#[derive(Clone, PartialEq, Message, Serialize)]
struct Refused {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
}

pub(super) async fn respond(
    intake: Intake,
    peer: Peer,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let format = format(&request);
    let response = match handle(&intake, peer, request, format).await {
        Ok(response) => response,
        Err(refusal) => {
            add(&intake.batcher.counters.refused, 1);
            let refused = Refused { code: refusal.code(), message: refusal.to_string() };
            let mut response = build_response(format.unwrap_or(Format::Json), &refused);
            *response.status_mut() = refusal.status();
            let mut set_header =
                |name: HeaderName, value| response.headers_mut().insert(name, http::HeaderValue::from_static(value));
            match refusal.status() {
                StatusCode::METHOD_NOT_ALLOWED => drop(set_header(ALLOW, "POST")),
                StatusCode::SERVICE_UNAVAILABLE => drop(set_header(RETRY_AFTER, RETRY_SECONDS)),
                _ => {}
            }
            response
        }
    };
    Ok(response)
}

fn format(request: &Request<Incoming>) -> Option<Format> {
    let kind = request.headers().get(CONTENT_TYPE)?.to_str().ok()?.split(';').next()?.trim();
    match kind {
        "application/x-protobuf" => Some(Format::Protobuf),
        "application/json" => Some(Format::Json),
        _ => None,
    }
}

async fn handle(
    intake: &Intake,
    peer: Peer,
    request: Request<Incoming>,
    format: Option<Format>,
) -> Result<Response<Body>, Refusal> {
    if request.uri().path() != PATH {
        return Err(Refusal::Path);
    }
    if request.method() != Method::POST {
        return Err(Refusal::Method);
    }
    let format = format.ok_or(Refusal::Format)?;
    let is_gzip = match request.headers().get(CONTENT_ENCODING).map(|value| value.as_bytes()) {
        None | Some(b"identity") => false,
        Some(b"gzip") => true,
        Some(_) => return Err(Refusal::Encoding),
    };
    let reservation = intake.budget.reserve(peer).map_err(BadBody::from)?;
    let reservation = Arc::new(Mutex::new(reservation));
    let body = read(request.into_body(), is_gzip, intake.body_size_bytes_max, &reservation).await?;
    Ok(build_response(format, &intake.take(format, body, &reservation).await?))
}

fn build_response(format: Format, response: &(impl Message + Serialize)) -> Response<Body> {
    let (kind, body) = match format {
        Format::Protobuf => ("application/x-protobuf", response.encode_to_vec()),
        Format::Json => ("application/json", serde_json::to_vec(response).unwrap_or_default()),
    };
    let mut response = Response::new(Body::new(Full::new(Bytes::from(body))));
    response.headers_mut().insert(CONTENT_TYPE, http::HeaderValue::from_static(kind));
    response
}
