//! The route that shows who has listened to a version, to the readers and the auditors of its bucket.

use super::parameters::{BucketPath, VersionQuery, require_own_tenant};
use super::{listen_index, search};
use crate::Recordings;
use crate::objects::resolve_version;
use crate::rows::BucketRows;
use crate::types::ListenList;
use api::extract::{Query, State};
use api::response::json;
use api::types::Requester;
use api::{ApiResult, Problem};
use axum::response::Response;
use http::StatusCode;
use identity::{Action, Grant};
use machine::draft::AuditDraft;
use model::bucket::FIELD;
use model::{TableId, Tenant};
use replica::Node;
use replica::release::ReleaseGate;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// Stands for a deleted bucket: only a grant on all tables covers it.
const ANY_TABLE: TableId = TableId::new(u32::MAX);

pub(super) fn router() -> OpenApiRouter<Arc<Recordings>> {
    OpenApiRouter::new().routes(routes!(recording_listens))
}

/// List the listens to a version
///
/// They come from the audit logs of all regions of the tenant. Readers and auditors of the bucket may see them.
/// Without a current version of the name, it shows one of the others that have listens, which may be purged.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/buckets/{bucket}/recording/listens", tag = "recordings",
    params(BucketPath, VersionQuery), responses((status = 200, body = ListenList)))]
async fn recording_listens(
    recordings: State<Recordings>,
    requester: Requester,
    path: BucketPath,
    Query(query): Query<VersionQuery>,
) -> ApiResult<Response> {
    let (name, id) = query.validate()?;
    let node = &*recordings.node;
    let gate = ReleaseGate::open(node, &requester);
    let rows = permitted_rows(&recordings, &requester, &path).await?;
    let live = if rows.table == ANY_TABLE { None } else { resolve_version(&rows, name, id).await? };
    let resource = |key: &str| Some(format!("tenants/{}/tables/{}/records/{key}", path.tenant, path.bucket));
    let live = live.filter(|version| version.content().is_some());
    let (listened, incomplete_regions) = if live.is_some() && id.is_some() {
        Default::default()
    } else {
        listen_index::listened_versions(
            &rows,
            (&path.bucket, may_audit(node, &requester, &rows.tenant, ANY_TABLE)),
            name,
            id.and_then(crate::Id::parse),
        )
        .await
    };
    let Some((version, created_ms)) =
        live.map(|current| (current.id, current.created_ms)).or(listened.first().map(|id| (*id, 0)))
    else {
        let draft = recordings.audit_draft(&requester, audit::Action::RecordingView, &rows, "*");
        node.write_audit(
            rows.tenant.id,
            AuditDraft { refused: Some("not found".into()), resource: resource("*"), ..draft },
        )
        .await?;
        if let Some(region) = incomplete_regions.first() {
            return Err(crate::Error::unavailable(format!(
                "region {region} is unreachable or still indexes its log: a purged version may have listens"
            ))
            .into());
        }
        return Err(Problem::not_found("recording"));
    };
    let mut draft = recordings.audit_draft(&requester, audit::Action::RecordingView, &rows, &version.to_string());
    draft.resource = resource(&version.to_string());
    draft.values = Some((None, Some(serde_json::json!({"recording": {"shown": "listens"}}).to_string())));
    node.write_audit(rows.tenant.id, draft).await?;
    let mut list = search::find_listens(node, &rows.tenant, version, created_ms).await;
    list.versions = listened.iter().map(ToString::to_string).collect();
    for region in incomplete_regions {
        if !list.unreachable_regions.contains(&region) && !list.incomplete_regions.contains(&region) {
            list.incomplete_regions.push(region);
        }
    }
    gate.confirm().await?;
    json(StatusCode::OK, &list)
}

/// Returns the rows of a bucket that the session may audit or read.
async fn permitted_rows<'a>(
    recordings: &'a Recordings,
    requester: &Requester,
    path: &BucketPath,
) -> ApiResult<BucketRows<'a>> {
    let node = &*recordings.node;
    let tenant = require_own_tenant(recordings, requester, &path.tenant).await?;
    let table = tenant.bucket(&path.bucket).map_or(ANY_TABLE, |bucket| bucket.id);
    if !may_audit(node, requester, &tenant, table) {
        let bucket = recordings.authorize_bucket(requester, Action::RecordRead, &path.bucket).await?;
        return Ok(recordings.bucket_rows(&bucket, Action::RecordRead)?);
    }
    node.check_residency(&tenant)?;
    let resource = format!("tenants/{}/tables/{}", path.tenant, path.bucket);
    node.authorize(requester, Action::AuditRead, tenant.id, &resource).await?;
    Ok(BucketRows::new(node, tenant, table))
}

/// Returns whether the session may see a bucket's entries of the audit log with their values, which have the names.
fn may_audit(node: &Node, requester: &Requester, tenant: &Tenant, table: TableId) -> bool {
    let capability = node.capability(&requester.session);
    let covers = |grant: &Grant| grant.mask(table).allows(FIELD);
    let is_permitted = |action: Action| capability.permitting_grants(action, tenant.id).any(covers);
    is_permitted(Action::AuditRead) && is_permitted(Action::AuditValues)
}
