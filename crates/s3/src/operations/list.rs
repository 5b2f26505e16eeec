//! Lists of objects, versions and uploads.

use super::endpoint::Endpoint;
use super::metadata::{self, content};
use crate::error::{Failure, Result};
use crate::guard::Exchange;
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
enum Encoding {
    Plain,
    Url,
}

pub async fn objects(
    endpoint: &Endpoint,
    who: &Requester,
    request: S3Request<dto::ListObjectsInput>,
) -> Result<S3Response<dto::ListObjectsOutput>> {
    let input = request.input;
    let bucket = endpoint.topic.authorize_bucket(who, Action::RecordRead, &input.bucket).await?;
    let encoding = Encoding::parse(input.encoding_type.as_ref())?;
    let listing = new_listing(input.prefix, input.delimiter, (input.marker, None), input.max_keys)?;
    let page = endpoint.topic.list_objects(who, &bucket, &listing).await?;
    let owner = Some(endpoint.owner(who));
    Ok(S3Response::new(dto::ListObjectsOutput {
        name: Some(input.bucket),
        // The SDKs of AWS decode every name of this response but this one.
        prefix: Some(listing.prefix),
        marker: Some(encoding.name(&listing.after.unwrap_or_default())),
        delimiter: encoding.optional(listing.delimiter),
        max_keys: Some(listing.limit as i32),
        is_truncated: Some(page.next.is_some()),
        next_marker: encoding.optional(page.next.map(|(name, _)| name)),
        contents: Some(page.items.iter().map(|version| object(version, encoding, owner.clone())).collect()),
        common_prefixes: Some(encoding.prefixes(&page.prefixes)),
        encoding_type: input.encoding_type,
        request_charged: None,
    }))
}

pub async fn objects_v2(
    endpoint: &Endpoint,
    who: &Requester,
    request: S3Request<dto::ListObjectsV2Input>,
) -> Result<S3Response<dto::ListObjectsV2Output>> {
    let input = request.input;
    let bucket = endpoint.topic.authorize_bucket(who, Action::RecordRead, &input.bucket).await?;
    let encoding = Encoding::parse(input.encoding_type.as_ref())?;
    let token = input.continuation_token.as_deref().filter(|token| !token.is_empty());
    let after = token.map(parse_token).transpose()?.or_else(|| input.start_after.clone());
    let listing = new_listing(input.prefix, input.delimiter, (after, None), input.max_keys)?;
    let page = endpoint.topic.list_objects(who, &bucket, &listing).await?;
    let owner = (input.fetch_owner == Some(true)).then(|| endpoint.owner(who));
    Ok(S3Response::new(dto::ListObjectsV2Output {
        name: Some(input.bucket),
        prefix: Some(encoding.name(&listing.prefix)),
        start_after: encoding.optional(input.start_after),
        continuation_token: input.continuation_token,
        delimiter: encoding.optional(listing.delimiter),
        max_keys: Some(listing.limit as i32),
        key_count: Some((page.items.len() + page.prefixes.len()) as i32),
        is_truncated: Some(page.next.is_some()),
        next_continuation_token: page.next.map(|(name, _)| BASE64_URL_SAFE_NO_PAD.encode(name)),
        contents: Some(page.items.iter().map(|version| object(version, encoding, owner.clone())).collect()),
        common_prefixes: Some(encoding.prefixes(&page.prefixes)),
        encoding_type: input.encoding_type,
        request_charged: None,
    }))
}

pub async fn versions(
    endpoint: &Endpoint,
    who: &Requester,
    request: S3Request<dto::ListObjectVersionsInput>,
) -> Result<S3Response<dto::ListObjectVersionsOutput>> {
    let input = request.input;
    let bucket = endpoint.topic.authorize_bucket(who, Action::RecordRead, &input.bucket).await?;
    let encoding = Encoding::parse(input.encoding_type.as_ref())?;
    let listing =
        new_listing(input.prefix, input.delimiter, (input.key_marker, input.version_id_marker), input.max_keys)?;
    let page = endpoint.topic.list_versions(who, &bucket, &listing, false).await?;
    let owner = endpoint.owner(who);
    Exchange::of(&request.extensions)
        .markers
        .get_or_init(|| page.items.iter().map(|one| one.version.content().is_none()).collect());
    let (versions, markers): (Vec<_>, Vec<_>) = page.items.iter().partition(|one| one.version.content().is_some());
    let (next_name, next_id) = page.next.unzip();
    Ok(S3Response::new(dto::ListObjectVersionsOutput {
        name: Some(input.bucket),
        prefix: Some(encoding.name(&listing.prefix)),
        key_marker: Some(encoding.name(&listing.after.unwrap_or_default())),
        version_id_marker: Some(listing.after_id.unwrap_or_default()),
        delimiter: encoding.optional(listing.delimiter),
        max_keys: Some(listing.limit as i32),
        is_truncated: Some(next_name.is_some()),
        next_key_marker: encoding.optional(next_name),
        next_version_id_marker: next_id.flatten(),
        versions: Some(versions.into_iter().map(|one| version(one, encoding, &owner)).collect()),
        delete_markers: Some(markers.into_iter().map(|one| marker(one, encoding, &owner)).collect()),
        common_prefixes: Some(encoding.prefixes(&page.prefixes)),
        encoding_type: input.encoding_type,
        request_charged: None,
    }))
}

