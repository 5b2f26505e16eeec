//! Copies of objects and parts. A copy is a listen to its source and an upload, under a new key.

use super::conditions::{ConditionOutcome, Conditions, write_precondition};
use super::endpoint::{Endpoint, Transfer};
use super::metadata::{self, content, encryption};
use crate::checksum::{self, Algorithm, ChecksumHasher, with_checksum};
use crate::error::{EndpointError, Result};
use crate::guard::S3RequestContext;
use crate::time;
use api::types::Requester;
use futures::TryStreamExt as _;
use identity::Action;
use recordings::objects::{Bucket, NewObject, UploadWriter};
use recordings::row::{Checksum, Version};
use recordings::{Error, Recordings};
use s3s::dto::{self, CopySource, MetadataDirective};
use s3s::{S3ErrorCode as Code, S3Request, S3Response};
use std::ops::Range;

/// The bytes that are about to be copied.
struct SourceObject {
    bucket: Bucket,
    version: Version,
    range: Range<u64>,
}

pub async fn object(
    endpoint: &Endpoint,
    requester: &Requester,
    mut request: S3Request<dto::CopyObjectInput>,
) -> Result<S3Response<dto::CopyObjectOutput>> {
    let user_metadata = request.input.metadata.take();
    let recordings = &endpoint.recordings;
    let input = &request.input;
    let bucket = recordings.authorize_bucket(requester, Action::RecordWrite, &input.bucket).await?;
    let mut destination = metadata::new_object(&input.key, &request.headers, user_metadata)?;
    let precondition = write_precondition(&request.headers)?;
    let requested = Algorithm::requested_in(&request.headers)?;
    let is_metadata_replaced = replaces_metadata(input)?;
    let source = SourceObject::find(endpoint, requester, &input.copy_source, &request.headers, None).await?;
    let original = content(&source.version);
    let tags = match input.tagging_directive.as_ref().map(dto::TaggingDirective::as_str) {
        None | Some("COPY") if metadata::includes_tags(&original.metadata, &destination.metadata) => {
            original.metadata.tags()
        }
        None | Some("COPY") => return source.refuse(endpoint, requester, "tags needs x-amz-tagging-directive").await,
        Some("REPLACE") => destination.metadata.tags(),
        Some(_) => {
            return Err(EndpointError::new(Code::InvalidArgument, "x-amz-tagging-directive must be COPY or REPLACE"));
        }
    };
    if !is_metadata_replaced {
        if !metadata::includes_user_metadata(&original.metadata, &destination.metadata)
            || !metadata::includes_headers(&original.metadata, &destination.metadata)
        {
            return source.refuse(endpoint, requester, "metadata needs x-amz-metadata-directive").await;
        }
        destination.metadata = original.metadata.clone();
    }
    destination.metadata.set_tags(&tags);
    recordings.check_object(&bucket, &destination)?;
    recordings.check_precondition_region(&bucket, &precondition)?;
    let algorithm = requested.or(original.checksum.as_ref().and_then(Algorithm::from_checksum));
    let transfer = endpoint.start_transfer(requester)?;
    S3RequestContext::from_extensions(&request.extensions).allow_keep_alive();
    let (writer, checksum) = source.copy_to(endpoint, requester, (&bucket, &transfer), algorithm).await?;
    let version =
        recordings.put_object(requester, &bucket, NewObject { checksum, ..destination }, &precondition, writer).await?;
    let checksum = content(&version).checksum.as_ref();
    let result = dto::CopyObjectResult {
        e_tag: Some(metadata::etag(&version)),
        last_modified: Some(time::last_modified(version.created_ms)),
        checksum_type: checksum.map(checksum::checksum_type),
        ..Default::default()
    };
    Ok(S3Response::new(dto::CopyObjectOutput {
        copy_object_result: Some(with_checksum!(result, checksum)),
        copy_source_version_id: metadata::version_id_if_versioned(&source.version),
        version_id: metadata::version_id_if_versioned(&version),
        server_side_encryption: Some(encryption()),
        ..Default::default()
    }))
}

