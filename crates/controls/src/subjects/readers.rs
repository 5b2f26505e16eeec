//! Lists the accounts that have read the records and recordings of a request, from the audit logs of all regions.
//!
//! Entries stay in the log that got them, so each group that has ever had the tenant is searched, a page at a time.

mod search;
mod targets;

pub(super) use search::register_calls;

use super::{Subjects, entry};
use crate::types::{SubjectReader, SubjectReaders, UnsearchedLog};
use api::extract::{IdPath, Query, State};
use api::openapi::parameters::IdDoc;
use api::page::PageSealer;
use api::response::json;
use api::types::Requester;
use api::{ApiResult, Problem};
use axum::response::Response;
use futures::future::join_all;
use http::StatusCode;
use identity::Action;
use model::register::RegisterEntry;
use model::{GroupId, RegionId, Tenant};
use replica::Node;
use replica::release::ReleaseGate;
use replica::release::entries::can_read_all_tables;
use search::ReaderSearch;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use targets::SearchTargets;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The time after which a region counts as unreachable, whichever of its nodes are still to be tried.
const REGION_TIMEOUT: Duration = Duration::from_secs(20);

/// The logs that remain to be searched, each with its next entry.
type LogPositions = Vec<(RegionId, GroupId, u64)>;

pub(super) fn router() -> OpenApiRouter<Arc<Subjects>> {
    OpenApiRouter::new().routes(routes!(subject_readers))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ReadersQuery {
    /// The `next_page_token` of the previous page.
    #[param(max_length = 16384)]
    page_token: Option<String>,
}

/// List the accounts that have read the records and recordings of a data subject
///
/// They come from the audit logs of all regions that have or had the tenant. The request's owner, administrators, and
/// auditors without a limit may see them.
#[utoipa::path(get, path = "/v1/subject-requests/{id}/readers", tag = "controls", params(IdDoc, ReadersQuery),
    responses((status = 200, body = SubjectReaders)))]
async fn subject_readers(
    subjects: State<Subjects>,
    requester: Requester,
    id: IdPath,
    Query(query): Query<ReadersQuery>,
) -> ApiResult<Response> {
    if query.page_token.as_ref().is_some_and(|token| token.len() > api::limit::PAGE_TOKEN_BYTES_MAX) {
        return Err(Problem::invalid("page_token", "it is too long"));
    }
    json(StatusCode::OK, &subjects.list_readers(&requester, &id.0, query.page_token.as_deref()).await?)
}

impl Subjects {
    /// Returns a page of the readers of a request's records.
    pub async fn list_readers(
        &self,
        requester: &Requester,
        id: &str,
        page_token: Option<&str>,
    ) -> ApiResult<SubjectReaders> {
        let node = &*self.node;
        let gate = ReleaseGate::open(&self.node, requester);
        let (tenant, request) = authorize_request(node, requester, id).await?;
        let keys = entry::record_keys(&request);
        if keys.values().all(BTreeSet::is_empty) {
            return Err(Problem::conflict("the request has no records: `holdfast subjects find` adds them"));
        }
        // Earlier pages say nothing about records that were added since.
        let parameters = [Some(id), Some(&request.version.to_string())];
        let sealer = PageSealer::new(node.page_secrets(), &requester.session, "readers", &parameters);
        let mut page = SubjectReaders::default();
        let positions = match sealer.open(page_token)? {
            Some(text) => serde_json::from_str(&text).map_err(|_| Problem::invalid("page_token", "invalid token"))?,
            None => initial_positions(node, &tenant, &mut page.unsearched),
        };
        let rest = search_all(node, &SearchTargets::for_keys(node, &tenant, keys).await?, positions, &mut page).await;
        page.next_page_token = (!rest.is_empty()).then(|| sealer.seal(&serde_json::json!(rest).to_string()));
        gate.confirm().await?;
        Ok(page)
    }
}

/// Returns a request if the session may see its readers, and audits that.
async fn authorize_request(
    node: &Node,
    requester: &Requester,
    id: &str,
) -> ApiResult<(Arc<Tenant>, Arc<RegisterEntry>)> {
    let session_tenant = requester.session.tenant();
    let resource = format!("subject-requests/{id}/readers");
    let tenant = node.authorize_tenant(requester, &node.tenant_name(session_tenant).unwrap_or_default()).await?;
    let request = node.control().register(session_tenant).get(entry::KIND, id).cloned();
    if request.as_ref().is_none_or(|request| request.content.owner != requester.session.account().login.as_str()) {
        let action =
            if can_read_all_tables(node, &requester.session) { Action::AuditRead } else { Action::TableManage };
        node.authorize(requester, action, session_tenant, &resource).await?;
    }
    let request = request.ok_or(Problem::not_found("request"))?;
    node.check_residency(&tenant)?;
    node.audit_view(requester, &resource).await?;
    Ok((tenant, request))
}

/// Returns the start of each log that may have entries of a tenant, and notes those that are lost.
fn initial_positions(node: &Node, tenant: &Tenant, lost: &mut Vec<UnsearchedLog>) -> LogPositions {
    let control = node.control();
    let topology = node.topology();
    let former = topology
        .residences
        .get(&tenant.id)
        .into_iter()
        .flat_map(|residence| residence.former.union(&residence.leaving));
    let regions: BTreeSet<RegionId> = former.chain(&tenant.allowed_regions).copied().collect();
    let mut positions = LogPositions::new();
    for region in regions {
        if let Some(removed) = topology.former_regions.get(&region) {
            lost.push(unsearched_log(node, region, "it was removed with its logs", Some(removed.removed_ms)));
            continue;
        }
        if control.incarnations.get(&region).is_some_and(|incarnation| *incarnation > 0) {
            let reason =
                "it has lost its disks or was restored, and lacks the earlier reads that no backup brought back";
            lost.push(unsearched_log(node, region, reason, None));
        }
        // The tenant may have been in any group.
        positions.extend(node.data_groups.keys().map(|group| (region, *group, 0)));
    }
    positions
}

/// Adds the next part of each log to a page. Returns the logs that have more.
async fn search_all(
    node: &Node,
    targets: &SearchTargets,
    positions: LogPositions,
    page: &mut SubjectReaders,
) -> LogPositions {
    let search_log = |(region, group, next)| async move {
        let search = ReaderSearch { targets: targets.clone(), group, next };
        let result = tokio::time::timeout(REGION_TIMEOUT, node.call_region(region, group, &search)).await;
        (region, group, result.ok().flatten())
    };
    let mut rest = LogPositions::new();
    for (region, group, result) in join_all(positions.into_iter().map(search_log)).await {
        let Some(result) = result else {
            page.unsearched.push(unsearched_log(node, region, "it does not respond", None));
            continue;
        };
        if result.purged_until_ms.is_some() {
            page.unsearched.push(unsearched_log(node, region, "its entries have expired", result.purged_until_ms));
        }
        page.readers.extend(result.readers);
        rest.extend(result.next.map(|next| (region, group, next)));
    }
    SubjectReader::merge(&mut page.readers);
    page.unsearched.dedup();
    rest
}

fn unsearched_log(node: &Node, region: RegionId, reason: &str, until_ms: Option<u64>) -> UnsearchedLog {
    UnsearchedLog { region: node.topology().region_name(region), reason: reason.into(), until_ms }
}
