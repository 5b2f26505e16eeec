//! Describes the copies of recordings that a change waits for. They travel outside Raft, so no survey shows them.
//!
//! Regions without buckets are not queried. Changes that delete files also use `only_copies`.
//!
//! Invariant: a failed request for a backlog or for leftovers counts as unfinished work.

use crate::plan::{ChangePlan, ClusterFacts, format_size};
use model::topology::{ChangeKind, REPLICATION_FACTOR};
use model::{NodeId, RegionId, TenantId};
use replica::Node;
use replica::backlog::{self, BacklogRequest, BacklogScope, FileTotals, LeftoversRequest, RepairBacklog};
use replica::holdings::{RecordingUsage, RecordingUsageRequest};
use std::collections::{BTreeMap, BTreeSet};

fn describe_files(FileTotals { files, bytes: stored_bytes }: FileTotals) -> String {
    format!("{files} files of recordings or events ({})", format_size(stored_bytes))
}

/// Returns the repair backlog of each tenant with buckets in a region. It is partial if its leader has not responded.
pub(crate) async fn fetch_backlogs(
    node: &Node,
    facts: ClusterFacts<'_>,
    region: RegionId,
    scope: BacklogScope,
) -> BTreeMap<TenantId, RepairBacklog> {
    let mut tenants = backlog::tenants_with_blobs(facts.control, region);
    tenants.retain(|tenant| !matches!(&scope, BacklogScope::Tenant(only, _) if only != tenant));
    if tenants.is_empty() {
        return BTreeMap::new();
    }
    let mut responses =
        BacklogRequest { epoch: facts.control.topology.epoch, scope }.send(node, facts.reachable_nodes(region)).await;
    let unknown = || RepairBacklog { is_partial: true, ..RepairBacklog::default() };
    tenants.into_iter().map(|tenant| (tenant, responses.remove(&tenant).unwrap_or_else(unknown))).collect()
}

/// Returns the reason to wait for a region's backlog. `missing` is the part of it that the caller cares about.
pub(crate) fn backlog_wait(
    facts: ClusterFacts<'_>,
    region: RegionId,
    repair_backlog: &RepairBacklog,
    missing: FileTotals,
) -> Option<String> {
    let name = facts.topology.region_name(region);
    if repair_backlog.is_partial {
        return Some(format!(
            "region {name} checks the copies of recordings and events ({} rows so far)",
            repair_backlog.checked_rows
        ));
    }
    let suffix =
        if repair_backlog.repairable.files == 0 { ", for which nodes that do not respond are needed" } else { "" };
    (missing.files > 0).then(|| format!("region {name} copies {}{suffix}", describe_files(missing)))
}

/// Returns the reason why a node still has files that it is to give up.
pub(crate) async fn leftover_wait(
    node: &Node,
    facts: ClusterFacts<'_>,
    node_id: NodeId,
    counts_moving: bool,
) -> Option<String> {
    let name = facts.topology.node_name(node_id);
    match node.call(node_id, &LeftoversRequest(facts.topology.epoch)).await {
        Err(_) => Some(format!("{name} has not reported its recordings")),
        Ok(remaining) if remaining.unchecked_slots > 0 => {
            Some(format!("{name} goes through its recordings ({} slots left)", remaining.unchecked_slots))
        }
        Ok(remaining) if counts_moving && remaining.totals.files > 0 => {
            Some(format!("{name} hands over {}", describe_files(remaining.totals)))
        }
        Ok(_) => None,
    }
}

/// Returns the reason why a node that is drained is still needed.
pub(crate) async fn drain_waits(node: &Node, facts: ClusterFacts<'_>, node_id: NodeId) -> Option<String> {
    let region = facts
        .topology
        .node_region(node_id)
        .filter(|region| !backlog::tenants_with_blobs(facts.control, *region).is_empty())?;
    if facts.survey.is_reachable(node_id) {
        return leftover_wait(node, facts, node_id, true).await;
    }
    let mut total = RepairBacklog::default();
    fetch_backlogs(node, facts, region, BacklogScope::FullScan)
        .await
        .values()
        .for_each(|repair_backlog| total.add(repair_backlog));
    backlog_wait(facts, region, &total, total.repairable)
}

