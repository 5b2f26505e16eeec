//! The parameters that name a bucket and a recording, and the check with which every route begins.

use crate::Recordings;
use crate::objects::Bucket;
use crate::row::NULL_VERSION_ID;
use api::extract::Path;
use api::types::Requester;
use api::{ApiResult, Problem};
use axum::extract::FromRequestParts;
use blobs::Id;
use http::request::Parts;
use identity::Action;
use model::Tenant;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

/// The size limit of a name or a prefix.
pub(super) const NAME_BYTES_MAX: usize = 1_024;

/// The bucket in a path.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct BucketPath {
    /// The tenant's name.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "acme")]
    pub(super) tenant: String,
    /// The bucket's name.
    #[param(pattern = "^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$", example = "recordings")]
    pub(super) bucket: String,
}

/// The parameters that name a version of a recording.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct VersionQuery {
    /// The recording's name, which is its key in S3.
    #[param(min_length = 1, max_length = 1024)]
    name: String,
    /// The id of a version. Default: the current one.
    #[param(pattern = "^(null|[0-9A-Fa-f]{32})$")]
    version: Option<String>,
}

impl<S: Send + Sync> FromRequestParts<S> for BucketPath {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Path(path) = Path::<Self>::from_request_parts(parts, state).await?;
        model::schema::check_name(&path.tenant).map_err(|_| Problem::not_found("tenant"))?;
        model::bucket::check_name(&path.bucket).map_err(|_| Problem::not_found("bucket"))?;
        Ok(path)
    }
}

/// Rejects a write with a precondition or a `Content-Range`, which the routes would otherwise ignore.
pub(super) struct NoPreconditions;

impl<S: Send + Sync> FromRequestParts<S> for NoPreconditions {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let names = ["Content-Range", "If-Match", "If-None-Match", "If-Unmodified-Since"];
        match names.into_iter().find(|name| parts.headers.contains_key(*name)) {
            Some(name) => Err(Problem::invalid(name, "leave it out: only S3 has conditions, and uploads in parts")),
            None => Ok(Self),
        }
    }
}

impl BucketPath {
    /// Checks that the session may take an action on the bucket.
    pub(super) async fn authorize(
        &self,
        recordings: &Recordings,
        requester: &Requester,
        action: Action,
    ) -> ApiResult<Bucket> {
        require_own_tenant(recordings, requester, &self.tenant).await?;
        Ok(recordings.authorize_bucket(requester, action, &self.bucket).await?)
    }
}

impl VersionQuery {
    pub(super) fn validate(&self) -> ApiResult<(&str, Option<&str>)> {
        validate_name_and_version(&self.name, self.version.as_deref())
    }
}

/// Returns a name and a version id if a recording can have them.
pub(super) fn validate_name_and_version<'a>(
    name: &'a str,
    version: Option<&'a str>,
) -> ApiResult<(&'a str, Option<&'a str>)> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains('\0') {
        return Err(Problem::invalid("name", format!("1 to {NAME_BYTES_MAX} bytes, none of them zero")));
    }
    if version.is_some_and(|version| version != NULL_VERSION_ID && Id::parse(version).is_none()) {
        return Err(Problem::invalid("version", "32 hexadecimal digits, or null"));
    }
    Ok((name, version))
}

/// Returns the tenant of a path if it is the session's own, which the handlers of [`Recordings`] take for granted.
pub(super) async fn require_own_tenant(
    recordings: &Recordings,
    requester: &Requester,
    tenant: &str,
) -> ApiResult<Arc<Tenant>> {
    // An export promises that values are inspected and masked, which is impossible for sound.
    if requester.caller.recipient.is_some() {
        return Err(Problem::malformed(
            "Holdfast-Recipient does not apply to recordings: give the recipient a service account",
        ));
    }
    recordings.node.authorize_tenant(requester, tenant).await
}
