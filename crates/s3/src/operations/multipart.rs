//! Multipart uploads: creation, the list of parts, completion and abort.

use super::conditions::precondition;
use super::endpoint::Endpoint;
use super::list::page_size;
use super::metadata::{self, content, encryption};
use crate::checksum::{self, Algorithm, with_checksum};
use crate::error::{Failure, Result};
use crate::guard::Exchange;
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
    who: &Requester,
    request: S3Request<dto::CreateMultipartUploadInput>,
) -> Result<S3Response<dto::CreateMultipartUploadOutput>> {
    let input = request.input;
    let bucket = endpoint.topic.authorize_bucket(who, Action::RecordWrite, &input.bucket).await?;
    let new = metadata::new_object(&input.key, &request.headers, input.metadata)?;
    let checksum = choose(Algorithm::requested(&request.headers)?, &request.headers)?;
    // Some clients state their condition only here. Others repeat it in the completion, which decides.
    endpoint.topic.check_precondition_now(&bucket, &input.key, &precondition(&request.headers)?).await?;
    let upload = endpoint.topic.create_upload(who, &bucket, NewObject { checksum, ..new }).await?;
    Ok(S3Response::new(dto::CreateMultipartUploadOutput {
        bucket: Some(input.bucket),
        key: Some(input.key),
        upload_id: Some(upload.id.to_string()),
        checksum_type: upload.checksum.as_ref().map(checksum::kind),
        checksum_algorithm: upload.checksum.map(|chosen| chosen.algorithm.into()),
        server_side_encryption: Some(encryption()),
        ..Default::default()
    }))
}

pub async fn parts(
    endpoint: &Endpoint,
    who: &Requester,
    request: S3Request<dto::ListPartsInput>,
) -> Result<S3Response<dto::ListPartsOutput>> {
    let input = request.input;
    let bucket = endpoint.topic.authorize_bucket(who, Action::RecordWrite, &input.bucket).await?;
    let limit = page_size(input.max_parts)?;
    let after = input.part_number_marker.unwrap_or(0);
    let (upload, mut parts) = endpoint.topic.list_parts(who, &bucket, &input.key, &input.upload_id).await?;
    parts.retain(|part| i32::from(part.number) > after);
    let is_truncated = limit > 0 && parts.len() > limit;
    parts.truncate(limit);
    let owner = endpoint.owner(who);
    Ok(S3Response::new(dto::ListPartsOutput {
        bucket: Some(input.bucket),
        key: Some(input.key),
        upload_id: Some(input.upload_id),
        parts: Some(parts.iter().map(entry).collect()),
        is_truncated: Some(is_truncated),
        max_parts: Some(limit as i32),
        part_number_marker: Some(after),
        next_part_number_marker: parts.last().map(|part| part.number.into()),
        checksum_type: upload.checksum.as_ref().map(checksum::kind),
        checksum_algorithm: upload.checksum.map(|chosen| chosen.algorithm.into()),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        initiator: Some(dto::Initiator { display_name: owner.display_name.clone(), id: owner.id.clone() }),
        owner: Some(owner),
        ..Default::default()
    }))
}

