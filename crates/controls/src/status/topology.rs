//! Conditions on the topology: copies, running changes, removed nodes and certificates.

use super::outcome::format_day;
use crate::condition::{AssessmentContext, Condition, ConditionTest, Finding};
use model::duration::DAY_MS;
use model::register::safeguard;
use model::topology::{KeyDestruction, NodeState, REPLICATION_FACTOR, RegionState};
use model::{NodeId, Tenant, Topology};
use std::collections::BTreeSet;

/// The time that a change may take. One that makes no progress raises an alert much earlier.
const CHANGE_MS_MAX: u64 = DAY_MS;
/// The time within which the disk of a node that could not destroy its key has to be destroyed.
const DISPOSAL_MS_MAX: u64 = 30 * DAY_MS;

pub(crate) const CONDITIONS: &[Condition] = &[
    Condition {
        name: "keys-rotated",
        claim: "Every node replaces its store key each quarter.",
        remedy: "Turn the safeguard `baseline` on; `holdfast keys status` names the nodes that lag.",
        test: ConditionTest::Cluster(check_keys_rotated),
    },
    Condition {
        name: "copies",
        claim: "The layout gives each group three copies in each region, in different racks as far as there are any.",
        remedy: "Give each region three nodes, and run `holdfast cluster rebalance`.",
        test: ConditionTest::Cluster(|ctx| check_copies(&ctx.control.topology)),
    },
    Condition {
        name: "topology-settled",
        claim: "No change of the topology has run for more than a day, and no region is fenced.",
        remedy: "See what `holdfast cluster nodes` waits for, and mend it or cancel the change. Unfence or forget a \
               fenced region.",
        test: ConditionTest::Cluster(|ctx| check_settled(&ctx.control.topology, ctx.now_ms)),
    },
    Condition {
        name: "removed-nodes",
        claim: "Every removed node has destroyed its key, or a person has recorded the destruction of its disk.",
        remedy: "Destroy the disk, and run `holdfast cluster record-destruction NODE --evidence TEXT`.",
        test: ConditionTest::Cluster(|ctx| check_removed_nodes(&ctx.control.topology, ctx.now_ms)),
    },
    Condition {
        name: "certificates-renew",
        claim: "The cluster has an authority that renews the nodes' certificates, and knows the key of each node.",
        remedy: "Run `holdfast cluster adopt`, and start the nodes that are down.",
        test: ConditionTest::Cluster(|ctx| check_certificate_renewal(&ctx.control.topology)),
    },
    Condition {
        name: "recovery-point",
        claim: "A tenant that has chosen to enforce its recovery point has two regions that serve, and a limit that \
                meets the targets of its assets.",
        remedy: "Give the tenant another region with `holdfast tenants move`: until then its writes are refused. If the \
               limit is too high, run `holdfast bia apply FILE` again.",
        test: ConditionTest::Tenant(check_recovery_point),
    },
];

/// Returns the number of failure domains of some nodes. A node without a rack is one of its own.
fn failure_domain_count(topology: &Topology, nodes: &[NodeId]) -> usize {
    let racks: Vec<&String> = nodes.iter().filter_map(|node| topology.members.get(node)?.rack.as_ref()).collect();
    nodes.len() - racks.len() + racks.iter().collect::<BTreeSet<_>>().len()
}

fn check_copies(topology: &Topology) -> Finding {
    let mut fewest_copies = None;
    for ((region, group), voters) in
        topology.layout.replicas.iter().filter(|((region_id, _), _)| topology.is_serving(*region_id))
    {
        let mut active = topology.nodes_in(*region);
        active.retain(|node| topology.node_state(*node) == Some(NodeState::Active));
        let name = || format!("group {} of {}", group.get(), topology.region_name(*region));
        if voters.len() < REPLICATION_FACTOR {
            return Finding::failed(format!("copies of {}: {}", name(), voters.len()));
        }
        if failure_domain_count(topology, voters) < failure_domain_count(topology, &active).min(REPLICATION_FACTOR) {
            return Finding::failed(format!("copies of {} share a rack", name()));
        }
        fewest_copies = fewest_copies.into_iter().chain([voters.len()]).min();
    }
    match fewest_copies {
        Some(count) => Finding::passed(format!("copies of each group in each region: at least {count}")),
        None => Finding::missing("no region serves"),
    }
}

fn check_settled(topology: &Topology, now_ms: u64) -> Finding {
    let mut states = topology.regions.iter();
    if let Some((region, _)) = states.find(|(_, state)| matches!(state, RegionState::Fenced { .. })) {
        return Finding::failed(format!("region {} is fenced", topology.region_name(*region)));
    }
    // The title of a change may name a tenant.
    match topology.running.as_ref().filter(|running| now_ms.saturating_sub(running.started_ms) > CHANGE_MS_MAX) {
        Some(running) => {
            Finding::failed(format!("change {} has run since {}", running.id, format_day(running.started_ms)))
        }
        None => Finding::passed("no change is overdue, and no region is fenced"),
    }
}

