//! Requests about the store keys of all nodes.

use crate::driver::keys::RESOURCE;
use crate::node::Node;
use crate::problems::{failed_in_control, internal};
use api::core::Answer;
use api::types::{Caller, NewRotation, RotatedNode, RotationList, RotationView};
use identity::{Action, Session};
use machine::control::rotation::{Rotation, RotationChange};
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::{RegionId, TenantId};

#[async_trait::async_trait]
impl api::core::Keys for Node {
    async fn rotate_keys(&self, caller: &Caller, session: &Session, request: NewRotation) -> Answer<RotationView> {
        self.permit(caller, session, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        self.needs_new_nodes()?;
        let action = if request.destroy { audit::Action::KeyDestroy } else { audit::Action::KeyRotate };
        let draft = AuditDraft { resource: Some(RESOURCE.into()), ..self.draft(caller, session, action) };
        let command = ControlCommand::Rotate { change: RotationChange::Begin { destroys: request.destroy }, draft };
        match self.propose_control(&command).await.map_err(failed_in_control)? {
            ControlOutcome::Rotation(id) => {
                let begun = self.control().rotations.get(&id).map(|begun| self.rotation_view(id, begun));
                begun.ok_or_else(|| internal("a rotation is not here yet", &id))
            }
            other => Err(internal("a rotation came to something else", &format!("{other:?}"))),
        }
    }

    async fn rotations(&self, caller: &Caller, session: &Session) -> Answer<RotationList> {
        self.permit(caller, session, Action::ClusterRead, TenantId::PLATFORM, RESOURCE).await?;
        self.viewed(caller, session, RESOURCE).await?;
        let rotations = self.control().rotations.iter().rev().map(|(id, one)| self.rotation_view(*id, one)).collect();
        Ok(RotationList { rotations })
    }
}

impl Node {
    fn rotation_view(&self, id: u64, rotation: &Rotation) -> RotationView {
        let nodes = self.cluster.nodes().map(|(region, node)| {
            let done = rotation.nodes.get(&node.id);
            RotatedNode {
                region: region.name.clone(),
                node: node.name.clone(),
                done_ms: done.map(|done| done.at_ms),
                key: done.and_then(|done| done.key.clone()),
                destroyed: done.map(|done| done.destroyed.clone()).unwrap_or_default(),
            }
        });
        let erasures = rotation.erasures.iter().copied().collect();
        RotationView { id, requested_ms: rotation.at_ms, destroy: rotation.destroys, erasures, nodes: nodes.collect() }
    }

    /// Returns the time at which all nodes of a region had destroyed the keys of an erasure.
    pub(super) fn keys_destroyed_ms(&self, erasure: u64, region: RegionId) -> Option<u64> {
        let control = self.control();
        let rotation = control.rotations.values().find(|rotation| rotation.erasures.contains(&erasure))?;
        self.cluster.region(region)?.nodes.iter().try_fold(0, |last_ms, node| {
            let done = rotation.nodes.get(&node.id).filter(|done| !done.destroyed.is_empty())?;
            Some(done.at_ms.max(last_ms))
        })
    }
}
