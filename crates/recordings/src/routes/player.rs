//! Links for media players, which seek with ranges and cannot send a bearer token.
//!
//! A link's *ticket* names one version and the session that asked for it. Each use acts as that session, so its
//! address, end and rights are checked again. The bytes come from the console's origin, and must never run there.

use super::parameters::{BucketPath, VersionQuery};
use super::range::{self, RESPONSE_BYTES_MAX, RequestedRange};
use super::views;
use crate::Recordings;
use crate::row::Row;
use crate::types::RecordingLink;
use api::extract::{NoQuery, Path, Query, SignedCaller, State};
use api::openapi::parameters::Octets;
use api::response::{empty, header_value, json, raw};
use api::types::Requester;
use api::{ApiResult, Problem};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use blobs::Id;
use bytes::Bytes;
use futures::TryStreamExt as _;
use http::header::{ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_RANGE, CONTENT_SECURITY_POLICY, RANGE};
use http::{HeaderMap, HeaderValue, StatusCode};
use identity::Action;
use keyring::{MacKey, Tag};
use model::codec::{decode, encode};
use model::duration::HOUR_MS;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

const TICKET_TTL_MS: u64 = 12 * HOUR_MS;
/// The media types that are sent as they were uploaded. No browser runs a script in them; a playlist is none of them.
const PLAYABLE_TYPES: [&str; 20] = [
    "audio/aac",
    "audio/basic",
    "audio/flac",
    "audio/mp3",
    "audio/mp4",
    "audio/mpeg",
    "audio/ogg",
    "audio/opus",
    "audio/vnd.wave",
    "audio/wav",
    "audio/wave",
    "audio/webm",
    "audio/x-flac",
    "audio/x-m4a",
    "audio/x-wav",
    "audio/x-wave",
    "video/mp4",
    "video/ogg",
    "video/quicktime",
    "video/webm",
];
/// Gives the content no origin, scripts or requests, should a browser show it as a page.
const SANDBOX_CSP: &str = "sandbox; default-src 'none'; frame-ancestors 'none'";

/// A browser's player requests the bytes again, which it cannot do without its origin.
pub const PLAYER_CSP: &str = "sandbox allow-same-origin; default-src 'none'; media-src 'self'";

/// Returns a media type without its parameters, if it is one of sound or video.
pub fn playable_type(media_type: &str) -> Option<&'static str> {
    // Of a list of types, browsers take the last.
    let essence = media_type.split(';').next().filter(|_| !media_type.contains(','))?.trim();
    let known = PLAYABLE_TYPES.into_iter().find(|known| known.eq_ignore_ascii_case(essence))?;
    // A browser saves the other spellings, such as that of FreeSWITCH, instead of playing them.
    Some(if known.ends_with("wave") { "audio/wav" } else { known })
}

pub(super) fn router() -> OpenApiRouter<Arc<Recordings>> {
    OpenApiRouter::new().routes(routes!(link_recording)).routes(routes!(listen))
}

/// The ticket in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[allow(dead_code, reason = "only its description is used")]
struct TicketDoc {
    /// The last part of a link's `url`.
    ticket: String,
}

/// The range of a request.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "only its description is used")]
struct RangeDoc {
    /// One range of bytes.
    #[param(rename = "Range", required = false, example = "bytes=0-")]
    range: String,
}

/// The signed part of a ticket. It has no name of a recording, because proxies log paths.
#[derive(Serialize, Deserialize)]
struct TicketClaims {
    /// The id of the session's key for tickets.
    key: String,
    bucket: String,
    version: Id,
    expires_ms: u64,
}

impl TicketClaims {
    fn sign(&self, secret: &str) -> String {
        let signed = encode(self);
        let tag = MacKey::from_bytes(secret.as_bytes()).sign(&signed);
        format!("{}.{}", URL_SAFE_NO_PAD.encode(&signed), URL_SAFE_NO_PAD.encode(tag.as_bytes()))
    }

    /// Returns the claims of an authentic ticket, also of an expired one.
    fn verify(ticket: &str, lookup_secret: impl FnOnce(&str) -> Option<String>) -> Option<Self> {
        let (signed, tag) = ticket.split_once('.')?;
        let signed = URL_SAFE_NO_PAD.decode(signed).ok()?;
        let tag = Tag::from_slice(&URL_SAFE_NO_PAD.decode(tag).ok()?).ok()?;
        let claims: Self = decode(&signed).ok()?;
        MacKey::from_bytes(lookup_secret(&claims.key)?.as_bytes()).verify(&signed, &tag).ok()?;
        Some(claims)
    }
}

/// Create a link by which a media player reads a version
///
/// The link acts as this session for 12 hours, where and while the session works. Creating it is not a listen.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/buckets/{bucket}/recording/links", tag = "recordings",
    params(BucketPath, VersionQuery), responses((status = 201, body = RecordingLink)))]
async fn link_recording(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    Query(query): Query<VersionQuery>,
) -> ApiResult<Response> {
    let (name, id) = query.validate()?;
    let bucket = path.authorize(&recordings, &requester, Action::RecordRead).await?;
    let version = recordings.find_version(&requester, &bucket, name, id).await?;
    recordings.audit_view(&requester, &bucket, &version).await?;
    let (key, secret) = recordings.node.ticket_credentials(&requester.session)?;
    let expires_ms = recordings.node.world.clock.wall_ms() + TICKET_TTL_MS;
    let ticket = TicketClaims { key, bucket: bucket.name, version: version.id, expires_ms }.sign(&secret);
    json(StatusCode::CREATED, &RecordingLink { url: format!("/v1/listen/{ticket}"), expires_ms })
}

