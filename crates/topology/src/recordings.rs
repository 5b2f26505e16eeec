//! Describes the copies of recordings that a change waits for. They travel outside Raft, so no survey shows them.
//!
//! Regions without buckets are not queried. Changes that delete files also use `only_copies`.
//!
//! Invariant: a failed request for a backlog or for leftovers counts as unfinished work.

use crate::plan::{Facts, Plan, size};
use model::topology::{ChangeKind, REPLICATION_FACTOR};
use model::{NodeId, RegionId, TenantId};
use replica::Node;
use replica::backlog::{self, BacklogRequest, BacklogScope, FileTotals, LeftoversRequest, RepairBacklog};
use replica::holdings::{RecordingUsage, RecordingUsageRequest};
use std::collections::{BTreeMap, BTreeSet};

fn files(FileTotals { files, bytes }: FileTotals) -> String {
    format!("{files} files of recordings or events ({})", size(bytes))
}

/// Returns the repair backlog of each tenant with buckets in a region. It is partial if its leader has not responded.
pub(crate) async fn arrears(
    node: &Node,
    facts: Facts<'_>,
    region: RegionId,
    scope: BacklogScope,
) -> BTreeMap<TenantId, RepairBacklog> {
    let mut tenants = backlog::tenants_with_blobs(facts.control, region);
    tenants.retain(|tenant| !matches!(&scope, BacklogScope::Tenant(only, _) if only != tenant));
    if tenants.is_empty() {
        return BTreeMap::new();
    }
    let mut found =
        BacklogRequest { epoch: facts.control.topology.epoch, scope }.send(node, facts.reachable(region)).await;
    let unknown = || RepairBacklog { is_partial: true, ..RepairBacklog::default() };
    tenants.into_iter().map(|tenant| (tenant, found.remove(&tenant).unwrap_or_else(unknown))).collect()
}

/// Returns the reason to wait for a region's backlog. `missing` is the part of it that the caller cares about.
pub(crate) fn reason(
    facts: Facts<'_>,
    region: RegionId,
    arrears: &RepairBacklog,
    lacking: FileTotals,
) -> Option<String> {
    let name = facts.topology.region_name(region);
    if arrears.is_partial {
        return Some(format!(
            "region {name} checks the copies of recordings and events ({} rows so far)",
            arrears.checked_rows
        ));
    }
    let silent = if arrears.repairable.files == 0 { ", for which nodes that do not respond are needed" } else { "" };
    (lacking.files > 0).then(|| format!("region {name} copies {}{silent}", files(lacking)))
}

/// Returns the reason why a node still has files that it is to give up.
pub(crate) async fn leftovers(node: &Node, facts: Facts<'_>, of: NodeId, counts_moving: bool) -> Option<String> {
    let name = facts.topology.node_name(of);
    match node.call(of, &LeftoversRequest(facts.topology.epoch)).await {
        Err(_) => Some(format!("{name} has not reported its recordings")),
        Ok(left) if left.unchecked_slots > 0 => {
            Some(format!("{name} goes through its recordings ({} slots left)", left.unchecked_slots))
        }
        Ok(left) if counts_moving && left.totals.files > 0 => Some(format!("{name} hands over {}", files(left.totals))),
        Ok(_) => None,
    }
}

/// Returns the reason why a node that is drained is still needed.
pub(crate) async fn drain_waits(node: &Node, facts: Facts<'_>, of: NodeId) -> Option<String> {
    let region = facts
        .topology
        .node_region(of)
        .filter(|region| !backlog::tenants_with_blobs(facts.control, *region).is_empty())?;
    if facts.survey.is_reachable(of) {
        return leftovers(node, facts, of, true).await;
    }
    let mut sum = RepairBacklog::default();
    arrears(node, facts, region, BacklogScope::FullScan).await.values().for_each(|arrears| sum.add(arrears));
    reason(facts, region, &sum, sum.repairable)
}

/// Returns the files that are on their way in regions with a relieved disk. The next plan must see their effect.
pub(crate) async fn relief_waits(node: &Node, facts: Facts<'_>) -> Vec<String> {
    let topology = facts.topology;
    let mut waiting = Vec::new();
    let regions: BTreeSet<RegionId> =
        topology.extension.shed_slots.keys().filter_map(|of| topology.node_region(*of)).collect();
    for of in regions.into_iter().flat_map(|region| facts.reachable(region)) {
        waiting.extend(leftovers(node, facts, of, true).await);
    }
    waiting
}

/// Returns the running nodes of a region that may still have files of a tenant that it has left. Any other node removes
/// them when it is back.
pub(crate) async fn erasure_waits(node: &Node, facts: Facts<'_>, tenant: TenantId, region: RegionId) -> Vec<String> {
    let mut waiting = Vec::new();
    if facts.control.all_tables(tenant).any(|table| table.is_bucket()) {
        for of in facts.reachable(region) {
            waiting.extend(leftovers(node, facts, of, false).await);
        }
    }
    waiting
}

async fn volumes(node: &Node, facts: Facts<'_>, region: RegionId) -> BTreeMap<NodeId, RecordingUsage> {
    let nodes = facts.reachable(region);
    let mut calls = Vec::new();
    for to in &nodes {
        calls.push(node.call(*to, &RecordingUsageRequest));
    }
    nodes.iter().zip(futures::future::join_all(calls).await).filter_map(|(id, one)| Some((*id, one.ok()?))).collect()
}

/// Adds the bytes of recordings that a change copies to its plan, and warns of nodes without room for their share.
pub(crate) async fn add_to_plan(node: &Node, facts: Facts<'_>, change: &ChangeKind, plan: &mut Plan) {
    let topology = facts.topology;
    let (from, mut to, tenant, gone) = match change {
        ChangeKind::MoveTenant(id, to) => {
            let old = facts.control.tenants.get(id).map_or(&[][..], |owner| &owner.allowed_regions);
            (old.first().copied(), to.iter().copied().filter(|one| !old.contains(one)).collect(), Some(*id), None)
        }
        ChangeKind::Drain(id) | ChangeKind::RemoveNode { node: id, .. } => {
            (topology.node_region(*id), Vec::new(), None, Some(*id))
        }
        ChangeKind::Admit(id) => {
            (topology.node_region(*id), Vec::new(), None, topology.members.get(id).and_then(|one| one.replaces))
        }
        _ => return,
    };
    let Some(from) = from.filter(|from| !backlog::tenants_with_blobs(facts.control, *from).is_empty()) else { return };
    to.extend(tenant.is_none().then_some(from));
    let bytes = |one: &RecordingUsage| {
        tenant.map_or_else(|| one.bytes.values().sum(), |id| one.bytes.get(&id).copied().unwrap_or(0))
    };
    let sources = volumes(node, facts, from).await;
    let total = sources.values().map(bytes).sum::<u64>() / sources.len().clamp(1, REPLICATION_FACTOR) as u64;
    for region in to {
        let mut nodes = topology.nodes_in(region);
        let known = volumes(node, facts, region).await;
        nodes.retain(|id| Some(*id) != gone && topology.node_state(*id) != Some(model::topology::NodeState::Draining));
        for id in &nodes {
            let share = total * nodes.len().min(REPLICATION_FACTOR) as u64 / nodes.len() as u64;
            let more = share.saturating_sub(known.get(id).map_or(0, bytes));
            plan.bytes += more;
            if known.get(id).is_some_and(|one| one.free_bytes < more) {
                let name = topology.node_name(*id);
                plan.warnings
                    .push(format!("{name} lacks the room for its share of the recordings: the change will wait"));
            }
        }
    }
}
