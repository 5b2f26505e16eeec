//! Handlers that read and change retention periods and legal holds.

use super::Retention;
use crate::types::{LegalHold, LogRetention, RetentionChanges, RetentionView, TableRetention};
use api::ApiResult;
use api::problem::{Problem, Violation};
use api::types::Requester;
use identity::Action;
use machine::control::retention::{RetentionChange, RetentionKind};
use machine::control::{ControlCommand, ControlOutcome};
use model::cluster::Environment;
use model::duration::DAY_MS;
use model::{Table, TenantId};
use replica::audit_log::record::with_resource_and_values;
use replica::problems::internal_problem;

/// The longest time that can be set, in days.
const DAYS_MAX: u64 = 36_500;
/// The size limit of the reason of a legal hold, in bytes.
const REASON_BYTES_MAX: usize = 2048;
const RESOURCE: &str = "retention";

impl Retention {
    pub async fn get_retention(&self, requester: &Requester) -> ApiResult<RetentionView> {
        self.node.authorize(requester, Action::ClusterRead, TenantId::PLATFORM, RESOURCE).await?;
        self.node.audit_view(requester, RESOURCE).await?;
        Ok(self.retention_view())
    }

    /// Applies all of the changes or none.
    pub async fn change_retention(&self, requester: &Requester, changes: RetentionChanges) -> ApiResult<RetentionView> {
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        let values = serde_json::json!({
            "logs": changes.logs, "tables": changes.tables, "holds": changes.holds,
        });
        let changes = self.parse_retention_changes(changes)?;
        let draft = self.node.caller_draft(requester, audit::Action::RetentionUpdate);
        let draft = with_resource_and_values(draft, RESOURCE.into(), &values);
        match self.node.execute_control(&ControlCommand::ChangeRetention { changes, draft }, "retention").await? {
            ControlOutcome::Done => Ok(self.retention_view()),
            other => Err(internal_problem("a change of retention had an unexpected result", &format!("{other:?}"))),
        }
    }

    /// Returns the shortest time that can be set. Clusters for development may try out short ones.
    fn minimum_period_ms(&self, kind: RetentionKind) -> u64 {
        if self.node.cluster().environment == Environment::Development { 1_000 } else { kind.min_ms() }
    }

    fn retention_view(&self) -> RetentionView {
        let control = self.node.control();
        let retention = &control.retention;
        let logs = RetentionKind::ALL.into_iter().map(|kind| LogRetention {
            name: kind.name().into(),
            seconds: retention.period_ms(kind) / 1_000,
            default_seconds: kind.default_ms() / 1_000,
            least_seconds: self.minimum_period_ms(kind) / 1_000,
        });
        let table = |tenant: &model::Tenant, table: &Table| {
            let period_ms = control.imposed_retention_ms(tenant.id, table.id)?;
            let days = Some(period_ms.div_ceil(DAY_MS));
            let seconds = (period_ms % DAY_MS > 0).then_some(period_ms / 1_000);
            Some(TableRetention {
                tenant: tenant.name.clone(),
                table: table.name.clone(),
                days,
                seconds,
                agreed: !retention.tables.contains_key(&(tenant.id, table.id)),
            })
        };
        let hold = |(tenant, reason): (&TenantId, &String)| {
            let tenant = control.tenants.get(tenant)?;
            Some(LegalHold { tenant: tenant.name.clone(), reason: Some(reason.clone()) })
        };
        RetentionView {
            logs: logs.collect(),
            tables: control
                .tenants
                .values()
                .flat_map(|tenant| tenant.tables.iter().filter_map(|definition| table(tenant, definition)))
                .collect(),
            holds: retention.holds.iter().filter_map(hold).collect(),
        }
    }

    /// Converts the requested changes. The error lists all violations.
    fn parse_retention_changes(&self, request: RetentionChanges) -> ApiResult<Vec<RetentionChange>> {
        let control = self.node.control();
        let mut changes = Vec::new();
        let mut violations = Vec::new();
        let mut add = |path: String, change: Result<RetentionChange, String>| match change {
            Ok(change) => changes.push(change),
            Err(message) => violations.push(Violation { at: path, message }),
        };
        for (name, seconds) in request.logs {
            let kind = RetentionKind::ALL.into_iter().find(|kind| kind.name() == name);
            let names = || RetentionKind::ALL.map(RetentionKind::name).join(", ");
            let change = kind.ok_or_else(|| format!("unknown; there are {}", names())).and_then(|kind| {
                let minimum = self.minimum_period_ms(kind) / 1_000;
                let maximum = DAYS_MAX * DAY_MS / 1_000;
                let is_in_range = (minimum..=maximum).contains(&seconds);
                is_in_range
                    .then(|| RetentionChange::Period(kind, seconds * 1_000))
                    .ok_or(format!("{minimum} to {maximum} seconds"))
            });
            add(format!("logs.{name}"), change);
        }
        for (index, TableRetention { tenant, table, days, seconds, .. }) in request.tables.into_iter().enumerate() {
            let tenant_info = control.tenant(&tenant).filter(|tenant_info| tenant_info.id != TenantId::PLATFORM);
            let target: Option<(TenantId, &Table)> =
                tenant_info.and_then(|tenant_info| Some((tenant_info.id, tenant_info.table_or_bucket(&table)?)));
            let minimum_ms = self.minimum_period_ms(RetentionKind::DroppedTables);
            let period_ms =
                seconds.map(|seconds| seconds.saturating_mul(1_000)).or(days.map(|days| days.saturating_mul(DAY_MS)));
            let under_agreement = target
                .filter(|(tenant, _)| control.is_bound_by_safeguard(*tenant, model::register::safeguard::RETENTION));
            let agreed_ms = under_agreement
                .and_then(|(tenant, table)| control.agreed_retention_ms(tenant, table.id))
                .unwrap_or(u64::MAX);
            let change = match (target, period_ms) {
                _ if period_ms.unwrap_or(u64::MAX) > agreed_ms => {
                    Err(format!("the tenant's agreement allows {} days at most", agreed_ms / DAY_MS))
                }
                (None, _) => Err(format!("there is no table '{table}' of '{tenant}'")),
                (Some(_), Some(period_ms)) if !(minimum_ms..=DAYS_MAX * DAY_MS).contains(&period_ms) => {
                    Err(format!("1 to {DAYS_MAX} days"))
                }
                (Some((tenant, table)), period_ms) => Ok(RetentionChange::Table(tenant, table.id, period_ms)),
            };
            add(format!("tables[{index}]"), change);
        }
        for (index, LegalHold { tenant, reason }) in request.holds.into_iter().enumerate() {
            let is_invalid = |reason: &String| reason.trim().is_empty() || reason.len() > REASON_BYTES_MAX;
            // A hold applies to a deleted tenant too.
            let deleted = control.tenant_ids.get(&tenant);
            let change = match control.tenant(&tenant).map(|tenant| tenant.id).or(deleted.copied()) {
                None => Err(format!("there is no tenant '{tenant}'")),
                Some(_) if reason.as_ref().is_some_and(is_invalid) => {
                    Err(format!("a reason has 1 to {REASON_BYTES_MAX} bytes"))
                }
                Some(tenant) => Ok(RetentionChange::Hold(tenant, reason)),
            };
            add(format!("holds[{index}]"), change);
        }
        if violations.is_empty() { Ok(changes) } else { Err(Problem::Invalid { violations }) }
    }
}