/// Returns the files that are on their way in regions with a relieved disk. The next plan must see their effect.
pub(crate) async fn relief_waits(node: &Node, facts: ClusterFacts<'_>) -> Vec<String> {
    let topology = facts.topology;
    let mut wait_reasons = Vec::new();
    let regions: BTreeSet<RegionId> =
        topology.extension.shed_slots.keys().filter_map(|node_id| topology.node_region(*node_id)).collect();
    for node_id in regions.into_iter().flat_map(|region| facts.reachable_nodes(region)) {
        wait_reasons.extend(leftover_wait(node, facts, node_id, true).await);
    }
    wait_reasons
}

/// Returns the running nodes of a region that may still have files of a tenant that it has left. Any other node removes
/// them when it is back.
pub(crate) async fn erasure_waits(
    node: &Node,
    facts: ClusterFacts<'_>,
    tenant: TenantId,
    region: RegionId,
) -> Vec<String> {
    let mut wait_reasons = Vec::new();
    if facts.control.all_tables(tenant).any(|table| table.is_bucket()) {
        for node_id in facts.reachable_nodes(region) {
            wait_reasons.extend(leftover_wait(node, facts, node_id, false).await);
        }
    }
    wait_reasons
}

async fn fetch_recording_usage(
    node: &Node,
    facts: ClusterFacts<'_>,
    region: RegionId,
) -> BTreeMap<NodeId, RecordingUsage> {
    let nodes = facts.reachable_nodes(region);
    let mut calls = Vec::new();
    for target in &nodes {
        calls.push(node.call(*target, &RecordingUsageRequest));
    }
    nodes
        .iter()
        .zip(futures::future::join_all(calls).await)
        .filter_map(|(id, response)| Some((*id, response.ok()?)))
        .collect()
}

/// Adds the bytes of recordings that a change copies to its plan, and warns of nodes without room for their share.
pub(crate) async fn add_to_plan(node: &Node, facts: ClusterFacts<'_>, change: &ChangeKind, plan: &mut ChangePlan) {
    let topology = facts.topology;
    let (source_region, mut target_regions, tenant, departing) = match change {
        ChangeKind::MoveTenant(id, target_regions) => {
            let old = facts.control.tenants.get(id).map_or(&[][..], |owner| &owner.allowed_regions);
            (
                old.first().copied(),
                target_regions.iter().copied().filter(|item| !old.contains(item)).collect(),
                Some(*id),
                None,
            )
        }
        ChangeKind::Drain(id) | ChangeKind::RemoveNode { node: id, .. } => {
            (topology.node_region(*id), Vec::new(), None, Some(*id))
        }
        ChangeKind::Admit(id) => {
            (topology.node_region(*id), Vec::new(), None, topology.members.get(id).and_then(|item| item.replaces))
        }
        _ => return,
    };
    let Some(source_region) =
        source_region.filter(|source_region| !backlog::tenants_with_blobs(facts.control, *source_region).is_empty())
    else {
        return;
    };
    target_regions.extend(tenant.is_none().then_some(source_region));
    let stored_bytes = |item: &RecordingUsage| {
        tenant.map_or_else(|| item.bytes.values().sum(), |id| item.bytes.get(&id).copied().unwrap_or(0))
    };
    let sources = fetch_recording_usage(node, facts, source_region).await;
    let total = sources.values().map(stored_bytes).sum::<u64>() / sources.len().clamp(1, REPLICATION_FACTOR) as u64;
    for region in target_regions {
        let mut nodes = topology.nodes_in(region);
        let target_volumes = fetch_recording_usage(node, facts, region).await;
        nodes.retain(|id| {
            Some(*id) != departing && topology.node_state(*id) != Some(model::topology::NodeState::Draining)
        });
        for id in &nodes {
            let share = total * nodes.len().min(REPLICATION_FACTOR) as u64 / nodes.len() as u64;
            let extra_bytes = share.saturating_sub(target_volumes.get(id).map_or(0, stored_bytes));
            plan.copy_bytes += extra_bytes;
            if target_volumes.get(id).is_some_and(|item| item.free_bytes < extra_bytes) {
                let name = topology.node_name(*id);
                plan.warnings
                    .push(format!("{name} lacks the room for its share of the recordings: the change will wait"));
            }
        }
    }
}
