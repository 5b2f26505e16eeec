//! Lists of objects, versions and uploads.

use super::endpoint::Endpoint;
use super::metadata::{self, content};
use crate::error::{EndpointError, Result};
use crate::guard::S3RequestContext;
use crate::{checksum, time};
use api::types::Requester;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use identity::Action;
use recordings::objects::{ListRequest, ListedVersion};
use recordings::row::{Checksum, Upload, Version};
use s3s::dto::{self, EncodingType, ObjectStorageClass, ObjectVersionStorageClass, Owner, StorageClass};
use s3s::{S3ErrorCode as Code, S3Request, S3Response};

/// The highest number of entries of a page, and the default.
const ENTRIES_MAX: usize = 1_000;

/// The way in which a response writes names. XML cannot carry every character.
#[derive(Clone, Copy)]
enum NameEncoding {
    Plain,
    Url,
}

pub async fn objects(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::ListObjectsInput>,
) -> Result<S3Response<dto::ListObjectsOutput>> {
    let input = request.input;
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordRead, &input.bucket).await?;
    let encoding = NameEncoding::parse(input.encoding_type.as_ref())?;
    let query = list_request(input.prefix, input.delimiter, (input.marker, None), input.max_keys)?;
    let page = endpoint.recordings.list_objects(requester, &bucket, &query).await?;
    let owner = Some(endpoint.owner(requester));
    Ok(S3Response::new(dto::ListObjectsOutput {
        name: Some(input.bucket),
        // The SDKs of AWS decode every name of this response but this one.
        prefix: Some(query.prefix),
        marker: Some(encoding.encode(&query.after.unwrap_or_default())),
        delimiter: encoding.encode_optional(query.delimiter),
        max_keys: Some(query.limit as i32),
        is_truncated: Some(page.next.is_some()),
        next_marker: encoding.encode_optional(page.next.map(|(name, _)| name)),
        contents: Some(page.items.iter().map(|version| object_entry(version, encoding, owner.clone())).collect()),
        common_prefixes: Some(encoding.encode_prefixes(&page.prefixes)),
        encoding_type: input.encoding_type,
        request_charged: None,
    }))
}

pub async fn objects_v2(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::ListObjectsV2Input>,
) -> Result<S3Response<dto::ListObjectsV2Output>> {
    let input = request.input;
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordRead, &input.bucket).await?;
    let encoding = NameEncoding::parse(input.encoding_type.as_ref())?;
    let token = input.continuation_token.as_deref().filter(|token| !token.is_empty());
    let after = token.map(parse_token).transpose()?.or_else(|| input.start_after.clone());
    let query = list_request(input.prefix, input.delimiter, (after, None), input.max_keys)?;
    let page = endpoint.recordings.list_objects(requester, &bucket, &query).await?;
    let owner = (input.fetch_owner == Some(true)).then(|| endpoint.owner(requester));
    Ok(S3Response::new(dto::ListObjectsV2Output {
        name: Some(input.bucket),
        prefix: Some(encoding.encode(&query.prefix)),
        start_after: encoding.encode_optional(input.start_after),
        continuation_token: input.continuation_token,
        delimiter: encoding.encode_optional(query.delimiter),
        max_keys: Some(query.limit as i32),
        key_count: Some((page.items.len() + page.prefixes.len()) as i32),
        is_truncated: Some(page.next.is_some()),
        next_continuation_token: page.next.map(|(name, _)| BASE64_URL_SAFE_NO_PAD.encode(name)),
        contents: Some(page.items.iter().map(|version| object_entry(version, encoding, owner.clone())).collect()),
        common_prefixes: Some(encoding.encode_prefixes(&page.prefixes)),
        encoding_type: input.encoding_type,
        request_charged: None,
    }))
}

