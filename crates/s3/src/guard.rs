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
mod context;
mod form;
mod form_data;
mod hosts;
mod limited_body;
mod members;
mod payload;
mod relay;
mod response;
mod signature;
mod support;
#[cfg(test)]
mod tests;

pub use access::GuardHost;
pub use context::S3RequestContext;
pub use members::{REASON_ACLS, REASON_CORS};
pub use payload::UploadBody;
pub use relay::VerifiedRequest;
pub use signature::PresignedLink;

use crate::error::{EndpointError, Result};
use crate::options::S3Options;
use access::Authenticator;
use api::Problem;
use api::types::Caller;
use axum::extract::Request;
use axum::response::Response;
use futures::FutureExt as _;
use http::request::Parts;
use limited_body::{BUFFERED_BYTES_MAX, LimitedBody};
use members::OperationRules;
use relay::Relay;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{HttpResponse, S3, S3ErrorCode as Code};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The methods that have a label of their own in metrics.
const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];

pub struct RequestGuard {
    authenticator: Authenticator,
    service: S3Service,
    operations: Box<dyn S3>,
    /// A permit for each byte that may be buffered.
    memory_budget: Arc<Semaphore>,
}

impl RequestGuard {
    /// `names` lists the operations that `operations` implements.
    pub fn new(
        host: Arc<dyn GuardHost>,
        operations: impl S3 + Clone,
        names: Vec<&'static str>,
        options: S3Options,
    ) -> Self {
        let access = Authenticator { host, operations: names.into_iter().map(OperationRules::new).collect(), options };
        let [mut verifier, mut parser] = [(); 2].map(|()| {
            let mut builder = S3ServiceBuilder::new(operations.clone());
            builder.set_host(access.clone());
            builder.set_auth(access.clone());
            builder
        });
        parser.set_access(access.clone());
        verifier.set_route(Relay(parser.build()));
        Self {
            authenticator: access,
            service: verifier.build(),
            operations: Box::new(operations),
            memory_budget: Arc::new(Semaphore::new(BUFFERED_BYTES_MAX)),
        }
    }

    pub async fn handle(self: Arc<Self>, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let is_unsigned =
            head.headers.get("x-amz-content-sha256").is_some_and(|hash| hash == "STREAMING-UNSIGNED-PAYLOAD-TRAILER");
        let body = if is_unsigned { chunks::split(body) } else { body };
        let origin = self.authenticator.options.origins.allowed_origin(&head.headers);
        let limited_body =
            LimitedBody::new(body, self.authenticator.options.stall_timeout, Arc::clone(&self.memory_budget));
        let context = Arc::new(S3RequestContext::new(self.authenticator.host.request_id(), limited_body));
        let mut response =
            response::keep_alive(Arc::clone(&self).respond(head, Arc::clone(&context)).boxed(), &context).await;
        self.authenticator.options.origins.add_headers(response.headers_mut(), origin);
        if let Some(exposed) = response.headers_mut().get_mut("access-control-expose-headers") {
            *exposed = http::HeaderValue::from_static("*");
        }
        response
    }

    async fn respond(self: Arc<Self>, head: Parts, context: Arc<S3RequestContext>) -> HttpResponse {
        let started = Instant::now();
        let method = METHODS.into_iter().find(|known| *known == head.method.as_str()).unwrap_or("OTHER");
        let outcome = AssertUnwindSafe(self.call(head, &context)).catch_unwind().await.unwrap_or_else(|_| {
            tracing::error!(request = %format_args!("{:032x}", context.request_id), "S3 handler panicked");
            Err(Problem::Internal.into())
        });
        let document_bytes = context.body.close();
        let response = response::finalize(outcome, &context);
        // Recordings are counted while they stream.
        if let Some(tenant) = context.tenant.get() {
            let bytes = document_bytes + response.body().bytes().map_or(0, |document| document.len());
            self.authenticator.host.count_transfer(*tenant, bytes as u64);
        }
        let operation = context.operation.get().copied().unwrap_or("unmatched");
        self.authenticator.host.record_request(method, operation, response.status().as_u16(), started.elapsed());
        response
    }

    async fn call(&self, mut head: Parts, context: &Arc<S3RequestContext>) -> Result<HttpResponse> {
        let address = api::client_address(&head.extensions)?;
        if let Some(preflight) = self.authenticator.options.origins.preflight(&head.method, &head.headers) {
            let refusal = || {
                EndpointError::custom(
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
        head.extensions.insert(Arc::clone(context));
        let response = if signature::is_form(&head) {
            self.authenticator
                .post_object(&*self.operations, head, context)
                .await
                .or_else(|failure| failure.0.to_http_response())
                .ok()
        } else {
            signature::check(
                &mut head,
                self.authenticator.host.wall_ms(),
                self.authenticator.link_minutes(),
                &self.authenticator.options,
            )?;
            self.service.call(http::Request::from_parts(head, s3s::Body::http_body(context.body.clone()))).await.ok()
        };
        let Some(response) = response else {
            tracing::error!(request = %format_args!("{:032x}", context.request_id), "cannot write S3 response");
            return Err(Problem::Internal.into());
        };
        // Once the signature has passed, the node audits refusals itself.
        let has_error = |code: &str| context.operation.get().is_none() && response::has_code(&response, code);
        let (reason, code, message) = if has_error("SignatureDoesNotMatch") {
            let message = "the signature does not match: the secret key is wrong, or the request was altered";
            ("signature-mismatch", Code::SignatureDoesNotMatch, message)
        } else if has_error("InvalidAccessKeyId") {
            let message = "this cluster has no such access key: get one with `holdfast s3-credentials`";
            ("access-key-unknown", Code::InvalidAccessKeyId, message)
        } else {
            return Ok(response);
        };
        self.authenticator
            .host
            .audit_refusal(Caller { request_id: context.request_id, ..Caller::new(address, None) }, reason)
            .await?;
        Err(EndpointError::new(code, message))
    }
}
