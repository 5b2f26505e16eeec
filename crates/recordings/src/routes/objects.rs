//! The routes for recordings in JSON: lists, metadata, locks, deletions, and content in small pieces.

use super::parameters::{BucketPath, NAME_BYTES_MAX, NoPreconditions, VersionQuery, validate_name_and_version};
use super::{range, views};
use crate::Recordings;
use crate::lifecycle::lock::LockChange;
use crate::metadata::SUBJECTS_MAX;
use crate::objects::{DeleteOutcome, ListPage, ListRequest, ListedVersion, NewObject, Precondition, resolve_version};
use crate::row::{Metadata, NULL_VERSION_ID};
use crate::types::{
    NewRecording, RECORDING_BYTES_MAX, RecordingContent, RecordingDeletion, RecordingList, RecordingLockChange,
    RecordingSubjects, RecordingTags, RecordingView,
};
use api::extract::{Json, NoQuery, Query, State};
use api::list::parse_page;
use api::page::PageSealer;
use api::response::{empty, json};
use api::types::Requester;
use api::{ApiResult, Problem};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, StatusCode};
use identity::Action;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

const DELIMITER_BYTES_MAX: usize = 16;

pub(super) fn router() -> OpenApiRouter<Arc<Recordings>> {
    OpenApiRouter::new()
        .routes(routes!(put_recording, list_recordings))
        .routes(routes!(get_recording, delete_recording))
        .routes(routes!(recording_content))
        .routes(routes!(lock_recording))
        .routes(routes!(tag_recording))
        .routes(routes!(add_recording_subjects))
}

/// The parameters of a list of recordings.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ListQuery {
    /// Return only names that begin with this.
    #[param(max_length = 1024)]
    prefix: Option<String>,
    /// Return the names that have this after the prefix, such as `/`, only as their common `prefixes`.
    #[param(min_length = 1, max_length = 16)]
    delimiter: Option<String>,
    /// Return all versions and delete markers, also replaced ones, instead of the current versions.
    versions: Option<bool>,
    /// The highest number of recordings and prefixes to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page. All other parameters must be the same.
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

/// The parameters of a deletion.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct DeleteQuery {
    /// The recording's name, which is its key in S3.
    #[param(min_length = 1, max_length = 1024)]
    name: String,
    /// The id of the version or delete marker to remove for good.
    #[param(pattern = "^(null|[0-9A-Fa-f]{32})$")]
    version: Option<String>,
    /// Whether a custodian ignores a governance retention of that version.
    bypass: Option<bool>,
}

/// The parameters of a range of a recording.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ContentQuery {
    /// The recording's name, which is its key in S3.
    #[param(min_length = 1, max_length = 1024)]
    name: String,
    /// The id of a version. Default: the current one.
    #[param(pattern = "^(null|[0-9A-Fa-f]{32})$")]
    version: Option<String>,
    /// The position of the first byte. Default: 0.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    offset: Option<u64>,
    /// The highest number of bytes to return: 1 to 1,048,576, which is the default.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 1048576)]
    length: Option<u64>,
}

/// Store a small recording
///
/// Larger ones travel over S3. After a `503` it may have been stored.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/buckets/{bucket}/recordings", tag = "recordings",
    request_body = NewRecording, params(BucketPath), responses((status = 201, body = RecordingView)))]
async fn put_recording(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    _: NoQuery,
    _: NoPreconditions,
    request: Json<NewRecording>,
) -> ApiResult<Response> {
    let NewRecording { name, content, content_type, metadata: user, lock } = request.value;
    validate_name_and_version(&name, None)?;
    let bytes = STANDARD.decode(content).map_err(|_| Problem::invalid("content", "expected base64"))?;
    if bytes.len() as u64 > RECORDING_BYTES_MAX {
        return Err(Problem::invalid("content", "at most 1 MiB: upload larger recordings over S3"));
    }
    let object = NewObject {
        name,
        metadata: validate_metadata(content_type, user)?,
        lock: views::to_lock(lock),
        checksum: None,
    };
    let bucket = path.authorize(&recordings, &requester, Action::RecordWrite).await?;
    recordings.check_object(&bucket, &object)?;
    let mut writer = recordings.open_writer(&bucket, Some(bytes.len() as u64)).await?;
    writer.write(&bytes).await?;
    let version = recordings.put_object(&requester, &bucket, object, &Precondition::Unconditional, writer).await?;
    json(
        StatusCode::CREATED,
        &views::recording_view(&recordings.node, &ListedVersion { version, is_latest: true, is_replaced: false }),
    )
}

/// List the recordings of a bucket, by name
#[utoipa::path(get, path = "/v1/tenants/{tenant}/buckets/{bucket}/recordings", tag = "recordings",
    params(BucketPath, ListQuery), responses((status = 200, body = RecordingList)))]
