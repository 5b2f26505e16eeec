//! Brings a region back with the data of its own backups.

use super::region::NewIncarnation;
use super::{Answer, Ask, LOOK_WAIT, Rejoin, Step, decide};
use backup::restore::region::Restored;
use futures::future::join_all;
use machine::Defect;
use machine::control::ControlCommand;
use machine::control::erasure::ErasureChange;
use machine::draft::AuditDraft;
use model::GroupId;
use model::cluster::Cluster;
use model::codec::{decode, encode};
use replica::ControlGroup;
use transport::{Link, Service};

/// Returns the name of a node that is in a control group without the node `own`, which must not start a second one.
pub async fn other_cluster(cluster: &Cluster, link: &dyn Link, own: &str) -> Option<String> {
    let (own, request) = (cluster.node_named(own)?.1.id, encode(&Ask { group: GroupId::CONTROL, step: Step::Look }));
    let asked = cluster.nodes().filter(|(_, node)| node.id != own).map(async |(_, node)| {
        let response = link.call(node.id, Service::Status, request.clone().into(), LOOK_WAIT).await.ok()?;
        let Answer::Stands(standing) = decode(&response).ok()? else { return None };
        (!standing.has_lost && (standing.is_led || !standing.voters.contains(&own))).then(|| node.name.clone())
    });
    join_all(asked).await.into_iter().flatten().next()
}

impl Rejoin {
    /// Rejoins the control group, and returns the incarnation in which the region goes on with its restored data.
    ///
    /// # Errors
    /// The reason why that data cannot be used.
    pub async fn restored(
        &self,
        control: &ControlGroup,
        restored: &Restored,
        defect: model::Planted,
    ) -> Result<u16, String> {
        if let Some(first) = self.near().first().filter(|first| **first < self.place.id) {
            let first = self.names(&[*first].into());
            return Err(format!(
                "a restored region rejoins with its first node: empty this data folder, and restore on {first}"
            ));
        }
        self.control(control)
            .await
            .map_err(|_| "all nodes were started with --rejoin: one restored node starts without it")?;
        restored.misfit(&control.machine.control()).map_or(Ok(()), Err)?;
        let NewIncarnation::Yes(incarnation) = self.region(control).await else {
            return Err(format!(
                "other nodes of region {} have its data: empty this data folder to get it",
                self.region.name
            ));
        };
        let known = control.machine.control();
        for (id, erasure) in known.erasures.iter().filter(|(_, erasure)| known.tenants.contains_key(&erasure.tenant)) {
            // The region has done its part, or some of it, after the full backup.
            let is_begun = !erasure.regions.contains_key(&self.region.id) && known.is_fenced(*id, self.region.id);
            if is_begun || erasure.is_in_backups(self.region.id, restored.full_ms) && !defect.has(Defect::ErasedReturns)
            {
                self.erase_again(control, *id).await;
            }
        }
        Ok(incarnation)
    }

    async fn erase_again(&self, control: &ControlGroup, id: u64) {
        let draft = AuditDraft::new(audit::Action::BackupRestore);
        let draft = AuditDraft { resource: Some(format!("erasures/{id}")), node: self.place.id, ..draft };
        decide(control, &ControlCommand::Erase { change: ErasureChange::Again(id), draft }).await;
    }
}
