//! Copies of objects and parts. A copy is a listen to its source and an upload, under a new key.

use super::conditions::{Conditions, Verdict, precondition};
use super::endpoint::{Endpoint, Transfer};
use super::metadata::{self, content, encryption};
use crate::checksum::{self, Algorithm, Hasher, with_checksum};
use crate::error::{Failure, Result};
use crate::guard::Exchange;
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
struct Source {
    bucket: Bucket,
    version: Version,
    range: Range<u64>,
}

pub async fn object(
    endpoint: &Endpoint,
    who: &Requester,
    mut request: S3Request<dto::CopyObjectInput>,
) -> Result<S3Response<dto::CopyObjectOutput>> {
    let user = request.input.metadata.take();
    let topic = &endpoint.topic;
    let input = &request.input;
    let bucket = topic.authorize_bucket(who, Action::RecordWrite, &input.bucket).await?;
    let mut new = metadata::new_object(&input.key, &request.headers, user)?;
    let precondition = precondition(&request.headers)?;
    let requested = Algorithm::requested(&request.headers)?;
    let replaces = replaces_metadata(input)?;
    let source = Source::find(endpoint, who, &input.copy_source, &request.headers, None).await?;
    let original = content(&source.version);
    let tags = match input.tagging_directive.as_ref().map(dto::TaggingDirective::as_str) {
        None | Some("COPY") if metadata::has_tags(&original.metadata, &new.metadata) => original.metadata.tags(),
        None | Some("COPY") => return source.refuse(endpoint, who, "tags needs x-amz-tagging-directive").await,
        Some("REPLACE") => new.metadata.tags(),
        Some(_) => return Err(Failure::new(Code::InvalidArgument, "x-amz-tagging-directive must be COPY or REPLACE")),
    };
    if !replaces {
        if !metadata::has_user_metadata(&original.metadata, &new.metadata)
            || !metadata::has_headers(&original.metadata, &new.metadata)
        {
            return source.refuse(endpoint, who, "metadata needs x-amz-metadata-directive").await;
        }
        new.metadata = original.metadata.clone();
    }
    new.metadata.set_tags(&tags);
    topic.check_object(&bucket, &new)?;
    topic.check_precondition_region(&bucket, &precondition)?;
    let algorithm = requested.or(original.checksum.as_ref().and_then(Algorithm::of));
    let transfer = endpoint.begin_transfer(who)?;
    Exchange::of(&request.extensions).allow_keep_alive();
    let (incoming, checksum) = source.copy(endpoint, who, (&bucket, &transfer), algorithm).await?;
    let version = topic.put_object(who, &bucket, NewObject { checksum, ..new }, &precondition, incoming).await?;
    let checksum = content(&version).checksum.as_ref();
    let result = dto::CopyObjectResult {
        e_tag: Some(metadata::etag(&version)),
        last_modified: Some(time::modified(version.created_ms)),
        checksum_type: checksum.map(checksum::kind),
        ..Default::default()
    };
    Ok(S3Response::new(dto::CopyObjectOutput {
        copy_object_result: Some(with_checksum!(result, checksum)),
        copy_source_version_id: metadata::own_id(&source.version),
        version_id: metadata::own_id(&version),
        server_side_encryption: Some(encryption()),
        ..Default::default()
    }))
}

pub async fn part(
    endpoint: &Endpoint,
    who: &Requester,
    request: S3Request<dto::UploadPartCopyInput>,
) -> Result<S3Response<dto::UploadPartCopyOutput>> {
    let topic = &endpoint.topic;
    let input = &request.input;
    let bucket = topic.authorize_bucket(who, Action::RecordWrite, &input.bucket).await?;
    let number = Recordings::check_part_number(input.part_number)?;
    let range = input.copy_source_range.as_deref().map(parse_range).transpose()?;
    let upload = topic.find_upload(&bucket, &input.key, &input.upload_id).await?;
    let source = Source::find(endpoint, who, &input.copy_source, &request.headers, range).await?;
    let algorithm = upload.checksum.as_ref().and_then(Algorithm::of);
    let transfer = endpoint.begin_transfer(who)?;
    Exchange::of(&request.extensions).allow_keep_alive();
    let (incoming, checksum) = source.copy(endpoint, who, (&bucket, &transfer), algorithm).await?;
    let part = topic.put_part(who, &bucket, (&upload, number), checksum, incoming).await?;
    let e_tag = Some(metadata::part_etag(part.md5));
    let last_modified = Some(time::modified(part.created_ms));
    let result = dto::CopyPartResult { e_tag, last_modified, ..Default::default() };
    Ok(S3Response::new(dto::UploadPartCopyOutput {
        copy_part_result: Some(with_checksum!(result, part.checksum.as_ref())),
        copy_source_version_id: metadata::own_id(&source.version),
        server_side_encryption: Some(encryption()),
        ..Default::default()
    }))
}

