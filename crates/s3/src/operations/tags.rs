//! The tags of a version.

use super::attributes::view_version;
use super::endpoint::Endpoint;
use super::metadata::{content, distinct_tags, version_id_if_versioned};
use crate::error::Result;
use api::types::Requester;
use identity::Action;
use recordings::objects::Tags;
use s3s::{S3Request, S3Response, dto};

pub async fn get(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::GetObjectTaggingInput>,
) -> Result<S3Response<dto::GetObjectTaggingOutput>> {
    let input = request.input;
    let (_, version) =
        view_version(endpoint, requester, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    let tags = content(&version)
        .metadata
        .tags()
        .into_iter()
        .map(|(key, value)| dto::Tag { key: Some(key), value: Some(value) });
    Ok(S3Response::new(dto::GetObjectTaggingOutput {
        tag_set: tags.collect(),
        version_id: version_id_if_versioned(&version),
    }))
}

pub async fn put(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::PutObjectTaggingInput>,
) -> Result<S3Response<dto::PutObjectTaggingOutput>> {
    let input = request.input;
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordWrite, &input.bucket).await?;
    let pairs =
        input.tagging.tag_set.into_iter().map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()));
    let version = endpoint
        .recordings
        .set_tags(requester, &bucket, (&input.key, input.version_id.as_deref()), distinct_tags(pairs.collect())?)
        .await?;
    Ok(S3Response::new(dto::PutObjectTaggingOutput { version_id: version_id_if_versioned(&version) }))
}

pub async fn delete(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::DeleteObjectTaggingInput>,
) -> Result<S3Response<dto::DeleteObjectTaggingOutput>> {
    let input = request.input;
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordWrite, &input.bucket).await?;
    let version = endpoint
        .recordings
        .set_tags(requester, &bucket, (&input.key, input.version_id.as_deref()), Tags::new())
        .await?;
    Ok(S3Response::new(dto::DeleteObjectTaggingOutput { version_id: version_id_if_versioned(&version) }))
}