/// Read the bytes of a recording through a link
///
/// Each request is a listen in the audit log. A range of more than 2 MiB is shortened.
/// Content other than sound and video is sent as an attachment.
#[utoipa::path(get, path = "/v1/listen/{ticket}", tag = "recordings", security(()),
    params(TicketDoc, RangeDoc),
    responses(
        (status = 200, body = inline(Octets), content_type = "application/octet-stream"),
        (status = 206, body = inline(Octets), content_type = "application/octet-stream"),
        (status = 416, description = "The range begins after the end, which `Content-Range` names."),
    ))]
async fn listen(
    recordings: State<Recordings>,
    signer: SignedCaller,
    Path(ticket): Path<String>,
    _: NoQuery,
    headers: HeaderMap,
) -> ApiResult<Response> {
    let claims =
        TicketClaims::verify(&ticket, |key| recordings.node.ticket_secret(key)).ok_or(Problem::not_found("link"))?;
    if recordings.node.world.clock.wall_ms() >= claims.expires_ms {
        return Err(Problem::forbidden("the link has expired: create another"));
    }
    let requester = signer.authenticate(claims.key).await?;
    let bucket = recordings.authorize_bucket(&requester, Action::RecordRead, &claims.bucket).await?;
    let stored = recordings.bucket_rows(&bucket, Action::RecordRead)?.get(claims.version).await?;
    let Some(Row::Version(linked)) = stored.map(|stored| stored.row) else {
        return Err(Problem::not_found("recording"));
    };
    // The name may have been restricted since the link was created.
    let id = linked.id.to_string();
    let version = recordings.find_version(&requester, &bucket, &linked.name, Some(id.as_str())).await?;
    let size = views::size(&version);
    let (status, range) =
        match RequestedRange::from_header(headers.get(RANGE).and_then(|value| value.to_str().ok()), size) {
            RequestedRange::Partial(range) => (StatusCode::PARTIAL_CONTENT, range),
            RequestedRange::Full => (StatusCode::OK, 0..size),
            RequestedRange::Unsatisfiable => {
                return with_content_range(empty(StatusCode::RANGE_NOT_SATISFIABLE), "*", size);
            }
        };
    let download = recordings.listen(&requester, &bucket, &version, range.clone(), "player").await?;
    if range.end - range.start > RESPONSE_BYTES_MAX {
        // A browser tab requests the whole file first. After an error, the response ends short of its length.
        let node = Arc::clone(&recordings.node);
        let tenant = bucket.tenant.id;
        let throttled = download.and_then(move |bytes| {
            let node = Arc::clone(&node);
            async move {
                crate::objects::throttle(&node, tenant, bytes.len()).await;
                Ok(bytes)
            }
        });
        let mut response = sandboxed_response(status, views::content_type(&version), Bytes::new());
        response.headers_mut().insert(http::header::CONTENT_LENGTH, size.into());
        return Ok(response.map(|_| axum::body::Body::from_stream(throttled)));
    }
    let bytes = range::read_to_end(download).await?;
    let response = sandboxed_response(status, views::content_type(&version), bytes);
    if status == StatusCode::OK {
        return Ok(response);
    }
    with_content_range(response, &format!("{}-{}", range.start, range.end - 1), size)
}

fn with_content_range(mut response: Response, range: &str, size: u64) -> ApiResult<Response> {
    response.headers_mut().insert(CONTENT_RANGE, header_value(&format!("bytes {range}/{size}"))?);
    Ok(response)
}

/// Returns a response that a browser can play or save, but not run. The guard adds `nosniff` and `no-store`.
fn sandboxed_response(status: StatusCode, uploaded_type: Option<&str>, bytes: Bytes) -> Response {
    let playable = uploaded_type.and_then(|text| playable_type(text.split(';').next()?));
    let mut response = raw(status, playable.unwrap_or("application/octet-stream"), bytes);
    let headers = response.headers_mut();
    if playable.is_none() {
        headers.insert(CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    }
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    headers.insert(
        CONTENT_SECURITY_POLICY,
        HeaderValue::from_static(if playable.is_some() { PLAYER_CSP } else { SANDBOX_CSP }),
    );
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn tampered_playback_link_is_rejected(position: prop::sample::Index, replacement in "[ -~]") {
            let claims = TicketClaims { key: "k".into(), bucket: "calls".into(), version: Id([7; 16]), expires_ms: 1 << 40 };
            let ticket = claims.sign("secret");
            let mut changed = ticket.clone();
            let position = position.index(ticket.len());
            changed.replace_range(position..=position, &replacement);
            prop_assert_eq!(TicketClaims::verify(&changed, |_| Some("secret".into())).is_some(), changed == ticket);
            prop_assert!(TicketClaims::verify(&ticket, |_| Some("secret".into())).is_some());
            prop_assert!(TicketClaims::verify(&ticket, |_| Some("another".into())).is_none());
        }
    }
}