impl Source {
    async fn find(
        endpoint: &Endpoint,
        who: &Requester,
        source: &CopySource,
        sent: &http::HeaderMap,
        range: Option<Range<u64>>,
    ) -> Result<Self> {
        let CopySource::Bucket { bucket, key, version_id } = source else {
            return Err(Failure::new(Code::NotImplemented, "the source of a copy must be BUCKET/KEY, not an ARN"));
        };
        let conditions = Conditions::of_source(sent)?;
        let bucket = endpoint.topic.authorize_bucket(who, Action::RecordRead, bucket).await?;
        let version = endpoint.topic.find_version(who, &bucket, key, version_id.as_deref()).await?;
        let size = content(&version).size;
        let range = range.unwrap_or(0..size);
        let failure = match conditions.judge(&version) {
            Verdict::Holds if range.end <= size => return Ok(Self { bucket, version, range }),
            Verdict::Holds => Failure::new(Code::InvalidRange, "the range ends after the end of the source"),
            Verdict::Fails | Verdict::NotModified => Error::PreconditionFailed.into(),
        };
        // The error reveals something about the version, so it is audited as a view.
        endpoint.topic.audit_view(who, &bucket, &version).await?;
        Err(failure)
    }

    /// Refuses a copy that would drop tags or metadata of its request. The error reveals something about the version,
    /// so it is audited as a view.
    async fn refuse<T>(&self, endpoint: &Endpoint, who: &Requester, needs: &str) -> Result<T> {
        endpoint.topic.audit_view(who, &self.bucket, &self.version).await?;
        Err(Failure::new(Code::InvalidRequest, format!("a copy with other {needs}: REPLACE")))
    }

    /// Streams the bytes into an upload, and returns it with their checksum.
    async fn copy(
        &self,
        endpoint: &Endpoint,
        who: &Requester,
        (target, transfer): (&Bucket, &Transfer),
        algorithm: Option<Algorithm>,
    ) -> Result<(UploadWriter, Option<Checksum>)> {
        let mut incoming = endpoint.topic.open_writer(target, Some(self.range.end - self.range.start)).await?;
        let mut download = endpoint.topic.listen(who, &self.bucket, &self.version, self.range.clone(), "copy").await?;
        let mut hasher = algorithm.map(Algorithm::hasher);
        while let Some(bytes) = download.try_next().await? {
            if let Some(hasher) = &mut hasher {
                hasher.update(&bytes);
            }
            transfer.write(&mut incoming, &bytes).await?;
        }
        Ok((incoming.with_source(&self.bucket, &self.version), hasher.map(Hasher::finish)))
    }
}

/// Returns whether a copy has metadata of its own. Refuses one that would change nothing.
fn replaces_metadata(input: &dto::CopyObjectInput) -> Result<bool> {
    let is_itself = matches!(
        &input.copy_source,
        CopySource::Bucket { bucket, key, version_id: None } if **bucket == *input.bucket && **key == *input.key
    );
    match input.metadata_directive.as_ref().map_or(MetadataDirective::COPY, MetadataDirective::as_str) {
        MetadataDirective::REPLACE => Ok(true),
        MetadataDirective::COPY if is_itself && input.checksum_algorithm.is_none() => {
            Err(Failure::new(Code::InvalidRequest, "a copy of a recording to itself must replace its metadata"))
        }
        MetadataDirective::COPY => Ok(false),
        _ => Err(Failure::new(Code::InvalidArgument, "x-amz-metadata-directive must be COPY or REPLACE")),
    }
}

fn parse_range(text: &str) -> Result<Range<u64>> {
    match dto::Range::parse(text) {
        Ok(dto::Range::Int { first, last: Some(last) }) => Ok(first..last + 1),
        _ => Err(Failure::new(Code::InvalidArgument, "x-amz-copy-source-range must be bytes=FIRST-LAST")),
    }
}
