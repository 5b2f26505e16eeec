//! Deletions of names and of versions.

use super::endpoint::Endpoint;
use crate::error::{EndpointError, Result};
use api::types::Requester;
use futures::future::join_all;
use identity::Action;
use recordings::objects::{Bucket, DeleteOutcome};
use s3s::dto::{self, ObjectIdentifier};
use s3s::{S3ErrorCode as Code, S3Request, S3Response};

/// The highest number of objects in one request, as in S3.
const OBJECTS_MAX: usize = 1_000;
/// The number of a request's deletions that run at once, and so share entries of the Raft log.
const CONCURRENT_MAX: usize = 32;

pub async fn object(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::DeleteObjectInput>,
) -> Result<S3Response<dto::DeleteObjectOutput>> {
    let input = request.input;
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordDelete, &input.bucket).await?;
    let object = ObjectIdentifier { key: input.key, version_id: input.version_id, ..Default::default() };
    let bypass_governance = input.bypass_governance_retention == Some(true);
    let DeleteOutcome { version_id, is_marker } =
        delete_one(endpoint, requester, &bucket, &object, bypass_governance).await?;
    let delete_marker = is_marker.then_some(true);
    Ok(S3Response::new(dto::DeleteObjectOutput { delete_marker, version_id, request_charged: None }))
}

pub async fn objects(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::DeleteObjectsInput>,
) -> Result<S3Response<dto::DeleteObjectsOutput>> {
    let input = request.input;
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordDelete, &input.bucket).await?;
    let objects = input.delete.objects;
    let bypass_governance = input.bypass_governance_retention == Some(true);
    if !(1..=OBJECTS_MAX).contains(&objects.len()) {
        return Err(EndpointError::new(Code::MalformedXML, "a request must delete between 1 and 1,000 objects"));
    }
    let mut outcomes = Vec::with_capacity(objects.len());
    for batch in objects.chunks(CONCURRENT_MAX) {
        let deletions: Vec<_> =
            batch.iter().map(|object| delete_one(endpoint, requester, &bucket, object, bypass_governance)).collect();
        outcomes.extend(join_all(deletions).await);
    }
    let mut deleted = Vec::new();
    let mut errors = Vec::new();
    for (object, outcome) in objects.iter().zip(outcomes) {
        let key = Some(object.key.clone());
        let version_id = object.version_id.clone();
        match outcome {
            Ok(_) if input.delete.quiet == Some(true) => {}
            Ok(deletion) => {
                let delete_marker_version_id = deletion.version_id.filter(|_| deletion.is_marker);
                let delete_marker = deletion.is_marker.then_some(true);
                deleted.push(dto::DeletedObject { delete_marker, delete_marker_version_id, key, version_id });
            }
            Err(EndpointError(error)) => {
                let code = Some(error.code().as_str().to_owned());
                let message = error.message().map(str::to_owned);
                errors.push(dto::Error { code, key, message, version_id });
            }
        }
    }
    let output = dto::DeleteObjectsOutput { deleted: Some(deleted), errors: Some(errors), request_charged: None };
    Ok(S3Response::new(output))
}

async fn delete_one(
    endpoint: &Endpoint,
    requester: &Requester,
    bucket: &Bucket,
    object: &ObjectIdentifier,
    bypass_governance: bool,
) -> Result<DeleteOutcome> {
    if object.e_tag.is_some() || object.last_modified_time.is_some() || object.size.is_some() {
        return Err(EndpointError::new(
            Code::NotImplemented,
            "deletions have no conditions: delete a version by its id",
        ));
    }
    Ok(match &object.version_id {
        Some(id) => endpoint.recordings.purge_version(requester, bucket, &object.key, id, bypass_governance).await?,
        None => endpoint.recordings.delete_object(requester, bucket, &object.key).await?,
    })
}
