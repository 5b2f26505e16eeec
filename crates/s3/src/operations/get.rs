//! GetObject and HeadObject.

use super::conditions::Conditions;
use super::endpoint::Endpoint;
use super::metadata::{self, checksum_headers, content};
use crate::error::{EndpointError, Result};
use crate::guard::PresignedLink;
use crate::{headers, time};
use api::types::Requester;
use futures::TryStreamExt as _;
use http::HeaderMap;
use http_body::Frame;
use http_body_util::StreamBody;
use identity::Action;
use model::bucket::Versioning;
use recordings::Id;
use recordings::objects::Bucket;
use recordings::row::{Checksum, PartRef, Version};
use s3s::dto::{self, GetObjectInput, TimestampFormat};
use s3s::{S3ErrorCode as Code, S3Request, S3Response};
use std::ops::Range;
use std::sync::Arc;

/// A version that is about to be sent. It has not been audited yet.
struct PreparedRead {
    bucket: Bucket,
    version: Version,
    range: Range<u64>,
    headers: HeaderMap,
}

/// The bytes that a request asks for.
#[derive(Debug, PartialEq, Eq)]
enum ByteSelection {
    All,
    Range(Range<u64>),
    Part(Id, Range<u64>),
}

pub async fn object(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<GetObjectInput>,
) -> Result<S3Response<dto::GetObjectOutput>> {
    let transfer = Arc::new(endpoint.start_transfer(requester)?);
    let PreparedRead { bucket, version, range, headers } = prepare_read(endpoint, requester, &request).await?;
    let via = if request.extensions.get::<PresignedLink>().is_some() { "link" } else { "s3" };
    let id = requester.caller.request_id;
    let download = endpoint.recordings.listen(requester, &bucket, &version, range, via).await?;
    let frames = download.and_then(move |bytes| {
        let transfer = Arc::clone(&transfer);
        async move {
            transfer.throttle(bytes.len()).await;
            Ok(Frame::data(bytes))
        }
    });
    // An error closes the connection short of `Content-Length`.
    let frames = frames.inspect_err(move |error| {
        tracing::warn!(request = %format_args!("{id:032x}"), %error, "a download was cut off");
    });
    let body = Some(s3s::Body::http_body_unsync(StreamBody::new(frames)).into());
    let output = dto::GetObjectOutput { body, metadata: Some(user_metadata(&version)), ..Default::default() };
    Ok(S3Response::with_headers(output, headers))
}

pub async fn head(
    endpoint: &Endpoint,
    requester: &Requester,
    request: S3Request<dto::HeadObjectInput>,
) -> Result<S3Response<dto::HeadObjectOutput>> {
    let request = request.map_input(to_get_input);
    let PreparedRead { bucket, version, headers, .. } = prepare_read(endpoint, requester, &request).await?;
    endpoint.recordings.audit_view(requester, &bucket, &version).await?;
    let output = dto::HeadObjectOutput { metadata: Some(user_metadata(&version)), ..Default::default() };
    Ok(S3Response::with_headers(output, headers))
}

fn to_get_input(head: dto::HeadObjectInput) -> GetObjectInput {
    GetObjectInput {
        bucket: head.bucket,
        key: head.key,
        version_id: head.version_id,
        checksum_mode: head.checksum_mode,
        part_number: head.part_number,
        range: head.range,
        response_cache_control: head.response_cache_control,
        response_content_disposition: head.response_content_disposition,
        response_content_encoding: head.response_content_encoding,
        response_content_language: head.response_content_language,
        response_content_type: head.response_content_type,
        response_expires: head.response_expires,
        ..Default::default()
    }
}

async fn prepare_read(
    endpoint: &Endpoint,
    requester: &Requester,
    request: &S3Request<GetObjectInput>,
) -> Result<PreparedRead> {
    let recordings = &endpoint.recordings;
    let input = &request.input;
    let bucket = recordings.authorize_bucket(requester, Action::RecordRead, &input.bucket).await?;
    let version = recordings.find_version(requester, &bucket, &input.key, input.version_id.as_deref()).await?;
    let selection = match select_bytes(&version, request) {
        Ok(selection) => selection,
        // The error reveals something about the version, so it is audited as a view.
        Err(failure) => {
            return recordings
                .audit_view(requester, &bucket, &version)
                .await
                .map_err(EndpointError::from)
                .and(Err(failure));
        }
    };
    let wants_checksum = input.checksum_mode.as_ref().is_some_and(|mode| mode.as_str() == dto::ChecksumMode::ENABLED);
    let checksum = match (content(&version).checksum.as_ref().filter(|_| wants_checksum), &selection) {
        (Some(object_checksum), ByteSelection::All) => Some(object_checksum.clone()),
        (Some(object_checksum), ByteSelection::Part(id, _)) => {
            let part_checksum = recordings.load_part_rows(&bucket, &[*id]).await?.pop().and_then(|part| part.checksum);
            part_checksum.map(|part_checksum| Checksum { is_composite: object_checksum.is_composite, ..part_checksum })
        }
        // Clients would compare the checksum of the whole with the bytes of the range.
        _ => None,
    };
    let mut response_headers = checksum_headers(checksum.as_ref());
    if request.extensions.get::<PresignedLink>().is_some() {
        // Caches on the way would serve the link again, past the audit log.
        headers::set(&mut response_headers, "cache-control", "no-store");
    }
    metadata::set_version_headers(&mut response_headers, &version);
    if headers::text(&request.headers, "sec-fetch-dest") == Some("document")
        && let Some(media_type) =
            headers::text(&response_headers, "content-type").and_then(recordings::routes::playable_type)
    {
        headers::set(&mut response_headers, "content-type", media_type);
    }
    set_overrides(&mut response_headers, input);
    super::lifecycle::set_expiration(endpoint, &mut response_headers, &bucket, &version);
    if !version.is_null || bucket.settings.versioning != Versioning::Off {
        headers::set(&mut response_headers, "x-amz-version-id", &version.version_id());
    }
    let range = set_range_headers(&mut response_headers, &version, selection);
    Ok(PreparedRead { bucket, version, range, headers: response_headers })
}

