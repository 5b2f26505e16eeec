//! The leased task: observes its region every minute, and in the first region that serves also assesses all measures.
//!
//! It writes nothing before the probes are set up.

use super::changes::{self, Snapshot};
use super::history::{Row, Scope};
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
const REPORT_TRANSACTIONS_MAX: usize = 16;
const STATES: [MeasureState; 6] = [
    MeasureState::Satisfied,
    MeasureState::NoEvidence,
    MeasureState::Failed,
    MeasureState::Waiting,
    MeasureState::NotApplicable,
    MeasureState::RiskAccepted,
];

pub fn tasks(topic: &Arc<Assessor>) -> Vec<Arc<dyn LeasedTask>> {
    vec![Arc::new(Assessing(Arc::clone(topic))) as Arc<dyn LeasedTask>]
}

struct Assessing(Arc<Assessor>);

/// The reason why an assessment was not stored.
#[derive(Debug, thiserror::Error)]
enum AssessError {
    #[error("lease lost")]
    LeaseLost,
    #[error(transparent)]
    Failed(#[from] Problem),
}

/// Removes the gauge when this node stops assessing, so that no old counts stay.
struct Gauge<'a>(&'a Node);

impl Drop for Gauge<'_> {
    fn drop(&mut self) {
        self.clear();
    }
}

#[async_trait]
impl LeasedTask for Assessing {
    fn name(&self) -> String {
        "controls/status".into()
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let node = Arc::clone(&lease.node);
        let gauge = Gauge(&node);
        let mut known = None;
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
                known = None;
                gauge.clear();
                continue;
            }
            match assess(&mut lease, known.take()).await {
                Ok(snapshot) => gauge.show(known.insert(snapshot)),
                Err(AssessError::LeaseLost) => return LeaseLost,
                Err(error) => tracing::warn!(%error, "the measures were not assessed; retrying"),
            }
        }
    }
}

impl Gauge<'_> {
    fn clear(&self) {
        self.0.metrics.measures.reset();
        self.0.metrics.measures_in_part.reset();
    }

    fn show(&self, snapshot: &Snapshot) {
        let Some(scope_marks) = snapshot.scope_marks(Scope::Customers) else { return };
        for state in STATES {
            let count = (0..PLAN.measures.len()).filter(|place| scope_marks.state(*place) == state).count();
            self.0.metrics.measures.with_label_values(&[variant_name(&state).as_str()]).set(count as i64);
        }
        let lowered = (0..PLAN.measures.len()).filter(|place| PLAN.measures[*place].measure.lowered.is_some());
        let in_part = lowered.filter(|place| scope_marks.state(*place) == MeasureState::Satisfied).count();
        self.0.metrics.measures_in_part.with_label_values::<&str>(&[]).set(in_part as i64);
    }
}

/// Assesses, and stores the changes since the previous snapshot, or else since the stored one. Returns the new
/// snapshot.
async fn assess(lease: &mut LeaseHandle, known: Option<Snapshot>) -> Result<Snapshot, AssessError> {
    let node = Arc::clone(&lease.node);
    let reader = Arc::clone(&lease.node);
    let read = move || -> ApiResult<(Snapshot, Snapshot)> {
        let before = known.map_or_else(|| Snapshot::stored(&reader), Ok)?;
        Snapshot::take(&reader, &before).map(|snapshot| (before, snapshot))
    };
    let (mut before, mut snapshot) = run_blocking(read).await??;
    // The entries come before the rows: after a crash between them a break is reported twice, rather than never.
    for (place, state) in snapshot.broken(&before) {
        let resource = format!("controls/{}", PLAN.measures[place].measure.id);
        let user = Some(ACTOR.to_owned());
        let refused = Some(variant_name(&state));
        let entry = AuditDraft { user, refused, ..entry(&node, audit::Action::ControlBreak, resource) };
        node.write_audit(TenantId::PLATFORM, entry).await?;
    }
    let operations = operations(&node, &mut before, &snapshot)?;
    let assessed = entry(&node, audit::Action::ControlAssess, "assessments".into());
    for some in operations.chunks(TRANSACTION_ROWS_MAX * REPORT_TRANSACTIONS_MAX) {
        let writes = some
            .chunks(TRANSACTION_ROWS_MAX)
            .map(|rows| platform_transaction(rows.to_vec(), assessed.clone()))
            .collect();
        lease.checkpoint(Vec::new(), writes).await.map_err(|LeaseLost| AssessError::LeaseLost)?;
    }
    // A deleted tenant keeps its history while it can be restored.
    for (scope, marks) in before.marks {
        if is_erased(&node, scope, &snapshot) {
            delete(&node, scope).await?;
        } else {
            snapshot.marks.entry(scope).or_insert(marks);
        }
    }
    Ok(snapshot)
}

/// Returns the writes of an assessment: a time without assessments that has ended, the changes, and last the heartbeat.
fn operations(node: &Node, before: &mut Snapshot, snapshot: &Snapshot) -> ApiResult<Vec<RecordOperation>> {
    let last_ms = heartbeat::last_ms(node)?;
    // A clock that went back must not change the order of the rows.
    let at_ms = node.world.clock.wall_ms().max(last_ms.map_or(0, |last_ms| last_ms + 1));
    let mut rows = Vec::new();
    if let Some(silence) = last_ms.filter(|last_ms| heartbeat::is_silent(*last_ms, at_ms)).map(Row::silence) {
        before.marks.entry(Scope::Shared).or_default().apply(&silence);
        rows.push((changes::key(Scope::Shared, silence.at_ms, 0), silence));
    }
    rows.extend(snapshot.rows(before, at_ms));
    if rows.is_empty() && last_ms.is_some_and(|last_ms| at_ms < last_ms + heartbeat::EVERY_MS) {
        return Ok(Vec::new());
    }
    rows.iter().map(|(key, row)| write(key, row)).chain([write(heartbeat::KEY, &at_ms)]).collect()
}

fn write(key: &str, value: &impl Serialize) -> ApiResult<RecordOperation> {
    put_operation(ASSESSMENTS, key.to_owned(), WriteCondition::Always, value, format!("assessments/{key}"))
}

fn entry(node: &Node, action: audit::Action, resource: String) -> AuditDraft {
    AuditDraft { user: None, ..platform_draft(node, action, resource) }
}

fn is_erased(node: &Node, scope: Scope, assessed: &Snapshot) -> bool {
    let Scope::Tenant(tenant) = scope else { return false };
    let control = node.control();
    let mut of_tenant =
        control.erasures.values().filter(|one| one.tenant == tenant && one.subject == ErasureScope::Tenant);
    !assessed.marks.contains_key(&scope) && of_tenant.any(|erasure| erasure.ended_ms.is_some())
}

async fn delete(node: &Node, scope: Scope) -> ApiResult<()> {
    let mut keys = Vec::new();
    node.for_each_record(ASSESSMENTS, &scope.prefix(), |key, _| keys.push(key))?;
    for some in keys.chunks(TRANSACTION_OPERATIONS_MAX) {
        let command = Command::Purge(PurgeCommand::Expire(ExpiredRecords {
            tenant: TenantId::PLATFORM,
            table: ASSESSMENTS,
            schema_version: 1,
            keys: some.to_vec(),
            before: Hlc::from_bits(u64::MAX),
            draft: entry(node, audit::Action::RecordExpire, format!("assessments/{}", scope.prefix())),
        }));
        node.propose(node.home_group_id(), &command).await.map_err(submit_problem)?;
    }
    Ok(())
}
