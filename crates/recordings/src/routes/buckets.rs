//! The routes for buckets.

use super::parameters::{BucketPath, require_own_tenant};
use super::views;
use crate::Recordings;
use crate::types::{BucketChanges, BucketList, BucketView, NewBucket, RecordingKeyRotation};
use api::extract::{Json, NoQuery, State, TenantPath};
use api::openapi::parameters::TenantDoc;
use api::response::{empty, json};
use api::types::Requester;
use api::{ApiResult, Problem};
use axum::response::Response;
use http::StatusCode;
use identity::Action;
use model::bucket::{BucketLimits, BucketSettings, DefaultRetention, Versioning};
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Recordings>> {
    OpenApiRouter::new()
        .routes(routes!(create_bucket, buckets))
        .routes(routes!(bucket, change_bucket, delete_bucket))
        .routes(routes!(rotate_recording_key))
}

/// Create a bucket
#[utoipa::path(post, path = "/v1/tenants/{tenant}/buckets", tag = "recordings", request_body = NewBucket,
    params(TenantDoc), responses((status = 201, body = BucketView)))]
async fn create_bucket(
    recordings: State<Recordings>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
    request: Json<NewBucket>,
) -> ApiResult<Response> {
    let NewBucket { name, versioning, object_lock, default_retention, remote_copies, longest_lock_days, move_out_days } =
        request.value;
    let limits = BucketLimits {
        longest_lock_days: longest_lock_days.filter(|days| *days > 0),
        move_out_days,
        ..BucketLimits::default()
    };
    let default_versioning = if object_lock { Versioning::Enabled } else { Versioning::Off };
    let settings = BucketSettings {
        versioning: versioning.map_or(default_versioning, Versioning::from),
        has_lock: object_lock,
        default_retention: default_retention.map(views::to_default_retention),
        remote_copies,
        ..BucketSettings::default()
    };
    let checked = settings.check(&BucketSettings::default()).and_then(|()| limits.check(&settings));
    checked.map_err(|reason| Problem::invalid("body", reason))?;
    require_own_tenant(&recordings, &requester, &tenant).await?;
    json(
        StatusCode::CREATED,
        &views::bucket_view(&recordings.create_bucket(&requester, &name, settings, limits).await?),
    )
}

/// List the buckets that the session may see
#[utoipa::path(get, path = "/v1/tenants/{tenant}/buckets", tag = "recordings", params(TenantDoc),
    responses((status = 200, body = BucketList)))]
async fn buckets(
    recordings: State<Recordings>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
) -> ApiResult<Response> {
    require_own_tenant(&recordings, &requester, &tenant).await?;
    let visible = recordings.list_buckets(&requester).await?;
    let has_quota = visible.first().is_some_and(|first| {
        recordings.quotas.quota(first.tenant.id).is_some() && recordings.node.check_residency(&first.tenant).is_ok()
    });
    let stored_bytes =
        if has_quota { recordings.quotas.stored_bytes(requester.session.tenant()).await.ok() } else { None };
    json(StatusCode::OK, &BucketList { stored_bytes, buckets: visible.iter().map(views::bucket_view).collect() })
}

/// Get a bucket
#[utoipa::path(get, path = "/v1/tenants/{tenant}/buckets/{bucket}", tag = "recordings", params(BucketPath),
    responses((status = 200, body = BucketView)))]
async fn bucket(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    _: NoQuery,
) -> ApiResult<Response> {
    let authorized = path.authorize(&recordings, &requester, Action::TableRead).await?;
    let resource = format!("tenants/{}/tables/{}", path.tenant, path.bucket);
    recordings.node.audit_view(&requester, &resource).await?;
    json(StatusCode::OK, &views::bucket_view(&authorized))
}

/// Change a bucket
#[utoipa::path(patch, path = "/v1/tenants/{tenant}/buckets/{bucket}", tag = "recordings", request_body = BucketChanges,
    params(BucketPath), responses((status = 200, body = BucketView)))]
async fn change_bucket(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    _: NoQuery,
    request: Json<BucketChanges>,
) -> ApiResult<Response> {
    let changes = request.value;
    if changes == BucketChanges::default() {
        return Err(Problem::invalid("body", "nothing to change"));
    }
    for (member, days) in [("longest_lock_days", changes.longest_lock_days), ("move_out_days", changes.move_out_days)] {
        if days > Some(36_500) {
            return Err(Problem::invalid(member, "must be at most 36,500"));
        }
    }
    if changes.remove_default_retention && changes.default_retention.is_some() {
        return Err(Problem::invalid("default_retention", "it cannot be both set and removed"));
    }
    if changes.remove_move_out && changes.move_out_days.is_some() {
        return Err(Problem::invalid("move_out_days", "it cannot be both set and removed"));
    }
    require_own_tenant(&recordings, &requester, &path.tenant).await?;
    let changed = recordings
        .configure_bucket(&requester, &path.bucket, move |settings, limits| apply_changes(changes, settings, limits))
        .await?;
    json(StatusCode::OK, &views::bucket_view(&changed))
}

/// Delete an empty bucket
///
/// It can be restored like a dropped table.
#[utoipa::path(delete, path = "/v1/tenants/{tenant}/buckets/{bucket}", tag = "recordings", params(BucketPath),
    responses((status = 204)))]
async fn delete_bucket(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    _: NoQuery,
) -> ApiResult<Response> {
    require_own_tenant(&recordings, &requester, &path.tenant).await?;
    recordings.delete_bucket(&requester, &path.bucket).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Rotate the tenant's key of recordings
///
/// The first request makes a new key. Further ones wrap the keys of existing recordings with it, and need all regions.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/recording-key", tag = "recordings",
    request_body = RecordingKeyRotation, params(TenantDoc), responses((status = 200, body = RecordingKeyRotation)))]
async fn rotate_recording_key(
    recordings: State<Recordings>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
    request: Json<RecordingKeyRotation>,
) -> ApiResult<Response> {
    require_own_tenant(&recordings, &requester, &tenant).await?;
    json(
        StatusCode::OK,
        &RecordingKeyRotation { resume: recordings.rotate_key(&requester, request.value.resume.as_deref()).await? },
    )
}

fn apply_changes(changes: BucketChanges, settings: &mut BucketSettings, limits: &mut BucketLimits) {
    limits.longest_lock_days = changes.longest_lock_days.or(limits.longest_lock_days).filter(|days| *days > 0);
    limits.move_out_days = changes.move_out_days.or(limits.move_out_days).filter(|_| !changes.remove_move_out);
    if let Some(rules) = changes.lifecycle {
        limits.lifecycle = rules.into_iter().map(views::to_lifecycle_rule).collect();
    }
    settings.versioning = changes.versioning.map_or(settings.versioning, Versioning::from);
    settings.has_lock = changes.object_lock.unwrap_or(settings.has_lock);
    let existing = settings.default_retention.filter(|_| !changes.remove_default_retention);
    // A retention in years is shown in days. If a client sends it back unchanged, keep the stored one, which includes
    // leap days.
    let is_different =
        |new: &DefaultRetention| existing.is_none_or(|existing| (existing.mode, existing.days) != (new.mode, new.days));
    settings.default_retention =
        changes.default_retention.map(views::to_default_retention).filter(is_different).or(existing);
    settings.remote_copies = changes.remote_copies.unwrap_or(settings.remote_copies);
}
