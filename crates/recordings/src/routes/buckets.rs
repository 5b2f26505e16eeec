//! The routes for buckets.

use super::parameters::{InBucket, enter};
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
    topic: State<Recordings>,
    who: Requester,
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
    let usual = if object_lock { Versioning::Enabled } else { Versioning::Off };
    let settings = BucketSettings {
        versioning: versioning.map_or(usual, Versioning::from),
        has_lock: object_lock,
        default_retention: default_retention.map(views::default_retention),
        remote_copies,
        ..BucketSettings::default()
    };
    let checked = settings.check(&BucketSettings::default()).and_then(|()| limits.check(&settings));
    checked.map_err(|reason| Problem::invalid("body", reason))?;
    enter(&topic, &who, &tenant).await?;
    json(StatusCode::CREATED, &views::bucket(&topic.create_bucket(&who, &name, settings, limits).await?))
}

/// List the buckets that the session may see
#[utoipa::path(get, path = "/v1/tenants/{tenant}/buckets", tag = "recordings", params(TenantDoc),
    responses((status = 200, body = BucketList)))]
async fn buckets(
    topic: State<Recordings>,
    who: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
) -> ApiResult<Response> {
    enter(&topic, &who, &tenant).await?;
    let visible = topic.buckets(&who).await?;
    let is_counted = visible.first().is_some_and(|one| {
        topic.quotas.quota(one.tenant.id).is_some() && topic.node.check_residency(&one.tenant).is_ok()
    });
    let stored_bytes = if is_counted { topic.quotas.stored_bytes(who.session.tenant()).await.ok() } else { None };
    json(StatusCode::OK, &BucketList { stored_bytes, buckets: visible.iter().map(views::bucket).collect() })
}

/// Get a bucket
#[utoipa::path(get, path = "/v1/tenants/{tenant}/buckets/{bucket}", tag = "recordings", params(InBucket),
    responses((status = 200, body = BucketView)))]
async fn bucket(topic: State<Recordings>, who: Requester, at: InBucket, _: NoQuery) -> ApiResult<Response> {
    let found = at.open(&topic, &who, Action::TableRead).await?;
    let resource = format!("tenants/{}/tables/{}", at.tenant, at.bucket);
    topic.node.audit_view(&who, &resource).await?;
    json(StatusCode::OK, &views::bucket(&found))
}

/// Change a bucket
#[utoipa::path(patch, path = "/v1/tenants/{tenant}/buckets/{bucket}", tag = "recordings", request_body = BucketChanges,
    params(InBucket), responses((status = 200, body = BucketView)))]
async fn change_bucket(
    topic: State<Recordings>,
    who: Requester,
    at: InBucket,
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
    enter(&topic, &who, &at.tenant).await?;
    let changed = topic.configure(&who, &at.bucket, move |settings, limits| apply(changes, settings, limits)).await?;
    json(StatusCode::OK, &views::bucket(&changed))
}

/// Delete an empty bucket
///
/// It can be restored like a dropped table.
#[utoipa::path(delete, path = "/v1/tenants/{tenant}/buckets/{bucket}", tag = "recordings", params(InBucket),
    responses((status = 204)))]
async fn delete_bucket(topic: State<Recordings>, who: Requester, at: InBucket, _: NoQuery) -> ApiResult<Response> {
    enter(&topic, &who, &at.tenant).await?;
    topic.delete_bucket(&who, &at.bucket).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Rotate the tenant's key of recordings
///
/// The first request makes a new key. Further ones wrap the keys of existing recordings with it, and need all regions.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/recording-key", tag = "recordings",
    request_body = RecordingKeyRotation, params(TenantDoc), responses((status = 200, body = RecordingKeyRotation)))]
async fn rotate_recording_key(
    topic: State<Recordings>,
    who: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
    request: Json<RecordingKeyRotation>,
) -> ApiResult<Response> {
    enter(&topic, &who, &tenant).await?;
    json(
        StatusCode::OK,
        &RecordingKeyRotation { resume: topic.rotate_key(&who, request.value.resume.as_deref()).await? },
    )
}

fn apply(changes: BucketChanges, settings: &mut BucketSettings, limits: &mut BucketLimits) {
    limits.longest_lock_days = changes.longest_lock_days.or(limits.longest_lock_days).filter(|days| *days > 0);
    limits.move_out_days = changes.move_out_days.or(limits.move_out_days).filter(|_| !changes.remove_move_out);
    if let Some(rules) = changes.lifecycle {
        limits.lifecycle = rules.into_iter().map(views::rule).collect();
    }
    settings.versioning = changes.versioning.map_or(settings.versioning, Versioning::from);
    settings.has_lock = changes.object_lock.unwrap_or(settings.has_lock);
    let kept = settings.default_retention.filter(|_| !changes.remove_default_retention);
    // One in years is shown in days, and would lose its leap days if it were sent back.
    let is_other = |new: &DefaultRetention| kept.is_none_or(|kept| (kept.mode, kept.days) != (new.mode, new.days));
    settings.default_retention = changes.default_retention.map(views::default_retention).filter(is_other).or(kept);
    settings.remote_copies = changes.remote_copies.unwrap_or(settings.remote_copies);
}
