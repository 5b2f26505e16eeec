//! Multipart uploads: creation, the list of parts, completion and abort.

use super::conditions::write_precondition;
use super::endpoint::Endpoint;
use super::list::page_size;
use super::metadata::{self, content, encryption};
use crate::checksum::{self, Algorithm, with_checksum};
use crate::error::{EndpointError, Result};
use crate::guard::S3RequestContext;
use crate::{headers, time};
use api::Problem;
use api::types::Requester;
use http::HeaderMap;
use identity::Action;
use recordings::objects::{Bucket, NewObject, UploadCompletion};
use recordings::row::{Checksum, Lock, Upload, UploadedPart, Version};
use recordings::{Error, Recordings};
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::{self, ChecksumType, CompleteMultipartUploadInput, CompletedPart, StorageClass};
use s3s::{S3ErrorCode as Code, S3Request, S3Response};

pub async fn create(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::CreateMultipartUploadInput>,
) -> Result<S3Response<dto::CreateMultipartUploadOutput>> {
    let input = request.input;
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordWrite, &input.bucket).await?;
    let object = metadata::new_object(&input.key, &request.headers, input.metadata)?;
    let checksum = choose_checksum(Algorithm::requested_in(&request.headers)?, &request.headers)?;
    // Some clients state their condition only here. Others repeat it in the completion, which decides.
    endpoint.recordings.check_precondition_now(&bucket, &input.key, &write_precondition(&request.headers)?).await?;
    let upload = endpoint.recordings.create_upload(requester, &bucket, NewObject { checksum, ..object }).await?;
    Ok(S3Response::new(dto::CreateMultipartUploadOutput {
        bucket: Some(input.bucket),
        key: Some(input.key),
        upload_id: Some(upload.id.to_string()),
        checksum_type: upload.checksum.as_ref().map(checksum::checksum_type),
        checksum_algorithm: upload.checksum.map(|checksum| checksum.algorithm.into()),
        server_side_encryption: Some(encryption()),
        ..Default::default()
    }))
}

pub async fn parts(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::ListPartsInput>,
) -> Result<S3Response<dto::ListPartsOutput>> {
    let input = request.input;
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordWrite, &input.bucket).await?;
    let limit = page_size(input.max_parts)?;
    let after = input.part_number_marker.unwrap_or(0);
    let (upload, mut parts) = endpoint.recordings.list_parts(requester, &bucket, &input.key, &input.upload_id).await?;
    parts.retain(|part| i32::from(part.number) > after);
    let is_truncated = limit > 0 && parts.len() > limit;
    parts.truncate(limit);
    let owner = endpoint.owner(requester);
    Ok(S3Response::new(dto::ListPartsOutput {
        bucket: Some(input.bucket),
        key: Some(input.key),
        upload_id: Some(input.upload_id),
        parts: Some(parts.iter().map(part_entry).collect()),
        is_truncated: Some(is_truncated),
        max_parts: Some(limit as i32),
        part_number_marker: Some(after),
        next_part_number_marker: parts.last().map(|part| part.number.into()),
        checksum_type: upload.checksum.as_ref().map(checksum::checksum_type),
        checksum_algorithm: upload.checksum.map(|checksum| checksum.algorithm.into()),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        initiator: Some(dto::Initiator { display_name: owner.display_name.clone(), id: owner.id.clone() }),
        owner: Some(owner),
        ..Default::default()
    }))
}

pub async fn complete(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<CompleteMultipartUploadInput>,
) -> Result<S3Response<dto::CompleteMultipartUploadOutput>> {
    let recordings = &endpoint.recordings;
    let input = &request.input;
    let bucket = recordings.authorize_bucket(requester, Action::RecordWrite, &input.bucket).await?;
    let listed = listed_parts(input).iter().map(number_and_etag).collect::<Result<Vec<_>>>()?;
    if listed.is_empty() {
        return Err(EndpointError::new(Code::MalformedXML, "a completion must list at least one part"));
    }
    let version = match commit(endpoint, requester, &bucket, &request, &listed).await {
        // A client repeats a completion whose response it has missed.
        Err(failure) if *failure.0.code() == Code::NoSuchUpload => {
            let numbers: Vec<u16> = listed.iter().map(|(number, _)| *number).collect();
            let earlier = recordings.find_completed_upload(&bucket, &input.key, &input.upload_id, &numbers).await?;
            earlier.filter(|version| content(version).etag == multipart_etag(&listed)).ok_or(failure)?
        }
        committed => committed?,
    };
    let checksum = content(&version).checksum.as_ref();
    let host = headers::text(&request.headers, "host").unwrap_or_default();
    let output = dto::CompleteMultipartUploadOutput {
        location: Some(format!("https://{host}{}", request.uri.path())),
        bucket: Some(input.bucket.clone()),
        key: Some(input.key.clone()),
        e_tag: Some(metadata::etag(&version)),
        version_id: metadata::version_id_if_versioned(&version),
        checksum_type: checksum.map(checksum::checksum_type),
        server_side_encryption: Some(encryption()),
        ..Default::default()
    };
    Ok(S3Response::new(with_checksum!(output, checksum)))
}