fn check_removed_nodes(topology: &Topology, now_ms: u64) -> Finding {
    let removed = &topology.former_nodes;
    let readable = removed.values().filter(|node| !node.destruction.as_ref().is_some_and(KeyDestruction::is_effective));
    let Some(oldest) = readable.min_by_key(|node| node.removed_ms) else {
        return Finding::passed(format!("removed nodes: {}, none without a record of destruction", removed.len()));
    };
    let detail =
        format!("{} was removed on {}, and its disk may be readable", oldest.name, format_day(oldest.removed_ms));
    let is_overdue = now_ms.saturating_sub(oldest.removed_ms) > DISPOSAL_MS_MAX;
    if is_overdue { Finding::failed(detail) } else { Finding::missing(detail) }
}

fn check_keys_rotated(ctx: &AssessmentContext<'_>) -> Finding {
    let Some(due_ms) = ctx.control.rotation_due_ms() else { return Finding::missing("no rotation is scheduled") };
    let pending = ctx.control.topology.members.keys().flat_map(|node| ctx.control.rotations_due(*node));
    match pending.map(|(_, rotation)| rotation.at_ms).fold(due_ms, u64::min) {
        since_ms if since_ms + 7 * DAY_MS < ctx.now_ms => {
            Finding::failed(format!("a rotation is due since {}", format_day(since_ms)))
        }
        _ => Finding::passed(format!("the next rotation is on {}", format_day(due_ms))),
    }
}

fn check_certificate_renewal(topology: &Topology) -> Finding {
    let trust = &topology.trust;
    if trust.online.is_empty() {
        return Finding::missing("the cluster has no online authority, so certificates are renewed by hand");
    }
    match topology.members.keys().find(|node| !trust.pinned_keys.contains_key(node) && !trust.revoked.contains(node)) {
        Some(node) => Finding::missing(format!("the key of {} is not known yet", topology.node_name(*node))),
        None => Finding::passed("the cluster has an online authority, and the key of each node"),
    }
}

fn check_recovery_point(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let Some(choice) = ctx.control.safeguard(tenant.id, safeguard::RECOVERY_POINT) else {
        return Finding::passed("not chosen: writes go on however far the other regions lag");
    };
    if tenant.allowed_regions.iter().filter(|region| ctx.control.topology.is_serving(**region)).count() < 2 {
        return Finding::failed("no second region serves, so writes are refused");
    }
    let (limit_ms, target_ms) = crate::continuity::limit_and_target_ms(ctx.node, tenant).unwrap_or_default();
    if limit_ms > target_ms {
        return Finding::failed(format!("the limit is {limit_ms} ms, but an asset may lose only {target_ms} ms"));
    }
    Finding::passed(format!("enforced, in the mode `{}`, with a limit of {limit_ms} ms", choice.field("mode")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::CheckState::{Failed, Missing, Passed};
    use model::cluster::Cluster;
    use model::topology::FormerNode;

    fn four_nodes() -> Topology {
        let head = "name = 'test'\nenvironment = 'development'\npartitions = 1\ngroups = 1\ndetection_shards = 1\n\
                    [[regions]]\nid = 1\nname = 'eu'\n";
        let node = |id: u64| {
            let addresses = format!("link = 'n{id}:1'\napi = 'n{id}:2'\nmetrics = 'n{id}:3'");
            format!("[[regions.nodes]]\nid = {id}\nname = 'n{id}'\n{addresses}\n")
        };
        Topology::seed(&Cluster::parse(&[head.to_owned(), [1, 2, 3, 4].map(node).concat()].concat()).unwrap())
    }

    #[test]
    fn replica_check_fails_for_too_few_copies_or_shared_rack() {
        let state = |racks: [&str; 4], voters: &[u64]| {
            let mut topology = four_nodes();
            for (member, rack) in topology.members.values_mut().zip(racks) {
                member.rack = Some(rack.to_owned()).filter(|rack| !rack.is_empty());
            }
            *topology.layout.replicas.values_mut().next().unwrap() = voters.iter().copied().map(NodeId::new).collect();
            check_copies(&topology).state
        };
        assert_eq!([state([""; 4], &[1, 2, 3]), state([""; 4], &[1, 2])], [Passed, Failed]);
        let three_racks = ["a", "a", "b", "c"];
        assert_eq!([state(three_racks, &[1, 3, 4]), state(three_racks, &[1, 2, 3])], [Passed, Failed]);
        assert_eq!(state(["a", "a", "b", "b"], &[1, 2, 3]), Passed);
    }

    #[test]
    fn compliance_check_requires_key_destruction_for_removed_nodes() {
        let state = |destruction, now_ms| {
            let mut topology = four_nodes();
            let former = FormerNode { name: "n9".into(), region: "eu".into(), removed_ms: 0, destruction };
            topology.former_nodes.insert(NodeId::new(9), former);
            check_removed_nodes(&topology, now_ms).state
        };
        let reported = |keys: Vec<String>| Some(KeyDestruction::Reported { at_ms: 0, keys });
        assert_eq!([state(None, DAY_MS), state(None, 31 * DAY_MS)], [Missing, Failed]);
        assert_eq!([state(reported(vec!["k".into()]), 0), state(reported(Vec::new()), 0)], [Passed, Missing]);
    }
}
