//! The bytes of recordings that a change waits for, in words. They travel outside Raft, so no survey shows them.
//!
//! Nothing is asked where there is no bucket. Bytes of which no copy is left hold no change up.

use crate::plan::{Facts, size};
use model::topology::Change;
use model::{NodeId, RegionId, TenantId, VersionVector};
use replica::Node;
use replica::backlog::{self, Amount, Arrears, Backlog, Leftovers, Scope};

fn files(Amount { files, bytes }: Amount) -> String {
    format!("{files} files of recordings ({})", size(bytes))
}

fn reachable(facts: Facts<'_>, region: RegionId) -> Vec<NodeId> {
    facts.topology.nodes_in(region).into_iter().filter(|node| facts.survey.is_reachable(*node)).collect()
}

/// Returns the reason why a region may lack bytes. `lacking` are those that count.
fn reason(facts: Facts<'_>, region: RegionId, arrears: &Arrears, lacking: Amount) -> Option<String> {
    let name = facts.topology.region_name(region);
    if arrears.is_partial {
        return Some(format!("region {name} checks the copies of recordings ({} rows so far)", arrears.checked_rows));
    }
    let silent = if arrears.repairable.files == 0 { ", for which nodes that do not respond are needed" } else { "" };
    (lacking.files > 0).then(|| format!("region {name} copies {}{silent}", files(lacking)))
}

/// Returns the reason why a node still has files that it is to give up.
async fn leftovers(node: &Node, facts: Facts<'_>, of: NodeId, counts_moving: bool) -> Option<String> {
    let name = facts.topology.node_name(of);
    match node.call(of, &Leftovers(facts.topology.epoch)).await {
        Err(_) => Some(format!("{name} has not reported its recordings")),
        Ok(left) if left.slots > 0 => Some(format!("{name} goes through its recordings ({} slots left)", left.slots)),
        Ok(left) if counts_moving && left.amount.files > 0 => Some(format!("{name} hands over {}", files(left.amount))),
        Ok(_) => None,
    }
}

/// Returns the reason why a node that is drained or removed is still needed. One that runs hands its files over, and
/// the region makes up for those of one that does not.
pub(crate) async fn node_waits(node: &Node, facts: Facts<'_>, of: NodeId) -> Option<String> {
    let region = facts.topology.region_of(of)?;
    let tenants = backlog::tenants(facts.control, region);
    if tenants.is_empty() {
        return None;
    }
    if facts.survey.is_reachable(of) {
        return leftovers(node, facts, of, true).await;
    }
    let request = Backlog { epoch: facts.topology.epoch, scope: Scope::Passed };
    let found = request.ask(node, reachable(facts, region)).await;
    let mut sum =
        Arrears { is_partial: tenants.iter().any(|tenant| !found.contains_key(tenant)), ..Arrears::default() };
    found.values().for_each(|arrears| sum.add(arrears));
    // A node that was not given up for dead may have the only copies, and would destroy them when it is back.
    let change = facts.topology.running.as_ref().map(|running| &running.change);
    let is_expected = matches!(change, Some(Change::RemoveNode { is_dead: false, .. }));
    reason(facts, region, &sum, if is_expected { sum.below_majority } else { sum.repairable })
}

/// Returns the regions that lack a majority of some of a tenant's bytes, up to these changes.
pub(crate) async fn tenant_waits(
    node: &Node,
    facts: Facts<'_>,
    tenant: TenantId,
    regions: &[RegionId],
    changes: &VersionVector,
) -> Vec<String> {
    let request = Backlog { epoch: facts.topology.epoch, scope: Scope::Tenant(tenant, changes.clone()) };
    let mut waiting = Vec::new();
    for region in regions {
        if backlog::tenants(facts.control, *region).contains(&tenant) {
            let found = request.ask(node, reachable(facts, *region)).await.remove(&tenant);
            let arrears = found.unwrap_or_else(|| Arrears { is_partial: true, ..Arrears::default() });
            waiting.extend(reason(facts, *region, &arrears, arrears.below_majority));
        }
    }
    waiting
}

/// Returns the running nodes of a region that may still have files of a tenant that it has left. Any other node removes
/// them when it is back.
pub(crate) async fn erasure_waits(node: &Node, facts: Facts<'_>, tenant: TenantId, region: RegionId) -> Vec<String> {
    let mut waiting = Vec::new();
    if facts.control.all_tables(tenant).any(|table| table.is_bucket()) {
        for of in reachable(facts, region) {
            waiting.extend(leftovers(node, facts, of, false).await);
        }
    }
    waiting
}
