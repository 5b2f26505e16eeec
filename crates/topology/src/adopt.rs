//! Adoption: the control plane takes the topology over from the nodes' `cluster.toml`. It cannot be undone.
//!
//! Invariant: adoption moves no data, and is refused if a responding node has a different `cluster.toml`.

use crate::service::{RESOURCE, TopologyService};
use crate::survey::{Survey, description_digest};
use api::types::Requester;
use api::{ApiResult, Problem};
use machine::control::topology::TopologyUpdate;
use machine::draft::AuditDraft;

pub(crate) const ADOPTION_WARNING: &str =
    "this adopts the cluster: from then on the control plane has the nodes, and cluster.toml is only a seed";

/// The text that a second person approves, even if the adoption is only the first step of another request.
const ADOPTION_EFFECT: &str =
    "adopt the cluster for good, and create an online authority that signs the certificates of nodes";

impl TopologyService {
    /// Commits the current nodes as epoch 1, unless the cluster is already adopted.
    pub(crate) async fn adopt(&self, requester: &Requester) -> ApiResult<()> {
        self.adopt_as(self.node.caller_draft(requester, audit::Action::TopologyAdopt)).await
    }

    /// Adopts the cluster for the actor of `draft`, whose permission the caller has checked.
    pub async fn adopt_as(&self, draft: AuditDraft) -> ApiResult<()> {
        let seed = self.node.topology();
        if seed.is_adopted() {
            return Ok(());
        }
        let survey = Survey::take(&self.node, &seed, false).await;
        for (id, report) in seed.members.keys().map(|id| (*id, survey.0.get(id))) {
            if report.is_some_and(|report| report.epoch == 0 && report.description != description_digest(&seed)) {
                let other_name = seed.node_name(id);
                let local_name = &self.node.local.name;
                return Err(Problem::conflict(format!(
                    "{other_name} and {local_name} have different cluster.toml files: make them equal"
                )));
            }
        }
        // A dead node must not prevent its own replacement. The commit needs a majority anyway.
        let mut next = seed.next();
        crate::trust::add_initial_trust(self, &mut next).await?;
        let draft = AuditDraft { resource: Some(RESOURCE.into()), ..draft };
        let update = TopologyUpdate { effects: vec![ADOPTION_EFFECT.to_owned()], ..next.into() };
        if !self.try_commit(update, draft).await? && !self.node.is_adopted() {
            return Err(crate::service::outdated_problem());
        }
        // Under change control the authority is created only now. Another node may be faster.
        let created = self.ensure_authority().await;
        if self.node.topology().trust.online.is_empty() { created } else { Ok(()) }
    }
}
