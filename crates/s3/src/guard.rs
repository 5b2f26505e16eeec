//! Passes every request through `s3s`, and adds the checks that version 0.14.1 lacks.
//!
//! 1. [`signature`] refuses what `s3s` must not see: SigV2, unsigned headers, links that are too old.
//! 2. `s3s` verifies the signature, and [`relay`] normalises the headers. Nothing of the body is read before.
//! 3. [`access`] creates a session, and [`support`] refuses what the operation's [`members`] do not allow.
//! 4. [`limited_body`] bounds the time and the memory of a body, and [`payload`] verifies an upload.
//! 5. [`response`] adds the headers that every response has.
//!
//! A [`form`] upload does not pass through `s3s`.
//!
//! `s3s` logs names and signatures, so the node's filters turn its messages off.

mod access;
mod chunks;
mod exchange;
mod form;
mod form_data;
mod hosts;
mod intake;
mod members;
mod payload;
mod relay;
mod response;
mod signature;
mod support;
#[cfg(test)]
mod tests;

pub use access::Host;
pub use exchange::Exchange;
pub use members::{ORIGINS, RIGHTS};
pub use payload::Payload;
pub use relay::Verified;
pub use signature::Link;

use crate::error::{Failure, Result};
use crate::options::Options;
use access::Access;
use api::Problem;
use api::types::Caller;
use axum::extract::Request;
use axum::response::Response;
use futures::FutureExt as _;
use http::request::Parts;
use intake::{BUFFERED_BYTES_MAX, Intake};
use members::Operation;
use relay::Relay;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{HttpResponse, S3, S3ErrorCode as Code};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The methods that have a label of their own in metrics.
const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];

pub struct Guard {
    access: Access,
    service: S3Service,
    operations: Box<dyn S3>,
    /// A permit for each byte that may be buffered.
    budget: Arc<Semaphore>,
}

impl Guard {
    /// `names` lists the operations that `operations` implements.
    pub fn new(host: Arc<dyn Host>, operations: impl S3 + Clone, names: Vec<&'static str>, options: Options) -> Self {
        let access = Access { host, operations: names.into_iter().map(Operation::new).collect(), options };
        let [mut verifier, mut parser] = [(); 2].map(|()| {
            let mut builder = S3ServiceBuilder::new(operations.clone());
            builder.set_host(access.clone());
            builder.set_auth(access.clone());
            builder
        });
        parser.set_access(access.clone());
        verifier.set_route(Relay(parser.build()));
        Self {
            access,
            service: verifier.build(),
            operations: Box::new(operations),
            budget: Arc::new(Semaphore::new(BUFFERED_BYTES_MAX)),
        }
    }

    pub async fn handle(self: Arc<Self>, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let is_unsigned =
            head.headers.get("x-amz-content-sha256").is_some_and(|hash| hash == "STREAMING-UNSIGNED-PAYLOAD-TRAILER");
        let body = if is_unsigned { chunks::split(body) } else { body };
        let origin = self.access.options.origins.allowed_origin(&head.headers);
        let intake = Intake::new(body, self.access.options.stall, Arc::clone(&self.budget));
        let exchange = Arc::new(Exchange::new(self.access.host.request_id(), intake));
        let mut response =
            response::keep_alive(Arc::clone(&self).respond(head, Arc::clone(&exchange)).boxed(), &exchange).await;
        self.access.options.origins.add_headers(response.headers_mut(), origin);
        if let Some(exposed) = response.headers_mut().get_mut("access-control-expose-headers") {
            *exposed = http::HeaderValue::from_static("*");
        }
        response
    }

    async fn respond(self: Arc<Self>, head: Parts, exchange: Arc<Exchange>) -> HttpResponse {
        let started = Instant::now();
        let method = METHODS.into_iter().find(|known| *known == head.method.as_str()).unwrap_or("OTHER");
        let outcome = AssertUnwindSafe(self.call(head, &exchange)).catch_unwind().await.unwrap_or_else(|_| {
            tracing::error!(request = %format_args!("{:032x}", exchange.id), "S3 handler panicked");
            Err(Problem::Internal.into())
        });
        let document_bytes = exchange.intake.close();
        let response = response::complete(outcome, &exchange);
        // Recordings are counted while they stream.
        if let Some(tenant) = exchange.tenant.get() {
            let bytes = document_bytes + response.body().bytes().map_or(0, |document| document.len());
            self.access.host.transferred(*tenant, bytes as u64);
        }
        let operation = exchange.operation.get().copied().unwrap_or("unmatched");
        self.access.host.observe(method, operation, response.status().as_u16(), started.elapsed());
        response
    }

    async fn call(&self, mut head: Parts, exchange: &Arc<Exchange>) -> Result<HttpResponse> {
        let address = api::client_address(&head.extensions)?;
        if let Some(preflight) = self.access.options.origins.preflight(&head.method, &head.headers) {
            let refusal = || {
                Failure::custom(
                    "AccessForbidden",
                    http::StatusCode::FORBIDDEN,
                    "this origin is not in api.origins of the node's configuration",
                )
            };
            let allowed = preflight
                .headers()
                .contains_key("access-control-allow-methods")
                .then_some(preflight)
                .ok_or_else(refusal)?;
            let mut response = allowed.map(|_| s3s::Body::empty());
            *response.status_mut() = http::StatusCode::OK;
            return Ok(response);
        }
        head.extensions.insert(Arc::clone(exchange));
        let response = if signature::is_form(&head) {
            self.access
                .post(&*self.operations, head, exchange)
                .await
                .or_else(|failure| failure.0.to_http_response())
                .ok()
        } else {
            signature::check(&mut head, self.access.host.wall_ms(), self.access.link_minutes(), &self.access.options)?;
            self.service.call(http::Request::from_parts(head, s3s::Body::http_body(exchange.intake.clone()))).await.ok()
        };
        let Some(response) = response else {
            tracing::error!(request = %format_args!("{:032x}", exchange.id), "cannot write S3 response");
            return Err(Problem::Internal.into());
        };
        // Once the signature has passed, the node audits refusals itself.
        let is_refused = |code: &str| exchange.operation.get().is_none() && response::has_code(&response, code);
        let (reason, code, message) = if is_refused("SignatureDoesNotMatch") {
            let message = "the signature does not match: the secret key is wrong, or the request was altered";
            ("signature-mismatch", Code::SignatureDoesNotMatch, message)
        } else if is_refused("InvalidAccessKeyId") {
            let message = "this cluster has no such access key: get one with `holdfast s3-credentials`";
            ("access-key-unknown", Code::InvalidAccessKeyId, message)
        } else {
            return Ok(response);
        };
        self.access.host.refuse(Caller { request_id: exchange.id, ..Caller::new(address, None) }, reason).await?;
        Err(Failure::new(code, message))
    }
}
