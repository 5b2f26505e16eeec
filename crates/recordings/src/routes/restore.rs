//! The routes by which `holdfast restore` sends files. Their bodies are streams, so any node serves them itself.
//!
//! Invariant: every request is safe to repeat, so an interrupted restore can be run again.

use super::parameters::{BucketPath, NoPreconditions, require_own_tenant};
use crate::types::{LostEventFiles, RestoreProgress};
use crate::{Error, Recordings};
use api::extract::{NoQuery, Path, State};
use api::limit::STALL_TIME_MAX;
use api::response::json;
use api::types::Requester;
use api::{ApiResult, Problem};
use axum::body::Body;
use axum::response::Response;
use blobs::Id;
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The size limit of a version's description. A version with 10,000 parts needs a quarter of this.
const DESCRIPTION_BYTES_MAX: usize = 1 << 20;

pub(super) fn router() -> OpenApiRouter<Arc<Recordings>> {
    OpenApiRouter::new()
        .routes(routes!(restore_recording))
        .routes(routes!(list_lost_event_files))
        .routes(routes!(restore_event_file))
}

fn body_chunks(requester: &Requester, body: Body) -> impl Stream<Item = crate::Result<Bytes>> + Unpin {
    let traffic = &requester.caller.traffic;
    Box::pin(
        stream::try_unfold(body.into_data_stream(), move |mut body| async move {
            let next = tokio::time::timeout(STALL_TIME_MAX, body.try_next()).await.ok().and_then(Result::ok);
            let next = next.ok_or_else(|| Error::Invalid("the body has stalled, or was cut off".into()))?;
            Ok(next.inspect(|chunk| traffic.add(chunk.len() as u64)).map(|chunk| (chunk, body)))
        })
        .fuse(),
    )
}

/// Restore a recording from a backup
///
/// `holdfast restore` sends this: the length of a version's description in four bytes, the description as backups store
/// it, and the bytes of at most one part. It is safe to repeat.
#[utoipa::path(put, path = "/v1/restores/{tenant}/{bucket}", tag = "recordings", params(BucketPath),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = 200, body = RestoreProgress)))]
async fn restore_recording(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    _: NoQuery,
    _: NoPreconditions,
    body: Body,
) -> ApiResult<Response> {
    require_own_tenant(&recordings, &requester, &path.tenant).await?;
    let bucket = recordings.authorize_restore(&requester, &path.bucket).await?;
    let mut chunks = body_chunks(&requester, body);
    let mut buffer = BytesMut::new();
    let malformed = || Problem::malformed("the body is not in the format that `holdfast restore` sends");
    let description = loop {
        match buffer.first_chunk().map(|length| u32::from_be_bytes(*length) as usize) {
            Some(DESCRIPTION_BYTES_MAX..) => return Err(malformed()),
            Some(length) if buffer.len() >= 4 + length => break buffer.split_to(4 + length),
            _ => buffer.extend_from_slice(&chunks.try_next().await?.ok_or_else(malformed)?),
        }
    };
    let step = model::codec::decode(&description[4..]).map_err(|_| malformed())?;
    json(
        StatusCode::OK,
        &recordings
            .restore_version(&requester, &bucket, step, stream::iter([Ok(buffer.freeze())]).chain(chunks))
            .await?,
    )
}

/// List lost files of events
///
/// The files of the archive in this node's region of which no intact copy is known, also those whose loss was accepted.
#[utoipa::path(get, path = "/v1/restores/events", tag = "recordings", responses((status = 200, body = LostEventFiles)))]
async fn list_lost_event_files(recordings: State<Recordings>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &recordings.lost_event_files(&requester).await?)
}

/// Restore a file of events from a backup
///
/// `holdfast restore events` sends the encrypted file, which must have the hash in its row. It is safe to repeat.
#[utoipa::path(put, path = "/v1/restores/events/{file}/content", tag = "recordings",
    params(("file" = String, Path, description = "The file's id.", pattern = "^[0-9A-Fa-f]{32}$")),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = 200, body = RestoreProgress)))]
async fn restore_event_file(
    recordings: State<Recordings>,
    requester: Requester,
    Path(file): Path<String>,
    _: NoQuery,
    _: NoPreconditions,
    body: Body,
) -> ApiResult<Response> {
    let id = Id::parse(&file).ok_or(Problem::not_found("file"))?;
    let state = recordings.restore_event_file(&requester, id, body_chunks(&requester, body)).await?;
    json(StatusCode::OK, &RestoreProgress { state, wanted: Vec::new() })
}
