//! The route that shows who has listened to a version, to the readers and the auditors of its bucket.

use super::parameters::{InBucket, VersionQuery, enter};
use super::{indexed, search};
use crate::Recordings;
use crate::objects::resolve;
use crate::rows::Rows;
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
    params(InBucket, VersionQuery), responses((status = 200, body = ListenList)))]
async fn recording_listens(
    topic: State<Recordings>,
    who: Requester,
    at: InBucket,
    Query(query): Query<VersionQuery>,
) -> ApiResult<Response> {
    let (name, id) = query.checked()?;
    let node = &*topic.node;
    let gate = ReleaseGate::open(node, &who);
    let rows = permitted_rows(&topic, &who, &at).await?;
    let live = if rows.table == ANY_TABLE { None } else { resolve(&rows, name, id).await? };
    let resource = |key: &str| Some(format!("tenants/{}/tables/{}/records/{key}", at.tenant, at.bucket));
    let live = live.filter(|version| version.content().is_some());
    let (heard, unsure) = if live.is_some() && id.is_some() {
        Default::default()
    } else {
        indexed::heard(
            &rows,
            (&at.bucket, may_audit(node, &who, &rows.tenant, ANY_TABLE)),
            name,
            id.and_then(crate::Id::parse),
        )
        .await
    };
    let Some((version, created_ms)) = live.map(|one| (one.id, one.created_ms)).or(heard.first().map(|id| (*id, 0)))
    else {
        let draft = topic.draft(&who, audit::Action::RecordingView, &rows, "*");
        node.write_audit(
            rows.tenant.id,
            AuditDraft { refused: Some("not found".into()), resource: resource("*"), ..draft },
        )
        .await?;
        if let Some(region) = unsure.first() {
            return Err(crate::Error::unavailable(format!(
                "region {region} is unreachable or still indexes its log: a purged version may have listens"
            ))
            .into());
        }
        return Err(Problem::not_found("recording"));
    };
    let mut draft = topic.draft(&who, audit::Action::RecordingView, &rows, &version.to_string());
    draft.resource = resource(&version.to_string());
    draft.values = Some((None, Some(serde_json::json!({"recording": {"shown": "listens"}}).to_string())));
    node.write_audit(rows.tenant.id, draft).await?;
    let mut list = search::listens(node, &rows.tenant, version, created_ms).await;
    list.versions = heard.iter().map(ToString::to_string).collect();
    for region in unsure {
        if !list.unreachable_regions.contains(&region) && !list.incomplete_regions.contains(&region) {
            list.incomplete_regions.push(region);
        }
    }
    gate.confirm().await?;
    json(StatusCode::OK, &list)
}

/// Returns the rows of a bucket that the session may audit or read.
async fn permitted_rows<'a>(topic: &'a Recordings, who: &Requester, at: &InBucket) -> ApiResult<Rows<'a>> {
    let node = &*topic.node;
    let tenant = enter(topic, who, &at.tenant).await?;
    let table = tenant.bucket(&at.bucket).map_or(ANY_TABLE, |bucket| bucket.id);
    if !may_audit(node, who, &tenant, table) {
        let bucket = topic.bucket(who, Action::RecordRead, &at.bucket).await?;
        return Ok(topic.rows(&bucket, Action::RecordRead)?);
    }
    node.check_residency(&tenant)?;
    let resource = format!("tenants/{}/tables/{}", at.tenant, at.bucket);
    node.authorize(who, Action::AuditRead, tenant.id, &resource).await?;
    Ok(Rows::new(node, tenant, table))
}

/// Returns whether the session may see a bucket's entries of the audit log with their values, which have the names.
fn may_audit(node: &Node, who: &Requester, tenant: &Tenant, table: TableId) -> bool {
    let capability = node.capability(&who.session);
    let covers = |grant: &Grant| grant.mask(table).allows(FIELD);
    let may = |action: Action| capability.permitting_grants(action, tenant.id).any(covers);
    may(Action::AuditRead) && may(Action::AuditValues)
}
