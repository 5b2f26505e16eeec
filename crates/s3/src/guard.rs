//! The way of every request through `s3s`, and the checks that version 0.14.1 lacks.
//!
//! 1. [`signature`] refuses what `s3s` must not see: forms, SigV2, unsigned headers, links that are too old.
//! 2. `s3s` verifies the signature, and [`access`] makes a session of it. Nothing of the body is read before.
//! 3. [`intake`] bounds the time and the memory of a body, and [`payload`] verifies an upload.
//! 4. [`response`] adds what every response has.
//!
//! `s3s` logs names and signatures, so the node's filters turn its messages off.

mod access;
mod exchange;
mod intake;
mod payload;
mod response;
mod signature;
mod support;
#[cfg(test)]
mod tests;

pub use access::Host;
pub use exchange::Exchange;
pub use payload::Payload;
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
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{HttpResponse, S3, S3ErrorCode as Code};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The methods that have a label of their own in metrics.
const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];

pub struct Guard {
    host: Arc<dyn Host>,
    service: S3Service,
    options: Options,
    /// A permit for each byte that may be buffered.
    budget: Arc<Semaphore>,
}

impl Guard {
    /// `names` lists the operations that `operations` implements.
    pub fn new(host: Arc<dyn Host>, operations: impl S3, names: Vec<&'static str>, options: Options) -> Self {
        let (mut builder, access) = (S3ServiceBuilder::new(operations), Access { host: Arc::clone(&host), names });
        builder.set_auth(access.clone());
        builder.set_access(access);
        Self { host, service: builder.build(), options, budget: Arc::new(Semaphore::new(BUFFERED_BYTES_MAX)) }
    }

    pub async fn handle(self: Arc<Self>, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let intake = Intake::new(body, self.options.stall, Arc::clone(&self.budget));
        let exchange = Arc::new(Exchange::new(self.host.request_id(), intake));
        response::keep_alive(self.respond(head, Arc::clone(&exchange)).boxed(), &exchange).await
    }

    async fn respond(self: Arc<Self>, head: Parts, exchange: Arc<Exchange>) -> HttpResponse {
        let started = Instant::now();
        let method = METHODS.into_iter().find(|known| *known == head.method.as_str()).unwrap_or("OTHER");
        let outcome = AssertUnwindSafe(self.call(head, &exchange)).catch_unwind().await.unwrap_or_else(|_| {
            tracing::error!(request = %format_args!("{:032x}", exchange.id), "a handler of S3 panicked");
            Err(Problem::Internal.into())
        });
        let document_bytes = exchange.intake.close();
        let response = response::complete(outcome, &exchange);
        // Recordings are counted while they stream.
        if let Some(tenant) = exchange.tenant.get() {
            let bytes = document_bytes + response.body().bytes().map_or(0, |document| document.len());
            self.host.transferred(*tenant, bytes as u64);
        }
        let operation = exchange.operation.get().copied().unwrap_or("unmatched");
        self.host.observe(method, operation, response.status().as_u16(), started.elapsed());
        response
    }

    async fn call(&self, mut head: Parts, exchange: &Arc<Exchange>) -> Result<HttpResponse> {
        let address = api::client_address(&head.extensions)?;
        signature::check(&mut head, self.host.wall_ms(), self.options.link_minutes)?;
        head.extensions.insert(Arc::clone(exchange));
        let request = http::Request::from_parts(head, s3s::Body::http_body(exchange.intake.clone()));
        let Ok(response) = self.service.call(request).await else {
            tracing::error!(request = %format_args!("{:032x}", exchange.id), "a response of S3 cannot be written");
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
        self.host.refuse(Caller { request: exchange.id, ..Caller::new(address, None) }, reason).await?;
        Err(Failure::new(code, message))
    }
}