async fn list_recordings(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    Query(query): Query<ListQuery>,
) -> ApiResult<Response> {
    let prefix = query.prefix.unwrap_or_default();
    let delimiter = query.delimiter;
    if prefix.len() > NAME_BYTES_MAX {
        return Err(Problem::invalid("prefix", format!("at most {NAME_BYTES_MAX} bytes")));
    }
    if delimiter.as_ref().is_some_and(|delimiter| !(1..=DELIMITER_BYTES_MAX).contains(&delimiter.len())) {
        return Err(Problem::invalid("delimiter", format!("1 to {DELIMITER_BYTES_MAX} bytes")));
    }
    let has_versions = query.versions == Some(true);
    let route = if has_versions { "recordings/versions" } else { "recordings" };
    let parameters = [Some(path.bucket.as_str()), Some(prefix.as_str()), delimiter.as_deref()];
    let seal = PageSealer::new(recordings.node.page_secrets(), &requester.session, route, &parameters);
    let paging = parse_page(&seal, query.limit, query.page_token.as_deref())?;
    // A position is `ID:NAME`, without an id unless the page ended among the versions of a name.
    let position = paging.after.as_deref().and_then(|position| position.split_once(':'));
    let after = position.map(|(_, name)| name.to_owned());
    let after_id = position.map(|(id, _)| id.to_owned()).filter(|id| !id.is_empty());
    let request = ListRequest { prefix, delimiter, after, after_id, limit: paging.limit };
    let bucket = path.authorize(&recordings, &requester, Action::RecordRead).await?;
    let result = if has_versions {
        recordings.list_versions(&requester, &bucket, &request, true).await?
    } else {
        let ListPage { items, prefixes, next } = recordings.list_objects(&requester, &bucket, &request).await?;
        let items =
            items.into_iter().map(|version| ListedVersion { version, is_latest: true, is_replaced: false }).collect();
        ListPage { items, prefixes, next }
    };
    let entries = result.items.iter().map(|listed| views::recording_view(&recordings.node, listed)).collect();
    let next = result.next.map(|(name, id)| seal.seal(&format!("{}:{name}", id.unwrap_or_default())));
    json(StatusCode::OK, &RecordingList { recordings: entries, prefixes: result.prefixes, next })
}

/// Get the metadata and the lock of a recording
#[utoipa::path(get, path = "/v1/tenants/{tenant}/buckets/{bucket}/recording", tag = "recordings",
    params(BucketPath, VersionQuery), responses((status = 200, body = RecordingView)))]
async fn get_recording(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    Query(query): Query<VersionQuery>,
) -> ApiResult<Response> {
    let (name, id) = query.validate()?;
    let bucket = path.authorize(&recordings, &requester, Action::RecordRead).await?;
    let version = recordings.find_version(&requester, &bucket, name, id).await?;
    let rows = recordings.bucket_rows(&bucket, Action::RecordRead)?;
    let is_latest =
        id.is_none() || resolve_version(&rows, name, None).await?.is_some_and(|newest| newest.id == version.id);
    let may_be_replaced = version.is_null && !is_latest;
    let is_replaced = may_be_replaced
        && resolve_version(&rows, name, Some(NULL_VERSION_ID)).await?.is_some_and(|newest| newest.id != version.id);
    recordings.audit_view(&requester, &bucket, &version).await?;
    json(StatusCode::OK, &views::recording_view(&recordings.node, &ListedVersion { version, is_latest, is_replaced }))
}

/// Delete a recording, or purge one of its versions
///
/// Without `version`, a bucket with versioning gets a delete marker. With it, that version is removed for good, unless
/// a hold or a retention keeps it. It is no error if there is nothing to delete.
#[utoipa::path(delete, path = "/v1/tenants/{tenant}/buckets/{bucket}/recording", tag = "recordings",
    params(BucketPath, DeleteQuery), responses((status = 200, body = RecordingDeletion)))]
async fn delete_recording(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    Query(query): Query<DeleteQuery>,
    headers: HeaderMap,
) -> ApiResult<Response> {
    if headers.keys().any(|name| name.as_str().starts_with("if-")) {
        return Err(Problem::invalid("If-Match", "deletions have no conditions: delete a version by its id"));
    }
    let (name, id) = validate_name_and_version(&query.name, query.version.as_deref())?;
    let bucket = path.authorize(&recordings, &requester, Action::RecordDelete).await?;
    let DeleteOutcome { version_id, is_marker } = match id {
        Some(id) => recordings.purge_version(&requester, &bucket, name, id, query.bypass == Some(true)).await?,
        None => recordings.delete_object(&requester, &bucket, name).await?,
    };
    json(StatusCode::OK, &RecordingDeletion { version_id, marker: is_marker })
}

/// Read a range of a recording
///
/// The listen is in the audit log before the response. A range beyond the end is empty.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/buckets/{bucket}/recording/content", tag = "recordings",
    params(BucketPath, ContentQuery), responses((status = 200, body = RecordingContent)))]
