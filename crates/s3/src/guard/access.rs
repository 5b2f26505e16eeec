//! Gives `s3s` the secret of an access key, and creates a session for a request whose signature it has verified.

use super::context::S3RequestContext;
use super::hosts::AddressingStyle;
use super::members::OperationRules;
use super::relay::VerifiedRequest;
use super::{payload, support};
use crate::error::{EndpointError, Result};
use api::ApiResult;
use api::types::Caller;
use http::{Extensions, Method, Uri};
use model::TenantId;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::host::{S3Host, VirtualHost};
use s3s::{S3ErrorCode as Code, S3Result};
use std::sync::Arc;
use std::time::Duration;

const LINK_MINUTES: u32 = 12 * 60;
const LEGACY_LINK_MINUTES: u32 = 15;

/// The services of a node that the guard needs.
#[async_trait::async_trait]
pub trait GuardHost: Send + Sync + 'static {
    fn wall_ms(&self) -> u64;
    fn request_id(&self) -> u128;
    fn has_bucket(&self, tenant: TenantId, name: &str) -> bool;
    /// Returns whether the cluster keeps the defaults of the third release: short links, and no buckets in host names.
    fn has_legacy_defaults(&self) -> bool;
    /// Returns the secret of an access key; `None` if there is no such key.
    fn secret(&self, access_key: &str) -> ApiResult<Option<String>>;
    /// Verifies the session of `caller.access_key`, and stores it in the extensions for the handler.
    async fn authenticate(&self, caller: Caller, is_write: bool, extensions: &mut Extensions) -> ApiResult<TenantId>;
    /// Audits a wrong signature or an unknown key.
    async fn audit_refusal(&self, caller: Caller, reason: &'static str) -> ApiResult<()>;
    fn record_request(&self, method: &'static str, operation: &str, status: u16, elapsed: Duration);
    /// Counts bytes for the quota of a tenant.
    fn count_transfer(&self, tenant: TenantId, bytes: u64);
}

#[derive(Clone)]
pub struct Authenticator {
    pub host: Arc<dyn GuardHost>,
    /// The operations that are implemented.
    pub operations: Arc<[OperationRules]>,
    pub options: crate::S3Options,
}

impl S3Host for Authenticator {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(match self.addressing_style(host) {
            AddressingStyle::VirtualHosted(bucket) => VirtualHost::new(host).with_bucket(bucket),
            _ => VirtualHost::new(host),
        })
    }
}

#[async_trait::async_trait]
impl S3Auth for Authenticator {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        let secret = self.host.secret(access_key).map_err(EndpointError::from)?;
        secret.map(SecretKey::from).ok_or_else(|| Code::InvalidAccessKeyId.into())
    }
}

#[async_trait::async_trait]
impl S3Access for Authenticator {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        Ok(self.admit(request).await?)
    }
}

impl Authenticator {
    /// Returns the time for which a link is valid after it was signed.
    pub fn link_minutes(&self) -> u32 {
        let default = || if self.host.has_legacy_defaults() { LEGACY_LINK_MINUTES } else { LINK_MINUTES };
        self.options.link_minutes.unwrap_or_else(default)
    }

    pub fn addressing_style(&self, host: &str) -> AddressingStyle {
        if self.host.has_legacy_defaults() && !self.options.has_all_domains {
            AddressingStyle::Path
        } else {
            self.options.addressing_style(host)
        }
    }

    pub async fn authenticate(
        &self,
        access_key: String,
        is_write: bool,
        (host, uri): (&str, &Uri),
        extensions: &mut Extensions,
    ) -> Result<()> {
        let context = S3RequestContext::from_extensions(extensions);
        let address = api::client_address(extensions)?;
        let caller =
            Caller { request_id: context.request_id, access_key: Some(access_key), ..Caller::new(address, None) };
        let tenant = self.host.authenticate(caller, is_write, extensions).await?;
        context.tenant.get_or_init(|| tenant);
        self.options.check_host(self.addressing_style(host), uri, |name| self.host.has_bucket(tenant, name))
    }

    async fn admit(&self, request: &mut S3AccessContext<'_>) -> Result<()> {
        let verified = request.extensions_mut().get::<VerifiedRequest>().cloned();
        let VerifiedRequest { access_key, withheld_headers: withheld, .. } =
            verified.expect("only the relay calls the service that parses");
        let context = S3RequestContext::from_extensions(request.extensions_mut());
        let operation = self.operations.iter().find(|operation| operation.name == request.s3_op().name());
        context.operation.get_or_init(|| operation.map_or("NotImplemented", |operation| operation.name));
        let host = crate::headers::text(request.headers(), "host").unwrap_or_default().to_owned();
        let uri = request.uri().clone();
        self.authenticate(access_key, !request.method().is_safe(), (&host, &uri), request.extensions_mut()).await?;
        let operation = operation.ok_or_else(|| support::unknown_operation(request.s3_op().name()))?;
        operation.check_query(&uri)?;
        operation.check_headers(request.headers())?;
        operation.check_headers(&withheld)?;
        let name = operation.name;
        if !matches!(*request.method(), Method::PUT | Method::POST) || matches!(name, "PutObject" | "UploadPart") {
            return Ok(());
        }
        let document = context.body.read_document().await?;
        payload::verify_document(request.headers(), &document, name != "CompleteMultipartUpload")?;
        if name.contains("Copy") && !document.is_empty() {
            return Err(EndpointError::new(
                Code::InvalidRequest,
                "a request takes x-amz-copy-source or a body, not both",
            ));
        }
        if operation.elements.is_empty() { Ok(()) } else { operation.check_document(&document) }
    }
}