pub async fn abort(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::AbortMultipartUploadInput>,
) -> Result<S3Response<dto::AbortMultipartUploadOutput>> {
    let input = request.input;
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordWrite, &input.bucket).await?;
    endpoint.recordings.abort_upload(requester, &bucket, &input.key, &input.upload_id).await?;
    Ok(S3Response::new(Default::default()))
}

async fn commit(
    endpoint: &Endpoint,
    requester: &Requester,
    bucket: &Bucket,
    request: &S3Request<CompleteMultipartUploadInput>,
    listed: &[(u16, String)],
) -> Result<Version> {
    let recordings = &endpoint.recordings;
    let input = &request.input;
    let precondition = write_precondition(&request.headers)?;
    recordings.check_precondition_region(bucket, &precondition)?;
    let completion = recordings.prepare_completion(bucket, &input.key, &input.upload_id, listed).await?;
    if let Some((part, _)) =
        completion.parts.iter().zip(listed_parts(input)).find(|(part, sent)| !checksums_match(part, sent))
    {
        return Err(EndpointError::new(Code::InvalidPart, format!("part {} has another checksum", part.number)));
    }
    check_same_metadata(&completion.upload, &request.headers)?;
    let size: u64 = completion.parts.iter().map(|part| part.blob.size).sum();
    if input.mpu_object_size.is_some_and(|declared| declared != size.cast_signed()) {
        return Err(EndpointError::new(Code::InvalidRequest, "x-amz-mp-object-size is not the size of the parts"));
    }
    let checksum = object_checksum(&completion, &request.headers).await?;
    S3RequestContext::from_extensions(&request.extensions).allow_keep_alive();
    Ok(recordings.complete_upload(requester, bucket, completion, checksum, &precondition).await?)
}

/// Refuses a completion whose metadata, tags or lock differ from those of the upload's first request.
fn check_same_metadata(upload: &Upload, request_headers: &HeaderMap) -> Result<()> {
    let stored = &upload.metadata;
    let requested = metadata::new_object(&upload.name, request_headers, None)?;
    // Values may be encoded, and only `s3s` decodes them.
    let mut user_names = request_headers.keys().filter_map(|name| name.as_str().strip_prefix("x-amz-meta-"));
    if user_names.all(|name| stored.user.contains_key(name))
        && metadata::includes_tags(stored, &requested.metadata)
        && (requested.lock == Lock::default() || requested.lock == upload.lock)
    {
        return Ok(());
    }
    Err(EndpointError::new(
        Code::InvalidRequest,
        "an upload gets its metadata, tags and lock from CreateMultipartUpload",
    ))
}

