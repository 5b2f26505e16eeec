//! The topology as operators and clients see it.

use crate::coordinator::GetProgress;
use crate::plan::ChangePlan;
use crate::service::{ChangeProgress, TopologyService};
use crate::survey::{ReplicaReport, Survey};
use crate::types::{
    InvitationView, ListedNode, NodeList, RemovedNode, TopologyChangeView, TopologyNode, TopologyPlan, TopologyRegion,
    TopologyView,
};
use api::types::Requester;
use model::cluster::{Node as NodeConfig, Region};
use model::topology::{FinishedChange, FormerNode, JoinToken, KeyDestruction, NodeState, RegionState, RunningChange};
use model::{GroupId, TenantId, Topology};

pub(crate) fn plan_view(topology: &Topology, plan: ChangePlan) -> TopologyPlan {
    let ChangePlan { title, steps, mut warnings, copy_bytes: bytes, fault_tolerance: tolerance, only_copies, .. } =
        plan;
    warnings.extend((!topology.is_adopted()).then(|| crate::adopt::ADOPTION_WARNING.to_owned()));
    TopologyPlan { epoch: topology.epoch, title, steps, bytes, tolerance, warnings, only_copies }
}

impl TopologyService {
    pub(crate) async fn view(&self) -> TopologyView {
        let node = &self.node;
        let topology = self.node.topology();
        let progress = async {
            let leader = node.control.group.leader().filter(|_| node.control.group.has_live_leader())?;
            node.call(leader, &GetProgress).await.ok()
        };
        let (survey, progress, healing) =
            futures::join!(Survey::take(node, &topology, true), progress, crate::heal::view(node));
        let no_leader = || ChangeProgress {
            waiting: vec!["the control group has no leader with a majority".into()],
            is_stalled: false,
        };
        let ChangeProgress { waiting, is_stalled } =
            progress.or_else(|| topology.running.as_ref().map(|_| no_leader())).unwrap_or_default();
        let now_ms = node.world.clock.wall_ms();
        let unused_tokens =
            topology.tokens.values().filter(|token| token.used_by.is_none() && token.expires_ms > now_ms);
        TopologyView {
            epoch: topology.epoch,
            regions: topology
                .cluster
                .regions
                .iter()
                .map(|region_config| region_view(&topology, &survey, region_config))
                .collect(),
            running: topology.running.clone().map(running_view),
            waiting,
            stalled: is_stalled,
            healing,
            finished: topology.finished.iter().rev().cloned().map(finished_view).collect(),
            invitations: unused_tokens.cloned().map(invitation_view).collect(),
            description: topology.cluster.to_toml(),
            removed_nodes: topology.former_nodes.values().cloned().map(removed_node_view).collect(),
        }
    }

    /// Lists the nodes that serve a session's tenant. It has nothing that a connection to them would not show.
    pub fn nodes_for(&self, requester: &Requester) -> NodeList {
        let control = self.node.control();
        let tenant = requester.session.tenant();
        // The epoch has to be that of the tenant's regions.
        let topology = &control.topology;
        let has_tenant = |region: &Region| {
            tenant == TenantId::PLATFORM
                || control.tenants.get(&tenant).is_some_and(|tenant| tenant.allows_region(region.id))
        };
        let serves = |(region, node): &(&Region, &NodeConfig)| {
            topology.is_serving(region.id)
                && !topology.trust.revoked.contains(&node.id)
                && has_tenant(region)
                && topology.node_state(node.id) == Some(NodeState::Active)
        };
        let mut nodes: Vec<_> = topology.cluster.nodes().filter(serves).collect();
        nodes.sort_by_key(|(region, _)| region.id != self.node.region.id);
        let listed = |(region, node): (&Region, &NodeConfig)| ListedNode {
            name: node.name.clone(),
            region: region.name.clone(),
            url: format!("https://{}", node.api),
        };
        let authorities = crate::trust::authority_certificates(topology);
        NodeList {
            epoch: topology.epoch,
            region: self.node.region.name.clone(),
            nodes: nodes.into_iter().map(listed).collect(),
            authorities,
        }
    }
}

fn region_view(topology: &Topology, survey: &Survey, region: &Region) -> TopologyRegion {
    let state = match topology.regions.get(&region.id) {
        None => "serving",
        Some(RegionState::Joining { .. }) => "joining",
        Some(RegionState::Fenced { .. }) => "fenced",
        Some(RegionState::Leaving) => "leaving",
    };
    let nodes = region.nodes.iter().map(|node_config| node_view(topology, survey, region, node_config)).collect();
    TopologyRegion { name: region.name.clone(), state: state.into(), nodes }
}

fn node_view(topology: &Topology, survey: &Survey, region: &Region, node: &NodeConfig) -> TopologyNode {
    let member = topology.members.get(&node.id).cloned().unwrap_or_default();
    let report = survey.0.get(&node.id);
    let replicas = || report.into_iter().flat_map(|report| &report.replicas).filter(|(id, _)| **id != GroupId::CONTROL);
    let groups_where = |predicate: fn(&ReplicaReport) -> bool| {
        replicas().filter(|(_, replica)| predicate(replica)).map(|(id, _)| id.get()).collect()
    };
    let state = match member.state {
        _ if topology.trust.revoked.contains(&node.id) => "revoked",
        NodeState::Joining => "joining",
        NodeState::Active => "active",
        NodeState::Draining => "draining",
        NodeState::Leaving => "leaving",
    };
    let votes = |group: &u16| topology.voters(region.id, GroupId::new(*group)).contains(&node.id);
    TopologyNode {
        name: node.name.clone(),
        state: state.into(),
        rack: member.rack,
        link: node.link.to_string(),
        api: node.api.to_string(),
        reachable: report.is_some(),
        votes_in_control: topology.layout.control.contains(&node.id),
        groups: (0..topology.group_count()).filter(votes).collect(),
        holds: groups_where(|replica| replica.is_held),
        leads: groups_where(|replica| replica.leader_state.is_some()),
        record_bytes: report.map(|_| replicas().flat_map(|(_, replica)| replica.partition_bytes.values()).sum()),
    }
}

fn running_view(
    RunningChange { id, title, author: by, started_ms: began_ms, .. }: RunningChange,
) -> TopologyChangeView {
    TopologyChangeView { id, title, by, began_ms, ended_ms: None, cancelled: false }
}

fn finished_view(
    FinishedChange { id, title, author: by, started_ms: began_ms, ended_ms, is_cancelled }: FinishedChange,
) -> TopologyChangeView {
    TopologyChangeView { id, title, by, began_ms, ended_ms: Some(ended_ms), cancelled: is_cancelled }
}

fn invitation_view(JoinToken { name, region, expires_ms, .. }: JoinToken) -> InvitationView {
    InvitationView { name, region, expires_ms, token: None, plan: None }
}

fn removed_node_view(FormerNode { name, region, removed_ms, destruction }: FormerNode) -> RemovedNode {
    let node = RemovedNode {
        name,
        region,
        removed_ms,
        destroyed_ms: None,
        keys: Vec::new(),
        attested_by: None,
        evidence: None,
    };
    match destruction.filter(KeyDestruction::is_effective) {
        None => node,
        Some(KeyDestruction::Reported { at_ms, keys }) => RemovedNode { destroyed_ms: Some(at_ms), keys, ..node },
        Some(KeyDestruction::Attested { at_ms, author: by, evidence }) => {
            RemovedNode { destroyed_ms: Some(at_ms), attested_by: Some(by), evidence: Some(evidence), ..node }
        }
    }
}
