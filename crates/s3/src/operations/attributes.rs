//! The attributes of a version.

use super::conditions::Conditions;
use super::endpoint::Endpoint;
use super::list::page_size;
use super::metadata::{self, content};
use crate::checksum::{self, with_checksum};
use crate::error::Result;
use crate::time;
use api::types::Requester;
use identity::Action;
use recordings::Id;
use recordings::objects::Bucket;
use recordings::row::Version;
use s3s::dto::{self, ObjectAttributes, StorageClass};
use s3s::{S3Request, S3Response};

pub async fn get(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::GetObjectAttributesInput>,
) -> Result<S3Response<dto::GetObjectAttributesOutput>> {
    let input = request.input;
    let (bucket, version) =
        view_version(endpoint, requester, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    Conditions::for_read(&request.headers)?.check(&version)?;
    let object_parts = if is_requested(&input, ObjectAttributes::OBJECT_PARTS) && !version.parts().is_empty() {
        Some(parts_page(endpoint, &bucket, &version, &input).await?)
    } else {
        None
    };
    let checksum = content(&version).checksum.as_ref().filter(|_| is_requested(&input, ObjectAttributes::CHECKSUM));
    let checksum = checksum.map(|stored| {
        with_checksum!(
            dto::Checksum { checksum_type: Some(checksum::checksum_type(stored)), ..Default::default() },
            Some(stored)
        )
    });
    let storage_class = StorageClass::from_static(StorageClass::STANDARD);
    Ok(S3Response::new(dto::GetObjectAttributesOutput {
        checksum,
        object_parts,
        e_tag: is_requested(&input, ObjectAttributes::ETAG).then(|| metadata::etag(&version)),
        object_size: is_requested(&input, ObjectAttributes::OBJECT_SIZE)
            .then_some(content(&version).size.cast_signed()),
        storage_class: is_requested(&input, ObjectAttributes::STORAGE_CLASS).then_some(storage_class),
        last_modified: Some(time::timestamp(version.created_ms)),
        version_id: metadata::version_id_if_versioned(&version),
        ..Default::default()
    }))
}

pub async fn view_version(
    endpoint: &Endpoint,
    requester: &Requester,
    bucket: &str,
    name: &str,
    id: Option<&str>,
) -> Result<(Bucket, Version)> {
    let bucket = endpoint.recordings.authorize_bucket(requester, Action::RecordRead, bucket).await?;
    let version = endpoint.recordings.find_version(requester, &bucket, name, id).await?;
    endpoint.recordings.audit_view(requester, &bucket, &version).await?;
    Ok((bucket, version))
}

/// Returns whether an attribute is asked for. `s3s` does not split the list in the header.
fn is_requested(input: &dto::GetObjectAttributesInput, attribute: &str) -> bool {
    input.object_attributes.iter().any(|list| list.as_str().split(',').any(|item| item.trim() == attribute))
}

/// Returns a page of a version's parts, numbered as a download's `partNumber` counts them.
async fn parts_page(
    endpoint: &Endpoint,
    bucket: &Bucket,
    version: &Version,
    input: &dto::GetObjectAttributesInput,
) -> Result<dto::GetObjectAttributesParts> {
    let part_refs = version.parts();
    let limit = page_size(input.max_parts)?;
    let start = usize::try_from(input.part_number_marker.unwrap_or(0)).unwrap_or(0).min(part_refs.len());
    let end = (start + limit).min(part_refs.len());
    let ids: Vec<Id> = part_refs[start..end].iter().map(|part| part.id).collect();
    let rows = endpoint.recordings.load_part_rows(bucket, &ids).await?;
    let has_checksum = content(version).checksum.is_some();
    let parts = (start as i32 + 1..).zip(&rows).map(|(number, part)| {
        let size = Some(part.blob.size.cast_signed());
        let entry = dto::ObjectPart { part_number: Some(number), size, ..Default::default() };
        with_checksum!(entry, part.checksum.as_ref().filter(|_| has_checksum))
    });
    Ok(dto::GetObjectAttributesParts {
        parts: Some(parts.collect()),
        is_truncated: Some(end < part_refs.len()),
        max_parts: Some(limit as i32),
        part_number_marker: Some(start as i32),
        next_part_number_marker: Some(end as i32),
        total_parts_count: Some(part_refs.len() as i32),
    })
}
