//! The leased task: observes its region every minute, and in the first region that serves also assesses all measures.
//!
//! It writes nothing before the probes are set up.

use super::changes::{self, AssessmentSnapshot};
use super::history::{HistoryRow, HistoryScope};
use super::plan::PLAN;
use super::{Assessor, heartbeat};
use crate::types::MeasureState;
use api::{ApiResult, Problem};
use async_trait::async_trait;
use machine::command::{Command, RecordOperation, WriteCondition};
use machine::control::erasure::ErasureScope;
use machine::control::platform::ASSESSMENTS;
use machine::draft::AuditDraft;
use machine::retention::cleanup::{ExpiredRecords, PurgeCommand};
use model::limit::TRANSACTION_OPERATIONS_MAX;
use model::{Hlc, TenantId};
use replica::Node;
use replica::audit_log::record::platform_draft;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use replica::platform::{platform_transaction, put_operation, variant_name};
use replica::problems::submit_problem;
use replica::wait::run_blocking;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// The actor of `control.break` entries; no login has a colon. Without one, their alerts would join all others by node
/// and region.
const ACTOR: &str = "holdfast:controls";
const INTERVAL: Duration = Duration::from_secs(60);
/// The number of rows in a transaction. They stay within its size even if each is as large as a value can be.
const TRANSACTION_ROWS_MAX: usize = 15;
/// The most transactions in one checkpoint of the lease.
const CHECKPOINT_TRANSACTIONS_MAX: usize = 16;
const STATES: [MeasureState; 6] = [
    MeasureState::Satisfied,
    MeasureState::NoEvidence,
    MeasureState::Failed,
    MeasureState::Waiting,
    MeasureState::NotApplicable,
    MeasureState::RiskAccepted,
];

pub fn leased_tasks(assessor: &Arc<Assessor>) -> Vec<Arc<dyn LeasedTask>> {
    vec![Arc::new(AssessmentTask(Arc::clone(assessor))) as Arc<dyn LeasedTask>]
}

struct AssessmentTask(Arc<Assessor>);

/// The reason why an assessment was not stored.
#[derive(Debug, thiserror::Error)]
enum AssessError {
    #[error("lease lost")]
    LeaseLost,
    #[error(transparent)]
    Failed(#[from] Problem),
}

/// Removes the gauge when this node stops assessing, so that no old counts stay.
struct MeasureGauges<'a>(&'a Node);

impl Drop for MeasureGauges<'_> {
    fn drop(&mut self) {
        self.clear();
    }
}

#[async_trait]
impl LeasedTask for AssessmentTask {
    fn name(&self) -> String {
        "controls/status".into()
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let node = Arc::clone(&lease.node);
        let gauges = MeasureGauges(&node);
        let mut previous = None;
        loop {
            tokio::time::sleep(node.world.until_next_tick(INTERVAL)).await;
            if !node.has_probes() {
                continue;
            }
            if let Err(error) = self.0.observe_region().await {
                tracing::warn!(%error, "the observations of the region were not stored; retrying");
            }
            if node.serving_regions().first() != Some(&node.region.id) {
                // Another region assesses, so the marks and counts of this one would grow old.
                previous = None;
                gauges.clear();
                continue;
            }
            match assess_and_store(&mut lease, previous.take()).await {
                Ok(snapshot) => gauges.update(previous.insert(snapshot)),
                Err(AssessError::LeaseLost) => return LeaseLost,
                Err(error) => tracing::warn!(%error, "the measures were not assessed; retrying"),
            }
        }
    }
}

impl MeasureGauges<'_> {
    fn clear(&self) {
        self.0.metrics.measures.reset();
        self.0.metrics.measures_in_part.reset();
    }

    fn update(&self, snapshot: &AssessmentSnapshot) {
        let Some(scope_marks) = snapshot.scope_marks(HistoryScope::Customers) else { return };
        for state in STATES {
            let count = (0..PLAN.measures.len()).filter(|index| scope_marks.measure_state(*index) == state).count();
            self.0.metrics.measures.with_label_values(&[variant_name(&state).as_str()]).set(count as i64);
        }
        let lowered = (0..PLAN.measures.len()).filter(|index| PLAN.measures[*index].measure.lowered.is_some());
        let in_part = lowered.filter(|index| scope_marks.measure_state(*index) == MeasureState::Satisfied).count();
        self.0.metrics.measures_in_part.with_label_values::<&str>(&[]).set(in_part as i64);
    }
}

