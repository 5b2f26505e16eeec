//! Gives `s3s` the secret of an access key, and creates a session for a request whose signature it has verified.

use super::exchange::Exchange;
use super::hosts::Style;
use super::members::Operation;
use super::relay::Verified;
use super::{payload, support};
use crate::error::{Failure, Result};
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
pub trait Host: Send + Sync + 'static {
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
    async fn refuse(&self, caller: Caller, reason: &'static str) -> ApiResult<()>;
    fn observe(&self, method: &'static str, operation: &str, status: u16, elapsed: Duration);
    /// Counts bytes for the quota of a tenant.
    fn transferred(&self, tenant: TenantId, bytes: u64);
}

#[derive(Clone)]
pub struct Access {
    pub host: Arc<dyn Host>,
    /// The operations that are implemented.
    pub operations: Arc<[Operation]>,
    pub options: crate::Options,
}

impl S3Host for Access {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(match self.style(host) {
            Style::Bucket(bucket) => VirtualHost::new(host).with_bucket(bucket),
            _ => VirtualHost::new(host),
        })
    }
}

#[async_trait::async_trait]
impl S3Auth for Access {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        let secret = self.host.secret(access_key).map_err(Failure::from)?;
        secret.map(SecretKey::from).ok_or_else(|| Code::InvalidAccessKeyId.into())
    }
}

#[async_trait::async_trait]
impl S3Access for Access {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        Ok(self.admit(request).await?)
    }
}

impl Access {
    /// Returns the time for which a link is valid after it was signed.
    pub fn link_minutes(&self) -> u32 {
        let default = || if self.host.has_legacy_defaults() { LEGACY_LINK_MINUTES } else { LINK_MINUTES };
        self.options.link_minutes.unwrap_or_else(default)
    }

    pub fn style(&self, host: &str) -> Style {
        if self.host.has_legacy_defaults() && !self.options.has_all_domains {
            Style::Path
        } else {
            self.options.style(host)
        }
    }

    pub async fn authenticate(
        &self,
        access_key: String,
        is_write: bool,
        (host, uri): (&str, &Uri),
        extensions: &mut Extensions,
    ) -> Result<()> {
        let exchange = Exchange::of(extensions);
        let address = api::client_address(extensions)?;
        let caller = Caller { request_id: exchange.id, access_key: Some(access_key), ..Caller::new(address, None) };
        let tenant = self.host.authenticate(caller, is_write, extensions).await?;
        exchange.tenant.get_or_init(|| tenant);
        self.options.check_host(self.style(host), uri, |name| self.host.has_bucket(tenant, name))
    }

    async fn admit(&self, request: &mut S3AccessContext<'_>) -> Result<()> {
        let verified = request.extensions_mut().get::<Verified>().cloned();
        let Verified { access_key, withheld, .. } = verified.expect("only the relay calls the service that parses");
        let exchange = Exchange::of(request.extensions_mut());
        let operation = self.operations.iter().find(|operation| operation.name == request.s3_op().name());
        exchange.operation.get_or_init(|| operation.map_or("NotImplemented", |operation| operation.name));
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
        let document = exchange.intake.document().await?;
        payload::verify_document(request.headers(), &document, name != "CompleteMultipartUpload")?;
        if name.contains("Copy") && !document.is_empty() {
            return Err(Failure::new(Code::InvalidRequest, "a request takes x-amz-copy-source or a body, not both"));
        }
        if operation.elements.is_empty() { Ok(()) } else { operation.check_document(&document) }
    }
}