pub async fn versions(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::ListObjectVersionsInput>,
) -> Result<S3Response<dto::ListObjectVersionsOutput>> {
    let input = request.input;
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordRead, &input.bucket).await?;
    let encoding = NameEncoding::parse(input.encoding_type.as_ref())?;
    let query =
        list_request(input.prefix, input.delimiter, (input.key_marker, input.version_id_marker), input.max_keys)?;
    let page = endpoint.recordings.list_versions(requester, &bucket, &query, false).await?;
    let owner = endpoint.owner(requester);
    S3RequestContext::from_extensions(&request.extensions)
        .delete_marker_flags
        .get_or_init(|| page.items.iter().map(|item| item.version.content().is_none()).collect());
    let (versions, markers): (Vec<_>, Vec<_>) = page.items.iter().partition(|item| item.version.content().is_some());
    let (next_name, next_id) = page.next.unzip();
    Ok(S3Response::new(dto::ListObjectVersionsOutput {
        name: Some(input.bucket),
        prefix: Some(encoding.encode(&query.prefix)),
        key_marker: Some(encoding.encode(&query.after.unwrap_or_default())),
        version_id_marker: Some(query.after_id.unwrap_or_default()),
        delimiter: encoding.encode_optional(query.delimiter),
        max_keys: Some(query.limit as i32),
        is_truncated: Some(next_name.is_some()),
        next_key_marker: encoding.encode_optional(next_name),
        next_version_id_marker: next_id.flatten(),
        versions: Some(versions.into_iter().map(|item| version_entry(item, encoding, &owner)).collect()),
        delete_markers: Some(markers.into_iter().map(|item| marker_entry(item, encoding, &owner)).collect()),
        common_prefixes: Some(encoding.encode_prefixes(&page.prefixes)),
        encoding_type: input.encoding_type,
        request_charged: None,
    }))
}

pub async fn uploads(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::ListMultipartUploadsInput>,
) -> Result<S3Response<dto::ListMultipartUploadsOutput>> {
    let input = request.input;
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordRead, &input.bucket).await?;
    let encoding = NameEncoding::parse(input.encoding_type.as_ref())?;
    let after = (input.key_marker, input.upload_id_marker);
    let query = list_request(input.prefix, input.delimiter, after, input.max_uploads)?;
    let page = endpoint.recordings.list_uploads(requester, &bucket, &query).await?;
    let owner = endpoint.owner(requester);
    let (next_name, next_id) = page.next.unzip();
    Ok(S3Response::new(dto::ListMultipartUploadsOutput {
        bucket: Some(input.bucket),
        prefix: Some(encoding.encode(&query.prefix)),
        key_marker: Some(encoding.encode(&query.after.unwrap_or_default())),
        upload_id_marker: Some(query.after_id.unwrap_or_default()),
        delimiter: encoding.encode_optional(query.delimiter),
        max_uploads: Some(query.limit as i32),
        is_truncated: Some(next_name.is_some()),
        next_key_marker: encoding.encode_optional(next_name),
        next_upload_id_marker: next_id.flatten(),
        uploads: Some(page.items.iter().map(|item| upload_entry(item, encoding, &owner)).collect()),
        common_prefixes: Some(encoding.encode_prefixes(&page.prefixes)),
        encoding_type: input.encoding_type,
        request_charged: None,
    }))
}

/// Returns the number of entries of a page.
pub fn page_size(requested: Option<i32>) -> Result<usize> {
    let requested = requested.map_or(Ok(ENTRIES_MAX), usize::try_from);
    Ok(requested
        .map_err(|_| EndpointError::new(Code::InvalidArgument, "the page size must not be negative"))?
        .min(ENTRIES_MAX))
}

/// `after` is a name, with the id of one of its entries. Empty parameters count as absent.
fn list_request(
    prefix: Option<String>,
    delimiter: Option<String>,
    (after, after_id): (Option<String>, Option<String>),
    limit: Option<i32>,
) -> Result<ListRequest> {
    let [delimiter, after, after_id] = [delimiter, after, after_id].map(|text| text.filter(|text| !text.is_empty()));
    Ok(ListRequest { prefix: prefix.unwrap_or_default(), delimiter, after, after_id, limit: page_size(limit)? })
}