pub async fn uploads(
    endpoint: &Endpoint,
    who: &Requester,
    request: S3Request<dto::ListMultipartUploadsInput>,
) -> Result<S3Response<dto::ListMultipartUploadsOutput>> {
    let input = request.input;
    let bucket = endpoint.topic.authorize_bucket(who, Action::RecordRead, &input.bucket).await?;
    let encoding = Encoding::parse(input.encoding_type.as_ref())?;
    let after = (input.key_marker, input.upload_id_marker);
    let listing = new_listing(input.prefix, input.delimiter, after, input.max_uploads)?;
    let page = endpoint.topic.list_uploads(who, &bucket, &listing).await?;
    let owner = endpoint.owner(who);
    let (next_name, next_id) = page.next.unzip();
    Ok(S3Response::new(dto::ListMultipartUploadsOutput {
        bucket: Some(input.bucket),
        prefix: Some(encoding.name(&listing.prefix)),
        key_marker: Some(encoding.name(&listing.after.unwrap_or_default())),
        upload_id_marker: Some(listing.after_id.unwrap_or_default()),
        delimiter: encoding.optional(listing.delimiter),
        max_uploads: Some(listing.limit as i32),
        is_truncated: Some(next_name.is_some()),
        next_key_marker: encoding.optional(next_name),
        next_upload_id_marker: next_id.flatten(),
        uploads: Some(page.items.iter().map(|one| upload(one, encoding, &owner)).collect()),
        common_prefixes: Some(encoding.prefixes(&page.prefixes)),
        encoding_type: input.encoding_type,
        request_charged: None,
    }))
}

/// Returns the number of entries of a page.
pub fn page_size(wanted: Option<i32>) -> Result<usize> {
    let wanted = wanted.map_or(Ok(ENTRIES_MAX), usize::try_from);
    Ok(wanted.map_err(|_| Failure::new(Code::InvalidArgument, "the page size must not be negative"))?.min(ENTRIES_MAX))
}

/// `after` is a name, with the id of one of its entries. Empty parameters count as absent.
fn new_listing(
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
    name.ok_or_else(|| Failure::new(Code::InvalidArgument, "the continuation token was not returned by a list"))
}

fn algorithm(checksum: &Checksum) -> dto::ChecksumAlgorithm {
    checksum.algorithm.clone().into()
}

fn object(version: &Version, encoding: Encoding, owner: Option<Owner>) -> dto::Object {
    let checksum = content(version).checksum.as_ref();
    dto::Object {
        key: Some(encoding.name(&version.name)),
        e_tag: Some(metadata::etag(version)),
        size: Some(content(version).size.cast_signed()),
        last_modified: Some(time::modified(version.created_ms)),
        checksum_algorithm: checksum.map(|own| vec![algorithm(own)]),
        checksum_type: checksum.map(checksum::kind),
        storage_class: Some(ObjectStorageClass::from_static(ObjectStorageClass::STANDARD)),
        owner,
        restore_status: None,
    }
}

fn version(listed: &ListedVersion, encoding: Encoding, owner: &Owner) -> dto::ObjectVersion {
    let dto::Object { key, e_tag, size, last_modified, checksum_algorithm, checksum_type, owner, .. } =
        object(&listed.version, encoding, Some(owner.clone()));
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

fn marker(listed: &ListedVersion, encoding: Encoding, owner: &Owner) -> dto::DeleteMarkerEntry {
    dto::DeleteMarkerEntry {
        key: Some(encoding.name(&listed.version.name)),
        version_id: Some(listed.version.version_id()),
        is_latest: Some(listed.is_latest),
        last_modified: Some(time::modified(listed.version.created_ms)),
        owner: Some(owner.clone()),
    }
}

fn upload(upload: &Upload, encoding: Encoding, owner: &Owner) -> dto::MultipartUpload {
    dto::MultipartUpload {
        key: Some(encoding.name(&upload.name)),
        upload_id: Some(upload.id.to_string()),
        initiated: Some(time::timestamp(upload.created_ms)),
        checksum_algorithm: upload.checksum.as_ref().map(algorithm),
        checksum_type: upload.checksum.as_ref().map(checksum::kind),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        initiator: Some(dto::Initiator { display_name: owner.display_name.clone(), id: owner.id.clone() }),
        owner: Some(owner.clone()),
    }
}

impl Encoding {
    fn parse(wanted: Option<&EncodingType>) -> Result<Self> {
        match wanted.map(EncodingType::as_str) {
            None => Ok(Self::Plain),
            Some(EncodingType::URL) => Ok(Self::Url),
            Some(_) => Err(Failure::new(Code::InvalidArgument, "the only encoding-type is url")),
        }
    }

    fn name(self, name: &str) -> String {
        match self {
            Self::Plain => name.to_owned(),
            Self::Url => crate::headers::escape(name),
        }
    }

    fn optional(self, name: Option<String>) -> Option<String> {
        name.map(|name| self.name(&name))
    }

    fn prefixes(self, prefixes: &[String]) -> Vec<dto::CommonPrefix> {
        prefixes.iter().map(|prefix| dto::CommonPrefix { prefix: Some(self.name(prefix)) }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_name_keeps_only_its_slashes() {
        assert_eq!(Encoding::Url.name("+49 30/%2F\né"), "%2B49%2030/%252F%0A%C3%A9");
    }
}