pub async fn complete(
    endpoint: &Endpoint,
    who: &Requester,
    request: S3Request<CompleteMultipartUploadInput>,
) -> Result<S3Response<dto::CompleteMultipartUploadOutput>> {
    let topic = &endpoint.topic;
    let input = &request.input;
    let bucket = topic.authorize_bucket(who, Action::RecordWrite, &input.bucket).await?;
    let listed = listed_parts(input).iter().map(number_and_etag).collect::<Result<Vec<_>>>()?;
    if listed.is_empty() {
        return Err(Failure::new(Code::MalformedXML, "a completion must list at least one part"));
    }
    let version = match commit(endpoint, who, &bucket, &request, &listed).await {
        // A client repeats a completion whose response it has missed.
        Err(failure) if *failure.0.code() == Code::NoSuchUpload => {
            let numbers: Vec<u16> = listed.iter().map(|(number, _)| *number).collect();
            let earlier = topic.find_completed_upload(&bucket, &input.key, &input.upload_id, &numbers).await?;
            earlier.filter(|version| content(version).etag == joint_etag(&listed)).ok_or(failure)?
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
        version_id: metadata::own_id(&version),
        checksum_type: checksum.map(checksum::kind),
        server_side_encryption: Some(encryption()),
        ..Default::default()
    };
    Ok(S3Response::new(with_checksum!(output, checksum)))
}

pub async fn abort(
    endpoint: &Endpoint,
    who: &Requester,
    request: S3Request<dto::AbortMultipartUploadInput>,
) -> Result<S3Response<dto::AbortMultipartUploadOutput>> {
    let input = request.input;
    let bucket = endpoint.topic.authorize_bucket(who, Action::RecordWrite, &input.bucket).await?;
    endpoint.topic.abort_upload(who, &bucket, &input.key, &input.upload_id).await?;
    Ok(S3Response::new(Default::default()))
}

async fn commit(
    endpoint: &Endpoint,
    who: &Requester,
    bucket: &Bucket,
    request: &S3Request<CompleteMultipartUploadInput>,
    listed: &[(u16, String)],
) -> Result<Version> {
    let topic = &endpoint.topic;
    let input = &request.input;
    let precondition = precondition(&request.headers)?;
    topic.check_precondition_region(bucket, &precondition)?;
    let assembly = topic.prepare_completion(bucket, &input.key, &input.upload_id, listed).await?;
    if let Some((part, _)) = assembly.parts.iter().zip(listed_parts(input)).find(|(part, sent)| !agrees(part, sent)) {
        return Err(Failure::new(Code::InvalidPart, format!("part {} has another checksum", part.number)));
    }
    check_description(&assembly.upload, &request.headers)?;
    let size: u64 = assembly.parts.iter().map(|part| part.blob.size).sum();
    if input.mpu_object_size.is_some_and(|declared| declared != size.cast_signed()) {
        return Err(Failure::new(Code::InvalidRequest, "x-amz-mp-object-size is not the size of the parts"));
    }
    let checksum = whole_checksum(&assembly, &request.headers).await?;
    Exchange::of(&request.extensions).allow_keep_alive();
    Ok(topic.complete_upload(who, bucket, assembly, checksum, &precondition).await?)
}

/// Refuses a completion whose metadata, tags or lock differ from those of the upload's first request.
fn check_description(upload: &Upload, sent: &HeaderMap) -> Result<()> {
    let own = &upload.metadata;
    let given = metadata::new_object(&upload.name, sent, None)?;
    // Values may be encoded, and only `s3s` decodes them.
    let mut user = sent.keys().filter_map(|name| name.as_str().strip_prefix("x-amz-meta-"));
    if user.all(|name| own.user.contains_key(name))
        && metadata::has_tags(own, &given.metadata)
        && (given.lock == Lock::default() || given.lock == upload.lock)
    {
        return Ok(());
    }
    Err(Failure::new(Code::InvalidRequest, "an upload gets its metadata, tags and lock from CreateMultipartUpload"))
}

/// Returns the checksum of the object that the parts make up, after comparing it with the client's.
async fn whole_checksum(assembly: &UploadCompletion, sent: &HeaderMap) -> Result<Option<Checksum>> {
    let declared = Algorithm::declared(sent)?;
    let chosen = match (&assembly.upload.checksum, &declared) {
        (Some(chosen), _) => Some(chosen.clone()),
        (None, Some((algorithm, _))) => choose(Some(*algorithm), sent)?,
        (None, None) => None,
    };
    let Some((algorithm, chosen)) = chosen.as_ref().and_then(Algorithm::of).zip(chosen) else { return Ok(None) };
    let value = |part: &UploadedPart| {
        let own = part.checksum.as_ref().filter(|own| Algorithm::of(own) == Some(algorithm))?;
        Some((own.value.clone(), part.blob.size))
    };
    let is_as_chosen = declared.as_ref().is_none_or(|(declared, _)| *declared == algorithm)
        && headers::text(sent, "x-amz-checksum-type").is_none_or(|kind| kind == checksum::kind(&chosen).as_str());
    let Some(parts) = assembly.parts.iter().map(value).collect::<Option<Vec<_>>>().filter(|_| is_as_chosen) else {
        let message = "the checksum of a completion must use the algorithm and type with which the upload was created";
        return Err(Failure::new(Code::InvalidRequest, message));
    };
    // Combining the CRCs of 10,000 parts is too much work for a thread that serves requests.
    let combining = tokio::task::spawn_blocking(move || algorithm.combine(chosen.is_composite, &parts));
    let whole = combining.await.map_err(|_| Problem::Internal)?;
    // Clients send a composite checksum with or without the number of parts.
    let is_right = |value: &str| value == whole.value || whole.value.split('-').next() == Some(value);
    if declared.is_some_and(|(_, value)| !is_right(&value)) {
        return Err(algorithm.mismatch());
    }
    Ok(Some(whole))
}

/// Returns the algorithm and the type of an upload's checksum, without a value.
fn choose(algorithm: Option<Algorithm>, sent: &HeaderMap) -> Result<Option<Checksum>> {
    let (algorithm, is_composite) = match (algorithm, headers::text(sent, "x-amz-checksum-type")) {
        (None, None) => return Ok(None),
        (Some(algorithm), None) => (algorithm, algorithm != Algorithm::Crc64Nvme),
        (Some(algorithm), Some(ChecksumType::COMPOSITE)) if algorithm != Algorithm::Crc64Nvme => (algorithm, true),
        (Some(algorithm), Some(ChecksumType::FULL_OBJECT)) if algorithm.crc().is_some() => (algorithm, false),
        _ => {
            let message = "the checksum type must be FULL_OBJECT with a CRC, or COMPOSITE with any but CRC64NVME";
            return Err(Failure::new(Code::InvalidRequest, message));
        }
    };
    Ok(Some(Checksum { algorithm: algorithm.name().into(), is_composite, value: String::new() }))
}

fn listed_parts(input: &CompleteMultipartUploadInput) -> &[CompletedPart] {
    input.multipart_upload.as_ref().and_then(|upload| upload.parts.as_deref()).unwrap_or_default()
}

fn number_and_etag(part: &CompletedPart) -> Result<(u16, String)> {
    let Some(number) = part.part_number else {
        return Err(Failure::new(Code::MalformedXML, "every part needs a PartNumber"));
    };
    let number = Recordings::check_part_number(number)?;
    Ok((number, part.e_tag.as_ref().ok_or(Error::InvalidPart(number))?.value().to_owned()))
}

/// Returns whether a part has every checksum that a completion lists for it.
fn agrees(part: &UploadedPart, sent: &CompletedPart) -> bool {
    let own = with_checksum!(CompletedPart::default(), part.checksum.as_ref());
    let pairs = [
        (&sent.checksum_crc32, own.checksum_crc32),
        (&sent.checksum_crc32c, own.checksum_crc32c),
        (&sent.checksum_crc64nvme, own.checksum_crc64nvme),
        (&sent.checksum_sha1, own.checksum_sha1),
        (&sent.checksum_sha256, own.checksum_sha256),
    ];
    pairs.into_iter().all(|(sent, own)| sent.as_deref().is_none_or(str::is_empty) || *sent == own)
}

/// Returns the entity tag of an object with these parts.
fn joint_etag(listed: &[(u16, String)]) -> String {
    let digests: Vec<u8> = listed.iter().flat_map(|(_, etag)| hex::decode(etag).unwrap_or_default()).collect();
    format!("{}-{}", hex::encode(Md5::checksum(&digests)), listed.len())
}

fn entry(part: &UploadedPart) -> dto::Part {
    let entry = dto::Part {
        part_number: Some(part.number.into()),
        e_tag: Some(metadata::part_etag(part.md5)),
        size: Some(part.blob.size.cast_signed()),
        last_modified: Some(time::timestamp(part.created_ms)),
        ..Default::default()
    };
    with_checksum!(entry, part.checksum.as_ref())
}