fn select_bytes(version: &Version, request: &S3Request<GetObjectInput>) -> Result<ByteSelection> {
    let input = &request.input;
    let size = content(version).size;
    let etag = format!("\"{}\"", content(version).etag);
    let modified = time::http_date(version.created_ms);
    Conditions::for_read(&request.headers)?.check(version)?;
    let is_unchanged =
        headers::text(&request.headers, "if-range").is_none_or(|validator| validator == etag || validator == modified);
    match (input.part_number, input.range.filter(|_| is_unchanged)) {
        (None, None) => Ok(ByteSelection::All),
        (None, Some(range)) => match range.check(size) {
            Ok(range) if !range.is_empty() => Ok(ByteSelection::Range(range)),
            _ => Err(EndpointError::new(Code::InvalidRange, "the range begins after the end of the recording")
                .with_header("content-range", &format!("bytes */{size}"))),
        },
        (Some(1), None) if version.parts().is_empty() => Ok(ByteSelection::Range(0..size)),
        (Some(number), None) => select_part(version.parts(), number)
            .ok_or_else(|| EndpointError::new(Code::InvalidPart, "the recording has no part of this number")),
        (Some(_), Some(_)) => {
            Err(EndpointError::new(Code::InvalidRequest, "a request takes Range or partNumber, not both"))
        }
    }
}

/// Parts are counted from 1 without gaps, whichever numbers they were uploaded under.
fn select_part(parts: &[PartRef], number: i32) -> Option<ByteSelection> {
    let index = usize::try_from(number).ok()?.checked_sub(1)?;
    let start = parts.iter().take(index).map(|part| part.size).sum::<u64>();
    let part = parts.get(index)?;
    Some(ByteSelection::Part(part.id, start..start + part.size))
}

/// Sets the headers that describe the selected bytes, and returns their range.
fn set_range_headers(response_headers: &mut HeaderMap, version: &Version, selection: ByteSelection) -> Range<u64> {
    let size = content(version).size;
    if matches!(selection, ByteSelection::Part(..)) {
        headers::set(response_headers, "x-amz-mp-parts-count", &version.parts().len().to_string());
    }
    let range = match selection {
        ByteSelection::All => 0..size,
        ByteSelection::Range(range) | ByteSelection::Part(_, range) => {
            if !range.is_empty() {
                headers::set(
                    response_headers,
                    "content-range",
                    &format!("bytes {}-{}/{size}", range.start, range.end - 1),
                );
            }
            range
        }
    };
    headers::set(response_headers, "content-length", &(range.end - range.start).to_string());
    range
}

fn set_overrides(response_headers: &mut HeaderMap, input: &GetObjectInput) {
    let expires =
        input.response_expires.as_ref().map(|timestamp| time::format_timestamp(timestamp, TimestampFormat::HttpDate));
    let overrides = [
        ("cache-control", &input.response_cache_control),
        ("content-disposition", &input.response_content_disposition),
        ("content-encoding", &input.response_content_encoding),
        ("content-language", &input.response_content_language),
        ("content-type", &input.response_content_type),
        ("expires", &expires),
    ];
    for (name, value) in overrides {
        if let Some(value) = value {
            headers::set(response_headers, name, value);
        }
    }
}

/// Leaves out what the Core API has stored under a name that no header may have.
fn user_metadata(version: &Version) -> dto::Metadata {
    let entries = content(version).metadata.user.clone();
    entries.into_iter().filter(|(name, _)| http::HeaderName::from_bytes(name.as_bytes()).is_ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s3_download_selects_part_by_position_not_upload_number() {
        let parts = [(3, 7), (9, 2)].map(|(number, size)| PartRef { id: Id([size; 16]), number, size: size.into() });
        assert_eq!(select_part(&parts, 2), Some(ByteSelection::Part(Id([2; 16]), 7..9)));
        assert_eq!([-1, 0, 3].map(|number| select_part(&parts, number)), [None, None, None]);
    }
}
