//! Buckets and their versioning.

use super::endpoint::Endpoint;
use crate::error::{EndpointError, Result};
use crate::time;
use api::types::Requester;
use identity::Action;
use model::bucket::{BucketSettings, Versioning};
use recordings::Error;
use recordings::objects::Bucket;
use s3s::dto::{self, BucketVersioningStatus as Status};
use s3s::{S3ErrorCode as Code, S3Request, S3Response};

pub async fn list(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::ListBucketsInput>,
) -> Result<S3Response<dto::ListBucketsOutput>> {
    let input = request.input;
    let mut visible = endpoint.recordings.list_buckets(requester).await?;
    let Some(limit) = usize::try_from(input.max_buckets.unwrap_or(i32::MAX)).ok().filter(|limit| *limit > 0) else {
        return Err(EndpointError::new(Code::InvalidArgument, "max-buckets must be at least 1"));
    };
    let prefix = input.prefix.as_deref().unwrap_or_default();
    let after = input.continuation_token.unwrap_or_default();
    visible.retain(|bucket| bucket.name.starts_with(prefix) && bucket.name > after);
    let continuation_token = (visible.len() > limit).then(|| visible[limit - 1].name.clone());
    let to_entry = |bucket: Bucket| dto::Bucket {
        bucket_region: Some(endpoint.region()),
        creation_date: Some(time::timestamp(bucket.settings.created_ms)),
        name: Some(bucket.name),
    };
    let buckets = Some(visible.into_iter().take(limit).map(to_entry).collect());
    let owner = Some(endpoint.owner(requester));
    Ok(S3Response::new(dto::ListBucketsOutput { buckets, continuation_token, owner, prefix: input.prefix }))
}

/// Succeeds for a bucket that exists as requested, as S3 does in its first region: clients create before they upload.
pub async fn create(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::CreateBucketInput>,
) -> Result<S3Response<dto::CreateBucketOutput>> {
    let name = &request.input.bucket;
    let has_lock = request.input.object_lock_enabled_for_bucket == Some(true);
    let location =
        request.input.create_bucket_configuration.as_ref().and_then(|config| config.location_constraint.as_ref());
    // Clients send the region for which they sign, whatever it is.
    if let Some(location) =
        location.map(|constraint| constraint.as_str()).filter(|location| *location != endpoint.region())
        && endpoint.recordings.excluded_regions(requester).await?.iter().any(|region| is_same_region(region, location))
    {
        let message = format!("the tenant's data may not be in {location}: a bucket is in all regions of its tenant");
        return Err(EndpointError::new(Code::InvalidLocationConstraint, message));
    }
    let versioning = if has_lock { Versioning::Enabled } else { Versioning::Off };
    let settings = BucketSettings { versioning, has_lock, ..BucketSettings::default() };
    let bucket = match endpoint.recordings.create_bucket(requester, name, settings, Default::default()).await {
        Err(Error::BucketExists) => endpoint.recordings.authorize_bucket(requester, Action::TableRead, name).await?,
        created => created?,
    };
    if has_lock && !bucket.settings.has_lock {
        return Err(EndpointError::new(
            Code::BucketAlreadyOwnedByYou,
            "the tenant has this bucket, without object lock",
        ));
    }
    Ok(S3Response::new(dto::CreateBucketOutput { location: Some(format!("/{name}")) }))
}

/// The name of a region has no hyphens in S3's credentials.
fn is_same_region(left: &str, right: &str) -> bool {
    left.replace(['-', '_'], "") == right.replace(['-', '_'], "")
}

pub async fn head(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::HeadBucketInput>,
) -> Result<S3Response<dto::HeadBucketOutput>> {
    endpoint.view_bucket(requester, &request.input.bucket).await?;
    let bucket_region = Some(endpoint.region());
    Ok(S3Response::new(dto::HeadBucketOutput { bucket_region, ..Default::default() }))
}

pub async fn location(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::GetBucketLocationInput>,
) -> Result<S3Response<dto::GetBucketLocationOutput>> {
    endpoint.view_bucket(requester, &request.input.bucket).await?;
    let location_constraint = Some(endpoint.region().into());
    Ok(S3Response::new(dto::GetBucketLocationOutput { location_constraint }))
}

pub async fn delete(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::DeleteBucketInput>,
) -> Result<S3Response<dto::DeleteBucketOutput>> {
    endpoint.recordings.delete_bucket(requester, &request.input.bucket).await?;
    Ok(S3Response::new(dto::DeleteBucketOutput {}))
}

pub async fn versioning(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::GetBucketVersioningInput>,
) -> Result<S3Response<dto::GetBucketVersioningOutput>> {
    let status = match endpoint.view_bucket(requester, &request.input.bucket).await?.settings.versioning {
        Versioning::Off => None,
        Versioning::Enabled => Some(Status::from_static(Status::ENABLED)),
        Versioning::Suspended => Some(Status::from_static(Status::SUSPENDED)),
    };
    Ok(S3Response::new(dto::GetBucketVersioningOutput { mfa_delete: None, status }))
}

pub async fn set_versioning(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::PutBucketVersioningInput>,
) -> Result<S3Response<dto::PutBucketVersioningOutput>> {
    let versioning = match request.input.versioning_configuration.status.as_ref().map(Status::as_str) {
        // A bucket that has never had versioning shows no status.
        None if endpoint.view_bucket(requester, &request.input.bucket).await?.settings.versioning
            == Versioning::Off =>
        {
            return Ok(S3Response::new(dto::PutBucketVersioningOutput {}));
        }
        Some(Status::ENABLED) => Versioning::Enabled,
        Some(Status::SUSPENDED) => Versioning::Suspended,
        _ => return Err(EndpointError::new(Code::MalformedXML, "Status must be Enabled or Suspended")),
    };
    let change = move |settings: &mut BucketSettings, _: &mut _| settings.versioning = versioning;
    endpoint.recordings.configure_bucket(requester, &request.input.bucket, change).await?;
    Ok(S3Response::new(dto::PutBucketVersioningOutput {}))
}