/// Returns the checksum of the object that the parts make up, after comparing it with the client's.
async fn object_checksum(completion: &UploadCompletion, request_headers: &HeaderMap) -> Result<Option<Checksum>> {
    let declared = Algorithm::declared_in(request_headers)?;
    let upload_checksum = match (&completion.upload.checksum, &declared) {
        (Some(upload_checksum), _) => Some(upload_checksum.clone()),
        (None, Some((algorithm, _))) => choose_checksum(Some(*algorithm), request_headers)?,
        (None, None) => None,
    };
    let Some((algorithm, upload_checksum)) =
        upload_checksum.as_ref().and_then(Algorithm::from_checksum).zip(upload_checksum)
    else {
        return Ok(None);
    };
    let value = |part: &UploadedPart| {
        let stored = part.checksum.as_ref().filter(|stored| Algorithm::from_checksum(stored) == Some(algorithm))?;
        Some((stored.value.clone(), part.blob.size))
    };
    let matches_upload_checksum = declared.as_ref().is_none_or(|(declared, _)| *declared == algorithm)
        && headers::text(request_headers, "x-amz-checksum-type")
            .is_none_or(|kind| kind == checksum::checksum_type(&upload_checksum).as_str());
    let Some(parts) =
        completion.parts.iter().map(value).collect::<Option<Vec<_>>>().filter(|_| matches_upload_checksum)
    else {
        let message = "the checksum of a completion must use the algorithm and type with which the upload was created";
        return Err(EndpointError::new(Code::InvalidRequest, message));
    };
    // Combining the CRCs of 10,000 parts is too much work for a thread that serves requests.
    let combining = tokio::task::spawn_blocking(move || algorithm.combine(upload_checksum.is_composite, &parts));
    let combined = combining.await.map_err(|_| Problem::Internal)?;
    // Clients send a composite checksum with or without the number of parts.
    let is_match = |value: &str| value == combined.value || combined.value.split('-').next() == Some(value);
    if declared.is_some_and(|(_, value)| !is_match(&value)) {
        return Err(algorithm.mismatch_error());
    }
    Ok(Some(combined))
}

/// Returns the algorithm and the type of an upload's checksum, without a value.
fn choose_checksum(algorithm: Option<Algorithm>, request_headers: &HeaderMap) -> Result<Option<Checksum>> {
    let (algorithm, is_composite) = match (algorithm, headers::text(request_headers, "x-amz-checksum-type")) {
        (None, None) => return Ok(None),
        (Some(algorithm), None) => (algorithm, algorithm != Algorithm::Crc64Nvme),
        (Some(algorithm), Some(ChecksumType::COMPOSITE)) if algorithm != Algorithm::Crc64Nvme => (algorithm, true),
        (Some(algorithm), Some(ChecksumType::FULL_OBJECT)) if algorithm.crc().is_some() => (algorithm, false),
        _ => {
            let message = "the checksum type must be FULL_OBJECT with a CRC, or COMPOSITE with any but CRC64NVME";
            return Err(EndpointError::new(Code::InvalidRequest, message));
        }
    };
    Ok(Some(Checksum { algorithm: algorithm.name().into(), is_composite, value: String::new() }))
}

fn listed_parts(input: &CompleteMultipartUploadInput) -> &[CompletedPart] {
    input.multipart_upload.as_ref().and_then(|upload| upload.parts.as_deref()).unwrap_or_default()
}

fn number_and_etag(part: &CompletedPart) -> Result<(u16, String)> {
    let Some(number) = part.part_number else {
        return Err(EndpointError::new(Code::MalformedXML, "every part needs a PartNumber"));
    };
    let number = Recordings::check_part_number(number)?;
    Ok((number, part.e_tag.as_ref().ok_or(Error::InvalidPart(number))?.value().to_owned()))
}

/// Returns whether a part has every checksum that a completion lists for it.
fn checksums_match(part: &UploadedPart, sent: &CompletedPart) -> bool {
    let stored = with_checksum!(CompletedPart::default(), part.checksum.as_ref());
    let pairs = [
        (&sent.checksum_crc32, stored.checksum_crc32),
        (&sent.checksum_crc32c, stored.checksum_crc32c),
        (&sent.checksum_crc64nvme, stored.checksum_crc64nvme),
        (&sent.checksum_sha1, stored.checksum_sha1),
        (&sent.checksum_sha256, stored.checksum_sha256),
    ];
    pairs.into_iter().all(|(sent, stored)| sent.as_deref().is_none_or(str::is_empty) || *sent == stored)
}

/// Returns the entity tag of an object with these parts.
fn multipart_etag(listed: &[(u16, String)]) -> String {
    let digests: Vec<u8> = listed.iter().flat_map(|(_, etag)| hex::decode(etag).unwrap_or_default()).collect();
    format!("{}-{}", hex::encode(Md5::checksum(&digests)), listed.len())
}

fn part_entry(part: &UploadedPart) -> dto::Part {
    let entry = dto::Part {
        part_number: Some(part.number.into()),
        e_tag: Some(metadata::part_etag(part.md5)),
        size: Some(part.blob.size.cast_signed()),
        last_modified: Some(time::timestamp(part.created_ms)),
        ..Default::default()
    };
    with_checksum!(entry, part.checksum.as_ref())
}