/// Assesses, and stores the changes since the previous snapshot, or else since the stored one. Returns the new
/// snapshot.
async fn assess_and_store(
    lease: &mut LeaseHandle,
    previous: Option<AssessmentSnapshot>,
) -> Result<AssessmentSnapshot, AssessError> {
    let node = Arc::clone(&lease.node);
    let task_node = Arc::clone(&lease.node);
    let read = move || -> ApiResult<(AssessmentSnapshot, AssessmentSnapshot)> {
        let before = previous.map_or_else(|| AssessmentSnapshot::load(&task_node), Ok)?;
        AssessmentSnapshot::assess(&task_node, &before).map(|snapshot| (before, snapshot))
    };
    let (mut before, mut snapshot) = run_blocking(read).await??;
    // The entries come before the rows: after a crash between them a break is reported twice, rather than never.
    for (index, state) in snapshot.broken_since(&before) {
        let resource = format!("controls/{}", PLAN.measures[index].measure.id);
        let user = Some(ACTOR.to_owned());
        let refused = Some(variant_name(&state));
        let entry = AuditDraft { user, refused, ..audit_draft(&node, audit::Action::ControlBreak, resource) };
        node.write_audit(TenantId::PLATFORM, entry).await?;
    }
    let operations = history_operations(&node, &mut before, &snapshot)?;
    let assess_draft = audit_draft(&node, audit::Action::ControlAssess, "assessments".into());
    for chunk in operations.chunks(TRANSACTION_ROWS_MAX * CHECKPOINT_TRANSACTIONS_MAX) {
        let writes = chunk
            .chunks(TRANSACTION_ROWS_MAX)
            .map(|rows| platform_transaction(rows.to_vec(), assess_draft.clone()))
            .collect();
        lease.checkpoint(Vec::new(), writes).await.map_err(|LeaseLost| AssessError::LeaseLost)?;
    }
    // A deleted tenant keeps its history while it can be restored.
    for (scope, marks) in before.marks {
        if is_erased(&node, scope, &snapshot) {
            delete_history(&node, scope).await?;
        } else {
            snapshot.marks.entry(scope).or_insert(marks);
        }
    }
    Ok(snapshot)
}

/// Returns the writes of an assessment: a time without assessments that has ended, the changes, and last the heartbeat.
fn history_operations(
    node: &Node,
    before: &mut AssessmentSnapshot,
    snapshot: &AssessmentSnapshot,
) -> ApiResult<Vec<RecordOperation>> {
    let last_ms = heartbeat::last_ms(node)?;
    // A clock that went back must not change the order of the rows.
    let at_ms = node.world.clock.wall_ms().max(last_ms.map_or(0, |last_ms| last_ms + 1));
    let mut rows = Vec::new();
    if let Some(unassessed) =
        last_ms.filter(|last_ms| heartbeat::is_stale(*last_ms, at_ms)).map(HistoryRow::unassessed_after)
    {
        before.marks.entry(HistoryScope::Shared).or_default().apply(&unassessed);
        rows.push((changes::row_key(HistoryScope::Shared, unassessed.at_ms, 0), unassessed));
    }
    rows.extend(snapshot.rows_since(before, at_ms));
    if rows.is_empty() && last_ms.is_some_and(|last_ms| at_ms < last_ms + heartbeat::INTERVAL_MS) {
        return Ok(Vec::new());
    }
    rows.iter()
        .map(|(key, row)| assessment_operation(key, row))
        .chain([assessment_operation(heartbeat::KEY, &at_ms)])
        .collect()
}

fn assessment_operation(key: &str, value: &impl Serialize) -> ApiResult<RecordOperation> {
    put_operation(ASSESSMENTS, key.to_owned(), WriteCondition::Always, value, format!("assessments/{key}"))
}

fn audit_draft(node: &Node, action: audit::Action, resource: String) -> AuditDraft {
    AuditDraft { user: None, ..platform_draft(node, action, resource) }
}

fn is_erased(node: &Node, scope: HistoryScope, snapshot: &AssessmentSnapshot) -> bool {
    let HistoryScope::Tenant(tenant) = scope else { return false };
    let control = node.control();
    let mut tenant_erasures =
        control.erasures.values().filter(|erasure| erasure.tenant == tenant && erasure.subject == ErasureScope::Tenant);
    !snapshot.marks.contains_key(&scope) && tenant_erasures.any(|erasure| erasure.ended_ms.is_some())
}

async fn delete_history(node: &Node, scope: HistoryScope) -> ApiResult<()> {
    let mut keys = Vec::new();
    node.for_each_record(ASSESSMENTS, &scope.prefix(), |key, _| keys.push(key))?;
    for chunk in keys.chunks(TRANSACTION_OPERATIONS_MAX) {
        let command = Command::Purge(PurgeCommand::Expire(ExpiredRecords {
            tenant: TenantId::PLATFORM,
            table: ASSESSMENTS,
            schema_version: 1,
            keys: chunk.to_vec(),
            before: Hlc::from_bits(u64::MAX),
            draft: audit_draft(node, audit::Action::RecordExpire, format!("assessments/{}", scope.prefix())),
        }));
        node.propose(node.home_group_id(), &command).await.map_err(submit_problem)?;
    }
    Ok(())
}
