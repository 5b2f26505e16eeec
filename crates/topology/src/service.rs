//! The state of the topic, and the functions that commit a topology.
//!
//! Invariant: an update is committed only on top of the topology that it was derived from; otherwise the caller gets a
//! conflict or retries.

use crate::only_copies::OnlyCopyFindings;
use crate::types::OnlyCopy;
use api::{ApiResult, Problem};
use machine::control::topology::TopologyUpdate;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::topology::KeyDestruction;
use model::{NodeId, Topology};
use parking_lot::Mutex;
use replica::Node;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use store::replication::links::ReplicationLinks;
use tokio::time::Instant;

pub(crate) const RESOURCE: &str = "topology";

/// The number of attempts to commit an edit that conflicts with concurrent ones.
const COMMIT_ATTEMPTS_MAX: usize = 8;

pub struct TopologyService {
    pub node: Arc<Node>,
    pub links: Arc<ReplicationLinks>,
    /// The text of this node's `[archive]`, for the nodes that it admits.
    pub archive_section: OnceLock<String>,
    /// The first online authority, if `holdfast init` has created it and this node sets the cluster up.
    pub first_authority: OnceLock<transport::IssuedCertificate>,
    /// The title and progress of the running change, while this node leads the control group.
    pub(crate) progress: Mutex<(Option<String>, ChangeProgress)>,
    /// The id of the running change, and the data without another copy that last blocked it.
    pub(crate) only_copies: Mutex<(u64, Vec<OnlyCopy>)>,
    /// The time since which each node has missed all surveys of this node.
    pub(crate) unreachable_since: Mutex<BTreeMap<NodeId, Instant>>,
    /// The reasons why healing does not act, while this node leads the control group.
    pub(crate) unhealed: Mutex<Vec<String>>,
    pub(crate) fill_sample: Mutex<Option<FillSample>>,
    /// The certificates in use, and the text of the API's; none in the simulator.
    pub(crate) certificates: Mutex<Option<(model::topology::ActiveCertificates, String)>>,
}

/// The things that the coordinator waits for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ChangeProgress {
    pub waiting: Vec<String>,
    pub is_stalled: bool,
}

/// The size of a moving tenant and of its copy at one time.
#[derive(Clone, Copy)]
pub(crate) struct FillSample {
    pub move_id: u64,
    pub at_ms: u64,
    pub size_bytes: u64,
    pub copied_bytes: u64,
}

impl TopologyService {
    pub fn new(node: Arc<Node>, links: Arc<ReplicationLinks>) -> Self {
        Self {
            node,
            links,
            archive_section: OnceLock::new(),
            first_authority: OnceLock::new(),
            progress: Mutex::default(),
            only_copies: Mutex::default(),
            unreachable_since: Mutex::default(),
            unhealed: Mutex::default(),
            fill_sample: Mutex::default(),
            certificates: Mutex::default(),
        }
    }

    /// Stores the only copies for an operator who wants to accept their loss, and returns the reasons to wait.
    pub(crate) fn record_findings(&self, topology: &Topology, findings: OnlyCopyFindings) -> Vec<String> {
        let waits = findings.wait_reasons(topology);
        *self.only_copies.lock() = (topology.running.as_ref().map_or(0, |running| running.id), findings.copies);
        waits
    }

    /// Commits the next topology. Returns `false` if another one was committed first.
    pub(crate) async fn try_commit(&self, update: TopologyUpdate, mut draft: AuditDraft) -> ApiResult<bool> {
        draft.fields.extend(hazards(&self.node.topology(), &update.topology));
        let topology = Arc::new(update.topology.clone());
        match self.node.submit_control(&ControlCommand::Topology { update: Box::new(update), draft }).await? {
            ControlOutcome::Done => {
                self.node.known_topology.update(&topology);
                Ok(true)
            }
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            _ => Ok(false),
        }
    }

    /// Like [`TopologyService::try_commit`], for a request whose sender decides whether to repeat it.
    pub(crate) async fn commit(&self, update: TopologyUpdate, draft: AuditDraft) -> ApiResult<()> {
        if self.try_commit(update, draft).await? { Ok(()) } else { Err(outdated_problem()) }
    }

    /// Commits a small edit that may happen beside a running change, and repeats it if another one comes first.
    pub(crate) async fn update(
        &self,
        effects: Vec<String>,
        draft: AuditDraft,
        edit: impl Fn(&mut Topology) -> ApiResult<()> + Send + Sync,
    ) -> ApiResult<()> {
        for _ in 0..COMMIT_ATTEMPTS_MAX {
            let mut next = self.node.topology().next();
            edit(&mut next)?;
            if self.try_commit(TopologyUpdate { effects: effects.clone(), ..next.into() }, draft.clone()).await? {
                return Ok(());
            }
        }
        Err(outdated_problem())
    }

    /// Returns the draft of an entry about something that the cluster does by itself.
    pub(crate) fn system_draft(&self, action: audit::Action, resource: String, text: &str) -> AuditDraft {
        let values = Some((None, Some(serde_json::Value::from(text).to_string())));
        AuditDraft { user: None, values, ..replica::audit_log::record::platform_draft(&self.node, action, resource) }
    }
}

pub(crate) fn outdated_problem() -> Problem {
    Problem::conflict("the topology has changed in the meantime: look at the plan again")
}

/// Returns the effects of an update that raise alerts. They go into its entry's `fields`: rules do not see values.
fn hazards(before: &Topology, next: &Topology) -> Vec<String> {
    let is_fenced =
        next.regions.keys().any(|region| before.is_replication_source(*region) && !next.is_replication_source(*region));
    let mut removed_regions = next.former_regions.iter().filter(|(id, _)| !before.former_regions.contains_key(*id));
    let is_forgotten = removed_regions.any(|(_, region)| region.cuts.is_some());
    let mut removed_nodes = next.former_nodes.iter().filter(|(id, _)| !before.former_nodes.contains_key(*id));
    let is_readable =
        removed_nodes.any(|(_, node)| !node.destruction.as_ref().is_some_and(KeyDestruction::is_effective));
    let conditions = [(is_fenced, "region_fenced"), (is_forgotten, "region_forgotten"), (is_readable, "disk_readable")];
    conditions.into_iter().filter(|(applies, _)| *applies).map(|(_, name)| name.to_owned()).collect()
}
