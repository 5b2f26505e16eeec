//! The route by which `holdfast restore` sends recordings. Its body is a stream, so any node serves it itself.

use super::parameters::{InBucket, Unconditional, enter};
use crate::types::RestoreProgress;
use crate::{Error, Recordings};
use api::extract::{NoQuery, State};
use api::limit::STALL_TIME_MAX;
use api::response::json;
use api::types::Who;
use api::{ApiResult, Problem};
use axum::body::Body;
use axum::response::Response;
use bytes::BytesMut;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The size limit of the description. One of 10,000 parts has a quarter of it.
const HEAD_BYTES_MAX: usize = 1 << 20;

pub(super) fn router() -> OpenApiRouter<Arc<Recordings>> {
    OpenApiRouter::new().routes(routes!(restore_recording))
}

/// Restore a recording from a backup
///
/// `holdfast restore` sends this: the length of a version's description in four bytes, the description as backups store
/// it, and the bytes of at most one part. It is safe to repeat.
#[utoipa::path(put, path = "/v1/restores/{tenant}/{bucket}", tag = "recordings", params(InBucket),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = 200, body = RestoreProgress)))]
async fn restore_recording(
    topic: State<Recordings>,
    who: Who,
    at: InBucket,
    _: NoQuery,
    _: Unconditional,
    body: Body,
) -> ApiResult<Response> {
    enter(&topic, &who, &at.tenant).await?;
    let (bucket, traffic) = (topic.bucket_to_restore(&who, &at.bucket).await?, &who.caller.traffic);
    let mut pieces = Box::pin(
        stream::try_unfold(body.into_data_stream(), |mut body| async move {
            let next = tokio::time::timeout(STALL_TIME_MAX, body.try_next()).await.ok().and_then(Result::ok);
            let next = next.ok_or_else(|| Error::Invalid("the body has stalled, or was cut off".into()))?;
            Ok::<_, Error>(next.inspect(|piece| traffic.add(piece.len() as u64)).map(|piece| (piece, body)))
        })
        .fuse(),
    );
    let (mut read, malformed) = (BytesMut::new(), || Problem::malformed("the body is not one of `holdfast restore`"));
    let head = loop {
        match read.first_chunk().map(|length| u32::from_be_bytes(*length) as usize) {
            Some(HEAD_BYTES_MAX..) => return Err(malformed()),
            Some(length) if read.len() >= 4 + length => break read.split_to(4 + length),
            _ => read.extend_from_slice(&pieces.try_next().await?.ok_or_else(malformed)?),
        }
    };
    let step = model::codec::decode(&head[4..]).map_err(|_| malformed())?;
    json(StatusCode::OK, &topic.restore(&who, &bucket, step, stream::iter([Ok(read.freeze())]).chain(pieces)).await?)
}
