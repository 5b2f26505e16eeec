//! Rejoins a region with the data of its own backups.
//!
//! Invariant: restored data is used only if it fits the cluster's history and no other node of the region has data, and
//! every erasure that the backups may undo is repeated.

use super::region::RegionIncarnation;
use super::{RejoinResponse, RejoinStep, Rejoiner, propose_until_applied, send_quick};
use backup::restore::region::RestoreReport;
use futures::future::join_all;
use machine::control::ControlCommand;
use machine::control::erasure::ErasureChange;
use machine::draft::AuditDraft;
use model::GroupId;
use model::cluster::Cluster;
use replica::ControlGroup;
use transport::Link;

/// Returns the name of a node whose control group runs without this node, which then must not start a second one.
pub async fn find_running_cluster(cluster: &Cluster, link: &dyn Link, name: &str) -> Option<String> {
    let local_id = cluster.node_by_name(name)?.1.id;
    let calls = cluster.nodes().filter(|(_, node)| node.id != local_id).map(async |(_, node)| {
        let RejoinResponse::Status(status) = send_quick(link, node.id, GroupId::CONTROL, RejoinStep::Status).await?
        else {
            return None;
        };
        // The other node has its data, and either leads with a majority or does not list this node as a voter.
        (!status.has_lost_log && (status.is_led || !status.voters.contains(&local_id))).then(|| node.name.clone())
    });
    join_all(calls).await.into_iter().flatten().next()
}

impl Rejoiner {
    /// Rejoins the control group, and returns the incarnation in which the region continues with its restored data.
    ///
    /// # Errors
    /// The reason why that data cannot be used.
    pub async fn rejoin_restored(
        &self,
        control: &ControlGroup,
        restored: &RestoreReport,
        defect: model::PlantedDefect,
    ) -> Result<u16, String> {
        if let Some(first) = self.region_peers().first().filter(|first| **first < self.member.id) {
            let first = self.node_names(&[*first].into());
            return Err(format!(
                "a restored region rejoins with its first node: empty this data folder, and restore on {first}"
            ));
        }
        self.rejoin_control(control)
            .await
            .map_err(|_| "all nodes were started with --rejoin: empty one node's data folder, restore it again, and start it without that")?;
        // Fails if the backups belong to another history of the cluster, or to another restore point than its own.
        restored.mismatch_reason(&control.machine.control()).map_or(Ok(()), Err)?;
        let RegionIncarnation::New(incarnation) = self.resolve_incarnation(control, restored.tables.as_ref()).await
        else {
            return Err(format!(
                "other nodes of region {} have its data: empty this data folder to get it",
                self.region.name
            ));
        };
        let control_state = control.machine.control();
        for (id, erasure) in
            control_state.erasures.iter().filter(|(_, erasure)| control_state.tenants.contains_key(&erasure.tenant))
        {
            // Repeats an erasure if this region had started it (fenced, not reported as done), or had finished it so
            // late that the full backup may contain the data.
            let is_started =
                !erasure.regions.contains_key(&self.region.id) && control_state.is_fenced(*id, self.region.id);
            if is_started
                || erasure.is_in_backups(self.region.id, restored.full_ms)
                    && !defect.has(machine::defects::ERASURE_NOT_RESTARTED)
            {
                self.erase_again(control, *id).await;
            }
        }
        Ok(incarnation)
    }

    async fn erase_again(&self, control: &ControlGroup, id: u64) {
        let draft = AuditDraft::new(audit::Action::BackupRestore);
        let draft = AuditDraft { resource: Some(format!("erasures/{id}")), node: self.member.id, ..draft };
        propose_until_applied(control, &ControlCommand::Erase { change: ErasureChange::Restart(id), draft }).await;
    }
}