fn parse_token(token: &str) -> Result<String> {
    let name = BASE64_URL_SAFE_NO_PAD.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    name.ok_or_else(|| EndpointError::new(Code::InvalidArgument, "the continuation token was not returned by a list"))
}

fn checksum_algorithm(checksum: &Checksum) -> dto::ChecksumAlgorithm {
    checksum.algorithm.clone().into()
}

fn object_entry(version: &Version, encoding: NameEncoding, owner: Option<Owner>) -> dto::Object {
    let checksum = content(version).checksum.as_ref();
    dto::Object {
        key: Some(encoding.encode(&version.name)),
        e_tag: Some(metadata::etag(version)),
        size: Some(content(version).size.cast_signed()),
        last_modified: Some(time::last_modified(version.created_ms)),
        checksum_algorithm: checksum.map(|stored| vec![checksum_algorithm(stored)]),
        checksum_type: checksum.map(checksum::checksum_type),
        storage_class: Some(ObjectStorageClass::from_static(ObjectStorageClass::STANDARD)),
        owner,
        restore_status: None,
    }
}

fn version_entry(listed: &ListedVersion, encoding: NameEncoding, owner: &Owner) -> dto::ObjectVersion {
    let dto::Object { key, e_tag, size, last_modified, checksum_algorithm, checksum_type, owner, .. } =
        object_entry(&listed.version, encoding, Some(owner.clone()));
    dto::ObjectVersion {
        key,
        e_tag,
        size,
        last_modified,
        checksum_algorithm,
        checksum_type,
        owner,
        version_id: Some(listed.version.version_id()),
        is_latest: Some(listed.is_latest),
        storage_class: Some(ObjectVersionStorageClass::from_static(ObjectVersionStorageClass::STANDARD)),
        restore_status: None,
    }
}

fn marker_entry(listed: &ListedVersion, encoding: NameEncoding, owner: &Owner) -> dto::DeleteMarkerEntry {
    dto::DeleteMarkerEntry {
        key: Some(encoding.encode(&listed.version.name)),
        version_id: Some(listed.version.version_id()),
        is_latest: Some(listed.is_latest),
        last_modified: Some(time::last_modified(listed.version.created_ms)),
        owner: Some(owner.clone()),
    }
}

fn upload_entry(upload: &Upload, encoding: NameEncoding, owner: &Owner) -> dto::MultipartUpload {
    dto::MultipartUpload {
        key: Some(encoding.encode(&upload.name)),
        upload_id: Some(upload.id.to_string()),
        initiated: Some(time::timestamp(upload.created_ms)),
        checksum_algorithm: upload.checksum.as_ref().map(checksum_algorithm),
        checksum_type: upload.checksum.as_ref().map(checksum::checksum_type),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        initiator: Some(dto::Initiator { display_name: owner.display_name.clone(), id: owner.id.clone() }),
        owner: Some(owner.clone()),
    }
}

impl NameEncoding {
    fn parse(requested: Option<&EncodingType>) -> Result<Self> {
        match requested.map(EncodingType::as_str) {
            None => Ok(Self::Plain),
            Some(EncodingType::URL) => Ok(Self::Url),
            Some(_) => Err(EndpointError::new(Code::InvalidArgument, "the only encoding-type is url")),
        }
    }

    fn encode(self, name: &str) -> String {
        match self {
            Self::Plain => name.to_owned(),
            Self::Url => crate::headers::escape(name),
        }
    }

    fn encode_optional(self, name: Option<String>) -> Option<String> {
        name.map(|name| self.encode(&name))
    }

    fn encode_prefixes(self, prefixes: &[String]) -> Vec<dto::CommonPrefix> {
        prefixes.iter().map(|prefix| dto::CommonPrefix { prefix: Some(self.encode(prefix)) }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_encoding_of_listed_names_preserves_slashes() {
        assert_eq!(NameEncoding::Url.encode("+49 30/%2F\né"), "%2B49%2030/%252F%0A%C3%A9");
    }
}
