//! The bytes of recordings that a change waits for, in words. They travel outside Raft, so no survey shows them.
//!
//! Nothing is asked where there is no bucket. The changes that delete files ask `only_copies`.

use crate::plan::{Facts, size};
use model::{NodeId, RegionId, TenantId};
use replica::Node;
use replica::backlog::{self, Amount, Arrears, Backlog, Leftovers, Scope};
use std::collections::BTreeMap;

fn files(Amount { files, bytes }: Amount) -> String {
    format!("{files} files of recordings ({})", size(bytes))
}

/// Returns the arrears of each tenant with buckets in a region. They are partial if its leader has not responded.
pub(crate) async fn arrears(
    node: &Node,
    facts: Facts<'_>,
    region: RegionId,
    scope: Scope,
) -> BTreeMap<TenantId, Arrears> {
    let mut tenants = backlog::tenants(facts.control, region);
    tenants.retain(|tenant| !matches!(&scope, Scope::Tenant(only, _) if only != tenant));
    if tenants.is_empty() {
        return BTreeMap::new();
    }
    let mut found = Backlog { epoch: facts.control.topology.epoch, scope }.ask(node, facts.reachable(region)).await;
    let unknown = || Arrears { is_partial: true, ..Arrears::default() };
    tenants.into_iter().map(|tenant| (tenant, found.remove(&tenant).unwrap_or_else(unknown))).collect()
}

/// Returns the reason why a region may lack bytes. `lacking` are those that count.
pub(crate) fn reason(facts: Facts<'_>, region: RegionId, arrears: &Arrears, lacking: Amount) -> Option<String> {
    let name = facts.topology.region_name(region);
    if arrears.is_partial {
        return Some(format!("region {name} checks the copies of recordings ({} rows so far)", arrears.checked_rows));
    }
    let silent = if arrears.repairable.files == 0 { ", for which nodes that do not respond are needed" } else { "" };
    (lacking.files > 0).then(|| format!("region {name} copies {}{silent}", files(lacking)))
}

/// Returns the reason why a node still has files that it is to give up.
pub(crate) async fn leftovers(node: &Node, facts: Facts<'_>, of: NodeId, counts_moving: bool) -> Option<String> {
    let name = facts.topology.node_name(of);
    match node.call(of, &Leftovers(facts.topology.epoch)).await {
        Err(_) => Some(format!("{name} has not reported its recordings")),
        Ok(left) if left.slots > 0 => Some(format!("{name} goes through its recordings ({} slots left)", left.slots)),
        Ok(left) if counts_moving && left.amount.files > 0 => Some(format!("{name} hands over {}", files(left.amount))),
        Ok(_) => None,
    }
}

/// Returns the reason why a node that is drained is still needed.
pub(crate) async fn drain_waits(node: &Node, facts: Facts<'_>, of: NodeId) -> Option<String> {
    let region = facts.topology.region_of(of).filter(|region| !backlog::tenants(facts.control, *region).is_empty())?;
    if facts.survey.is_reachable(of) {
        return leftovers(node, facts, of, true).await;
    }
    let mut sum = Arrears::default();
    arrears(node, facts, region, Scope::Passed).await.values().for_each(|arrears| sum.add(arrears));
    reason(facts, region, &sum, sum.repairable)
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
