//! The route that lists the known losses of fenced regions. They were recorded with each cut, except for recordings
//! without bytes, which the other regions count for each request.

use super::positions::join_vectors;
use super::roster::region_fence;
use crate::service::TopologyService;
use crate::types::{CutPosition, LossList, RecordingLoss, RegionLoss, TenantLoss};
use api::ApiResult;
use api::extract::{NoQuery, State};
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use identity::Action;
use machine::control::ControlState;
use model::topology::{Cuts, MissingChanges, RegionLosses};
use model::{RegionId, TenantId};
use replica::Node;
use replica::backlog::{self, BacklogRequest, BacklogScope};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

const RESOURCE: &str = "topology/losses";
const LOWER_BOUND_NOTE: &str = "This is a lower bound. A change that reached no other region leaves no trace, and a region that \
                      is cut off goes on accepting writes.";

pub(crate) fn router() -> OpenApiRouter<Arc<TopologyService>> {
    OpenApiRouter::new().routes(routes!(list_losses))
}

/// List the known losses of regions
///
/// It has each region that is fenced or forgotten, or has returned. The losses are a lower bound.
#[utoipa::path(get, path = "/v1/topology/losses", tag = "cluster", responses((status = 200, body = LossList)))]
async fn list_losses(service: State<TopologyService>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    service.node.authorize(&requester, Action::ClusterRead, TenantId::PLATFORM, RESOURCE).await?;
    service.node.audit_view(&requester, RESOURCE).await?;
    let mut losses = build_loss_list(&service.node.control());
    if !losses.regions.is_empty() {
        add_recordings(&service.node, &mut losses).await;
    }
    json(StatusCode::OK, &losses)
}

/// Adds the recordings whose rows have arrived in another region, and whose bytes have not.
async fn add_recordings(node: &Node, losses: &mut LossList) {
    let control = node.control();
    let request = BacklogRequest { epoch: 0, scope: BacklogScope::All };
    let topology = &control.topology;
    let mut absent = BTreeMap::<(RegionId, TenantId), u64>::new();
    for survivor in &topology.cluster.regions {
        if !topology.is_replication_source(survivor.id) || backlog::stored_buckets(&control, survivor.id).is_empty() {
            continue;
        }
        for (tenant, repair_backlog) in request.send(node, topology.nodes_in(survivor.id)).await {
            for (region, count) in repair_backlog.absent_recordings {
                // Each region of the tenant counts the same recordings.
                let highest = absent.entry((region, tenant)).or_default();
                *highest = count.max(*highest);
            }
        }
    }
    for ((region, tenant), recordings) in
        absent.into_iter().filter(|((region, _), _)| !topology.is_replication_source(*region))
    {
        let name = topology.region_name(region);
        let tenant = node.tenant_name(tenant).unwrap_or_default();
        if let Some(loss) = losses.regions.iter_mut().find(|loss| loss.region == name) {
            loss.recordings.push(RecordingLoss { tenant, recordings });
        }
    }
}

pub(super) fn build_loss_list(control: &ControlState) -> LossList {
    let topology = &control.topology;
    let fenced = topology.regions.keys().filter(|region| !topology.is_replication_source(**region));
    let forgotten = topology.former_regions.iter().filter(|(_, former)| former.cuts.is_some()).map(|(id, _)| id);
    let regions: BTreeSet<RegionId> = fenced.chain(forgotten).chain(topology.losses.keys()).copied().collect();
    LossList {
        regions: regions.into_iter().map(|region| region_loss(control, region)).collect(),
        notice: LOWER_BOUND_NOTE.into(),
    }
}

fn region_loss(control: &ControlState, region: RegionId) -> RegionLoss {
    let topology = &control.topology;
    let fence = region_fence(topology, region);
    let former = topology.former_regions.get(&region);
    let fenced_ms = fence.map(|(at_ms, _)| at_ms).or(former.map(|former| former.removed_ms)).unwrap_or(0);
    let unknown = || RegionLosses { fenced_ms, ..RegionLosses::default() };
    let mut losses = topology.losses.get(&region).cloned().unwrap_or_else(unknown);
    let (state, cuts) = match (fence, former) {
        (Some((_, cuts)), _) => (if cuts.is_empty() { "fencing" } else { "fenced" }, Some(cuts)),
        (None, Some(former)) => ("forgotten", former.cuts.as_ref()),
        (None, None) => ("unfenced", None),
    };
    if cuts.is_none() {
        losses.missing.clear();
        losses.unreplicated_tenants.clear();
    }
    let name = |id: &TenantId| control.tenants.get(id).map_or_else(|| id.to_string(), |tenant| tenant.name.clone());
    let tenant_loss = |(id, missing): (&TenantId, &MissingChanges)| TenantLoss {
        tenant: name(id),
        changes: missing.count,
        first_ms: missing.first_ms,
        last_ms: missing.last_ms,
    };
    RegionLoss {
        region: topology.region_name(region),
        state: state.into(),
        fenced_ms: losses.fenced_ms,
        forgotten_ms: former.map(|former| former.removed_ms),
        last_change_ms: losses.last_replicated_ms,
        cut: cuts.map(cut_positions).unwrap_or_default(),
        missing: losses.missing.iter().map(tenant_loss).collect(),
        only_there: losses.unreplicated_tenants.iter().map(name).collect(),
        late_changes: losses.late_changes,
        recordings: Vec::new(),
    }
}

fn cut_positions(cuts: &Cuts) -> Vec<CutPosition> {
    let mut positions = Vec::new();
    for (partition, vector) in join_vectors(cuts.values()) {
        for (origin, sequence) in vector.iter() {
            positions.push(CutPosition { partition: partition.get(), incarnation: origin.incarnation, sequence });
        }
    }
    positions
}
