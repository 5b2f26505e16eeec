//! OTLP over HTTP: `POST /v1/logs` with protobuf or JSON, optionally compressed with gzip.
//!
//! Status codes follow the specification. Clients retry after 503 but never after 4xx, so a body that arrives too
//! slowly gets 503.

use super::super::counters::add;
use super::super::net::Peer;
use super::super::web::{BodyError, read_body};
use super::intake::{OtlpEncoding, OtlpIntake, OtlpIntakeError, PATH};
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
const RETRY_AFTER_SECONDS: &str = "5";

impl OtlpIntakeError {
    fn status(&self) -> StatusCode {
        match self {
            Self::UnknownPath => StatusCode::NOT_FOUND,
            Self::WrongMethod => StatusCode::METHOD_NOT_ALLOWED,
            Self::UnsupportedFormat | Self::UnsupportedEncoding => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::TooMuchMemory(_) | Self::TooManyRecords(_) | Self::Body(BodyError::TooLarge(_)) => {
                StatusCode::PAYLOAD_TOO_LARGE
            }
            Self::Body(BodyError::Aborted | BodyError::NotGzip) | Self::Malformed => StatusCode::BAD_REQUEST,
            Self::Body(BodyError::Busy | BodyError::TimedOut) | Self::NotDurable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// The type `google.rpc.Status`, which the specification requires for errors.
#[derive(Clone, PartialEq, Message, Serialize)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
}

pub(super) async fn respond(
    intake: OtlpIntake,
    peer: Peer,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let format = request_format(&request);
    let response = match handle(&intake, peer, request, format).await {
        Ok(response) => response,
        Err(error) => {
            add(&intake.batcher.counters.refused_requests, 1);
            let rpc_status = RpcStatus { code: error.grpc_code(), message: error.to_string() };
            let mut response = build_response(format.unwrap_or(OtlpEncoding::Json), &rpc_status);
            *response.status_mut() = error.status();
            let mut set_header =
                |name: HeaderName, value| response.headers_mut().insert(name, http::HeaderValue::from_static(value));
            match error.status() {
                StatusCode::METHOD_NOT_ALLOWED => drop(set_header(ALLOW, "POST")),
                StatusCode::SERVICE_UNAVAILABLE => drop(set_header(RETRY_AFTER, RETRY_AFTER_SECONDS)),
                _ => {}
            }
            response
        }
    };
    Ok(response)
}

fn request_format(request: &Request<Incoming>) -> Option<OtlpEncoding> {
    let content_type = request.headers().get(CONTENT_TYPE)?.to_str().ok()?.split(';').next()?.trim();
    match content_type {
        "application/x-protobuf" => Some(OtlpEncoding::Protobuf),
        "application/json" => Some(OtlpEncoding::Json),
        _ => None,
    }
}

async fn handle(
    intake: &OtlpIntake,
    peer: Peer,
    request: Request<Incoming>,
    format: Option<OtlpEncoding>,
) -> Result<Response<Body>, OtlpIntakeError> {
    if request.uri().path() != PATH {
        return Err(OtlpIntakeError::UnknownPath);
    }
    if request.method() != Method::POST {
        return Err(OtlpIntakeError::WrongMethod);
    }
    let format = format.ok_or(OtlpIntakeError::UnsupportedFormat)?;
    let is_gzip = match request.headers().get(CONTENT_ENCODING).map(|value| value.as_bytes()) {
        None | Some(b"identity") => false,
        Some(b"gzip") => true,
        Some(_) => return Err(OtlpIntakeError::UnsupportedEncoding),
    };
    let reservation = intake.budget.reserve(peer).map_err(BodyError::from)?;
    let reservation = Arc::new(Mutex::new(reservation));
    let body = read_body(request.into_body(), is_gzip, intake.body_size_bytes_max, &reservation).await?;
    Ok(build_response(format, &intake.submit(format, body, &reservation).await?))
}

fn build_response(format: OtlpEncoding, response: &(impl Message + Serialize)) -> Response<Body> {
    let (content_type, body) = match format {
        OtlpEncoding::Protobuf => ("application/x-protobuf", response.encode_to_vec()),
        OtlpEncoding::Json => ("application/json", serde_json::to_vec(response).unwrap_or_default()),
    };
    let mut response = Response::new(Body::new(Full::new(Bytes::from(body))));
    response.headers_mut().insert(CONTENT_TYPE, http::HeaderValue::from_static(content_type));
    response
}
