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
    who: &Requester,
    request: S3Request<dto::GetObjectAttributesInput>,
) -> Result<S3Response<dto::GetObjectAttributesOutput>> {
    let input = request.input;
    let (bucket, version) = view(endpoint, who, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    Conditions::of_read(&request.headers)?.check(&version)?;
    let object_parts = if wants(&input, ObjectAttributes::OBJECT_PARTS) && !version.parts().is_empty() {
        Some(parts(endpoint, &bucket, &version, &input).await?)
    } else {
        None
    };
    let checksum = content(&version).checksum.as_ref().filter(|_| wants(&input, ObjectAttributes::CHECKSUM));
    let checksum = checksum.map(|own| {
        with_checksum!(dto::Checksum { checksum_type: Some(checksum::kind(own)), ..Default::default() }, Some(own))
    });
    let storage_class = StorageClass::from_static(StorageClass::STANDARD);
    Ok(S3Response::new(dto::GetObjectAttributesOutput {
        checksum,
        object_parts,
        e_tag: wants(&input, ObjectAttributes::ETAG).then(|| metadata::etag(&version)),
        object_size: wants(&input, ObjectAttributes::OBJECT_SIZE).then_some(content(&version).size.cast_signed()),
        storage_class: wants(&input, ObjectAttributes::STORAGE_CLASS).then_some(storage_class),
        last_modified: Some(time::timestamp(version.created_ms)),
        version_id: metadata::own_id(&version),
        ..Default::default()
    }))
}

pub async fn view(
    endpoint: &Endpoint,
    who: &Requester,
    bucket: &str,
    name: &str,
    id: Option<&str>,
) -> Result<(Bucket, Version)> {
    let bucket = endpoint.topic.authorize_bucket(who, Action::RecordRead, bucket).await?;
    let version = endpoint.topic.find_version(who, &bucket, name, id).await?;
    endpoint.topic.audit_view(who, &bucket, &version).await?;
    Ok((bucket, version))
}

/// Returns whether an attribute is asked for. `s3s` does not split the list in the header.
fn wants(input: &dto::GetObjectAttributesInput, attribute: &str) -> bool {
    input.object_attributes.iter().any(|list| list.as_str().split(',').any(|one| one.trim() == attribute))
}

/// Returns a page of a version's parts, numbered as a download's `partNumber` counts them.
async fn parts(
    endpoint: &Endpoint,
    bucket: &Bucket,
    version: &Version,
    input: &dto::GetObjectAttributesInput,
) -> Result<dto::GetObjectAttributesParts> {
    let all = version.parts();
    let limit = page_size(input.max_parts)?;
    let start = usize::try_from(input.part_number_marker.unwrap_or(0)).unwrap_or(0).min(all.len());
    let end = (start + limit).min(all.len());
    let ids: Vec<Id> = all[start..end].iter().map(|part| part.id).collect();
    let rows = endpoint.topic.load_part_rows(bucket, &ids).await?;
    let has_checksum = content(version).checksum.is_some();
    let parts = (start as i32 + 1..).zip(&rows).map(|(number, part)| {
        let size = Some(part.blob.size.cast_signed());
        let entry = dto::ObjectPart { part_number: Some(number), size, ..Default::default() };
        with_checksum!(entry, part.checksum.as_ref().filter(|_| has_checksum))
    });
    Ok(dto::GetObjectAttributesParts {
        parts: Some(parts.collect()),
        is_truncated: Some(end < all.len()),
        max_parts: Some(limit as i32),
        part_number_marker: Some(start as i32),
        next_part_number_marker: Some(end as i32),
        total_parts_count: Some(all.len() as i32),
    })
}