async fn recording_content(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    Query(query): Query<ContentQuery>,
) -> ApiResult<Response> {
    let (name, id) = validate_name_and_version(&query.name, query.version.as_deref())?;
    let length = query.length.unwrap_or(RECORDING_BYTES_MAX);
    if !(1..=RECORDING_BYTES_MAX).contains(&length) {
        return Err(Problem::invalid("length", format!("1 to {RECORDING_BYTES_MAX}, not {length}")));
    }
    let bucket = path.authorize(&recordings, &requester, Action::RecordRead).await?;
    let version = recordings.find_version(&requester, &bucket, name, id).await?;
    let size = views::size(&version);
    let offset = query.offset.unwrap_or(0).min(size);
    let download = recordings.listen(&requester, &bucket, &version, offset..size.min(offset + length), "api").await?;
    let content = STANDARD.encode(range::read_to_end(download).await?);
    json(StatusCode::OK, &RecordingContent { id: version.id.to_string(), size, offset, content })
}

/// Change the retention or the legal hold of a version
///
/// The tenant's home region decides it. Every writer of the bucket can tighten a lock; only a custodian can loosen one.
#[utoipa::path(put, path = "/v1/tenants/{tenant}/buckets/{bucket}/recording/lock", tag = "recordings",
    request_body = RecordingLockChange, params(BucketPath, VersionQuery), responses((status = 204)))]
async fn lock_recording(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    Query(query): Query<VersionQuery>,
    _: NoPreconditions,
    request: Json<RecordingLockChange>,
) -> ApiResult<Response> {
    let version = query.validate()?;
    let RecordingLockChange { hold, retention, remove_retention, bypass } = request.value;
    let change = match (hold, retention, remove_retention) {
        (Some(is_held), None, false) => LockChange::Hold(is_held),
        (None, Some(retention), false) => LockChange::Retain(Some(views::to_retention(retention))),
        (None, None, true) => LockChange::Retain(None),
        _ => return Err(Problem::invalid("body", "give exactly one of hold, retention and remove_retention")),
    };
    let bucket = path.authorize(&recordings, &requester, Action::RecordWrite).await?;
    recordings.change_lock(&requester, &bucket, version, change, bypass).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Replace the tags of a version
///
/// The tenant's home region decides it.
#[utoipa::path(put, path = "/v1/tenants/{tenant}/buckets/{bucket}/recording/tags", tag = "recordings",
    request_body = RecordingTags, params(BucketPath, VersionQuery), responses((status = 204)))]
async fn tag_recording(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    Query(query): Query<VersionQuery>,
    _: NoPreconditions,
    request: Json<RecordingTags>,
) -> ApiResult<Response> {
    let version = query.validate()?;
    let bucket = path.authorize(&recordings, &requester, Action::RecordWrite).await?;
    recordings.set_tags(&requester, &bucket, version, request.value.tags).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Add subjects to a version
///
/// The version keeps its id, its age and its lock. The tenant's home region decides it.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/buckets/{bucket}/recording/subjects", tag = "recordings",
    request_body = RecordingSubjects, params(BucketPath, VersionQuery), responses((status = 204)))]
async fn add_recording_subjects(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    Query(query): Query<VersionQuery>,
    _: NoPreconditions,
    request: Json<RecordingSubjects>,
) -> ApiResult<Response> {
    let version = query.validate()?;
    let subjects = request.value.subjects;
    let is_invalid = |subject: &String| {
        subject.trim().is_empty() || subject.contains(|character: char| character == ',' || character.is_control())
    };
    if !(1..=SUBJECTS_MAX).contains(&subjects.len()) || subjects.iter().any(is_invalid) {
        return Err(Problem::invalid("subjects", "1 to 16 people, each without commas and control characters"));
    }
    let bucket = path.authorize(&recordings, &requester, Action::RecordWrite).await?;
    recordings.add_subjects(&requester, &bucket, version, subjects).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Returns the metadata of an upload if S3 can send all of it as headers.
fn validate_metadata(content_type: Option<String>, user: BTreeMap<String, String>) -> ApiResult<Metadata> {
    if content_type.as_ref().is_some_and(|text| !text.bytes().all(|byte| (b' '..=b'~').contains(&byte))) {
        return Err(Problem::invalid("content_type", "expected visible ASCII, such as audio/wav"));
    }
    let is_name_byte = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.".contains(&byte);
    for (name, value) in &user {
        if name.is_empty() || !name.bytes().all(is_name_byte) || value.contains(char::is_control) {
            let message = "a name consists of a-z, 0-9, '-', '_' and '.', and a value has no control characters";
            return Err(Problem::invalid("metadata", message));
        }
    }
    let headers = content_type.into_iter().map(|text| (views::CONTENT_TYPE.to_owned(), text)).collect();
    Ok(Metadata { headers, user })
}