pub async fn part(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::UploadPartCopyInput>,
) -> Result<S3Response<dto::UploadPartCopyOutput>> {
    let recordings = &endpoint.recordings;
    let input = &request.input;
    let bucket = recordings.authorize_bucket(requester, Action::RecordWrite, &input.bucket).await?;
    let number = Recordings::check_part_number(input.part_number)?;
    let range = input.copy_source_range.as_deref().map(parse_range).transpose()?;
    let upload = recordings.find_upload(&bucket, &input.key, &input.upload_id).await?;
    let source = SourceObject::find(endpoint, requester, &input.copy_source, &request.headers, range).await?;
    let algorithm = upload.checksum.as_ref().and_then(Algorithm::from_checksum);
    let transfer = endpoint.start_transfer(requester)?;
    S3RequestContext::from_extensions(&request.extensions).allow_keep_alive();
    let (writer, checksum) = source.copy_to(endpoint, requester, (&bucket, &transfer), algorithm).await?;
    let part = recordings.put_part(requester, &bucket, (&upload, number), checksum, writer).await?;
    let e_tag = Some(metadata::part_etag(part.md5));
    let last_modified = Some(time::last_modified(part.created_ms));
    let result = dto::CopyPartResult { e_tag, last_modified, ..Default::default() };
    Ok(S3Response::new(dto::UploadPartCopyOutput {
        copy_part_result: Some(with_checksum!(result, part.checksum.as_ref())),
        copy_source_version_id: metadata::version_id_if_versioned(&source.version),
        server_side_encryption: Some(encryption()),
        ..Default::default()
    }))
}

impl SourceObject {
    async fn find(
        endpoint: &Endpoint,
        requester: &Requester,
        source: &CopySource,
        request_headers: &http::HeaderMap,
        range: Option<Range<u64>>,
    ) -> Result<Self> {
        let CopySource::Bucket { bucket, key, version_id } = source else {
            return Err(EndpointError::new(
                Code::NotImplemented,
                "the source of a copy must be BUCKET/KEY, not an ARN",
            ));
        };
        let conditions = Conditions::for_copy_source(request_headers)?;
        let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordRead, bucket).await?;
        let version = endpoint.recordings.find_version(requester, &bucket, key, version_id.as_deref()).await?;
        let size = content(&version).size;
        let range = range.unwrap_or(0..size);
        let failure = match conditions.evaluate(&version) {
            ConditionOutcome::Satisfied if range.end <= size => return Ok(Self { bucket, version, range }),
            ConditionOutcome::Satisfied => {
                EndpointError::new(Code::InvalidRange, "the range ends after the end of the source")
            }
            ConditionOutcome::Failed | ConditionOutcome::NotModified => Error::PreconditionFailed.into(),
        };
        // The error reveals something about the version, so it is audited as a view.
        endpoint.recordings.audit_view(requester, &bucket, &version).await?;
        Err(failure)
    }

    /// Refuses a copy that would drop tags or metadata of its request. The error reveals something about the version,
    /// so it is audited as a view.
    async fn refuse<T>(&self, endpoint: &Endpoint, requester: &Requester, requirement: &str) -> Result<T> {
        endpoint.recordings.audit_view(requester, &self.bucket, &self.version).await?;
        Err(EndpointError::new(Code::InvalidRequest, format!("a copy with other {requirement}: REPLACE")))
    }

    /// Streams the bytes into an upload, and returns it with their checksum.
    async fn copy_to(
        &self,
        endpoint: &Endpoint,
        requester: &Requester,
        (target, transfer): (&Bucket, &Transfer),
        algorithm: Option<Algorithm>,
    ) -> Result<(UploadWriter, Option<Checksum>)> {
        let mut writer = endpoint.recordings.open_writer(target, Some(self.range.end - self.range.start)).await?;
        let mut download =
            endpoint.recordings.listen(requester, &self.bucket, &self.version, self.range.clone(), "copy").await?;
        let mut hasher = algorithm.map(Algorithm::hasher);
        while let Some(bytes) = download.try_next().await? {
            if let Some(hasher) = &mut hasher {
                hasher.update(&bytes);
            }
            transfer.write(&mut writer, &bytes).await?;
        }
        Ok((writer.with_source(&self.bucket, &self.version), hasher.map(ChecksumHasher::finish)))
    }
}

/// Returns whether a copy has metadata of its own. Refuses one that would change nothing.
fn replaces_metadata(input: &dto::CopyObjectInput) -> Result<bool> {
    let is_self_copy = matches!(
        &input.copy_source,
        CopySource::Bucket { bucket, key, version_id: None } if **bucket == *input.bucket && **key == *input.key
    );
    match input.metadata_directive.as_ref().map_or(MetadataDirective::COPY, MetadataDirective::as_str) {
        MetadataDirective::REPLACE => Ok(true),
        MetadataDirective::COPY if is_self_copy && input.checksum_algorithm.is_none() => {
            Err(EndpointError::new(Code::InvalidRequest, "a copy of a recording to itself must replace its metadata"))
        }
        MetadataDirective::COPY => Ok(false),
        _ => Err(EndpointError::new(Code::InvalidArgument, "x-amz-metadata-directive must be COPY or REPLACE")),
    }
}

fn parse_range(text: &str) -> Result<Range<u64>> {
    match dto::Range::parse(text) {
        Ok(dto::Range::Int { first, last: Some(last) }) => Ok(first..last + 1),
        _ => Err(EndpointError::new(Code::InvalidArgument, "x-amz-copy-source-range must be bytes=FIRST-LAST")),
    }
}
