//! Requests about the store keys of all nodes.

use super::KeyRotations;
use super::rotation::RESOURCE;
use crate::types::{NewRotation, RotatedNode, RotationList, RotationView};
use api::ApiResult;
use api::types::Requester;
use identity::Action;
use machine::control::rotation::{RotationChange, StoreKeyRotation};
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::TenantId;
use replica::problems::internal_problem;

impl KeyRotations {
    /// Asks all nodes to replace their keys.
    pub async fn rotate_keys(&self, requester: &Requester, request: NewRotation) -> ApiResult<RotationView> {
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        let action = if request.destroy { audit::Action::KeyDestroy } else { audit::Action::KeyRotate };
        let draft = AuditDraft { resource: Some(RESOURCE.into()), ..self.node.caller_draft(requester, action) };
        let command = ControlCommand::RotateKeys { change: RotationChange::Start { destroys: request.destroy }, draft };
        match self.node.submit_control(&command).await? {
            ControlOutcome::Rotation(id) => {
                let rotation = self.node.control().rotations.get(&id).map(|rotation| self.rotation_view(id, rotation));
                rotation.ok_or_else(|| internal_problem("a rotation has not been applied on this node yet", &id))
            }
            other => Err(internal_problem("a rotation had an unexpected result", &format!("{other:?}"))),
        }
    }

    /// Lists the rotations, newest first.
    pub async fn list_rotations(&self, requester: &Requester) -> ApiResult<RotationList> {
        self.node.authorize(requester, Action::ClusterRead, TenantId::PLATFORM, RESOURCE).await?;
        self.node.audit_view(requester, RESOURCE).await?;
        let rotations = self
            .node
            .control()
            .rotations
            .iter()
            .rev()
            .map(|(id, rotation)| self.rotation_view(*id, rotation))
            .collect();
        Ok(RotationList { rotations })
    }

    fn rotation_view(&self, id: u64, rotation: &StoreKeyRotation) -> RotationView {
        let topology = self.node.topology();
        let nodes = topology.cluster.nodes().filter(|(_, node)| !rotation.is_exempt(node.id)).map(|(region, node)| {
            let replaced = rotation.nodes.get(&node.id);
            RotatedNode {
                region: region.name.clone(),
                node: node.name.clone(),
                done_ms: replaced.map(|replaced| replaced.at_ms),
                key: replaced.and_then(|replaced| replaced.key.clone()),
                destroyed: replaced.map(|replaced| replaced.destroyed.clone()).unwrap_or_default(),
            }
        });
        let erasures = rotation.erasures.iter().copied().collect();
        let removed = topology.former_nodes.iter();
        let undestroyed =
            removed.filter(|(node, former)| !rotation.nodes.contains_key(*node) && !former.is_unreadable());
        RotationView {
            id,
            requested_ms: rotation.at_ms,
            destroy: rotation.destroys,
            erasures,
            nodes: nodes.collect(),
            undestroyed_nodes: undestroyed.map(|(_, former)| former.name.clone()).collect(),
        }
    }
}
