//! The tags of a version.

use super::attributes::view;
use super::endpoint::Endpoint;
use super::metadata::{content, distinct, own_id};
use crate::error::Result;
use api::types::Requester;
use identity::Action;
use recordings::objects::Tags;
use s3s::{S3Request, S3Response, dto};

pub async fn get(
    endpoint: &Endpoint,
    who: &Requester,
    request: S3Request<dto::GetObjectTaggingInput>,
) -> Result<S3Response<dto::GetObjectTaggingOutput>> {
    let input = request.input;
    let (_, version) = view(endpoint, who, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    let tags = content(&version)
        .metadata
        .tags()
        .into_iter()
        .map(|(key, value)| dto::Tag { key: Some(key), value: Some(value) });
    Ok(S3Response::new(dto::GetObjectTaggingOutput { tag_set: tags.collect(), version_id: own_id(&version) }))
}

pub async fn put(
    endpoint: &Endpoint,
    who: &Requester,
    request: S3Request<dto::PutObjectTaggingInput>,
) -> Result<S3Response<dto::PutObjectTaggingOutput>> {
    let input = request.input;
    let bucket = endpoint.topic.authorize_bucket(who, Action::RecordWrite, &input.bucket).await?;
    let pairs =
        input.tagging.tag_set.into_iter().map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()));
    let version = endpoint
        .topic
        .set_tags(who, &bucket, (&input.key, input.version_id.as_deref()), distinct(pairs.collect())?)
        .await?;
    Ok(S3Response::new(dto::PutObjectTaggingOutput { version_id: own_id(&version) }))
}

pub async fn delete(
    endpoint: &Endpoint,
    who: &Requester,
    request: S3Request<dto::DeleteObjectTaggingInput>,
) -> Result<S3Response<dto::DeleteObjectTaggingOutput>> {
    let input = request.input;
    let bucket = endpoint.topic.authorize_bucket(who, Action::RecordWrite, &input.bucket).await?;
    let version = endpoint.topic.set_tags(who, &bucket, (&input.key, input.version_id.as_deref()), Tags::new()).await?;
    Ok(S3Response::new(dto::DeleteObjectTaggingOutput { version_id: own_id(&version) }))
}
