//! Checks the records of a table against a change before it is made, in one snapshot of this region.
//!
//! The check is a read by the caller. Fields and records that the caller may not read never influence its result, not
//! even a count: a rule could otherwise be used to search them.

use super::Catalog;
use super::obstacles::{NewConstraint, RecordChecker, TableDefinition};
use crate::types::TableCheck;
use api::ApiResult;
use api::problem::{Problem, Violation};
use api::types::{Obstacle, Requester};
use identity::Action;
use machine::command::RecordSelection;
use machine::control::table::{TableChange, TableDetails};
use machine::draft::AuditDraft;
use machine::reads::reader::PartitionReader;
use model::{Field, FieldId, Table, TableId, Tenant, limit};
use replica::auth::authorize::AuthorizedTable;
use replica::problems::{internal_problem, submit_problem};
use replica::raft::batch::SubmitError;
use replica::release::mask::mask_record;
use replica::release::{DisclosedRecords, ReleaseGate};
use replica::wait::{run_blocking, wait_for_index};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a check. Its result is then marked as incomplete.
const CHECK_TIME_MAX: Duration = Duration::from_secs(8);

/// The checks of stored records that precede a change of their table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckMode {
    Skip,
    /// Refuses the change if a text cannot be read as its field's new type.
    Conversions,
    /// Refuses the change if any record violates it.
    All,
    /// Reports the violating records, and changes nothing.
    DryRun,
}

/// The tables that a check reads, as the session sees them.
type ReadableTables = BTreeMap<TableId, AuthorizedTable>;

impl Catalog {
    /// Returns the result of the check, if one was made, or the refusal of the change.
    pub(super) async fn check_change(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        table: &Table,
        changes: &[TableChange],
        mode: CheckMode,
    ) -> ApiResult<Option<TableCheck>> {
        let is_full_check = matches!(mode, CheckMode::All | CheckMode::DryRun);
        if !is_full_check && !changes.iter().any(|change| matches!(change, TableChange::ChangeField(..))) {
            return Ok(None);
        }
        let control = self.node.control();
        if !control.all_tables(tenant.id).any(|current| current == table) {
            return Err(concurrent_change_error());
        }
        let details = TableDetails::clone(&control.details(tenant.id, table.id).unwrap_or_default());
        let before = TableDefinition { table: table.clone(), details };
        let mut after = before.clone();
        if let Err(reason) = after.details.apply_changes(&mut after.table, changes.to_vec()) {
            // The control plane will refuse the change too, and audits that refusal.
            return if mode == CheckMode::DryRun { Err(Problem::invalid("body", reason)) } else { Ok(None) };
        }
        let mut constraints = NewConstraint::from_change(&before, &after, self.node.world.clock.wall_ms());
        let converted_fields =
            constraints.iter().filter(|constraint| matches!(constraint, NewConstraint::Conversion(_)));
        let converted_fields: Vec<String> =
            converted_fields.flat_map(|constraint| constraint.field_names(&after.table)).collect();
        if !is_full_check && (mode == CheckMode::Skip || converted_fields.is_empty()) {
            return Ok(None);
        }
        // References to buckets are not checked: the recording may be uploaded later.
        let refers_to_bucket = |constraint: &NewConstraint| matches!(constraint, NewConstraint::Reference(_, to) if control.is_bucket(tenant.id, *to));
        constraints.retain(|constraint| {
            (is_full_check || matches!(constraint, NewConstraint::Conversion(_))) && !refers_to_bucket(constraint)
        });
        let result = Box::pin(self.check_constraints(requester, tenant, before, after, constraints)).await?;
        if mode != CheckMode::DryRun {
            require_passed(&result, &converted_fields)?;
        }
        Ok(Some(result))
    }

    /// Checks the constraints whose fields the session may read, and reports the others as unchecked.
    async fn check_constraints(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        before: TableDefinition,
        after: TableDefinition,
        constraints: Vec<NewConstraint>,
    ) -> ApiResult<TableCheck> {
        let gate = ReleaseGate::open(&self.node, requester);
        let id = before.table.id;
        let targets = self.readable_tables(requester, tenant, id, &constraints).await?;
        let is_permitted = |constraint: &NewConstraint| {
            let Some(target) = targets.get(&id) else { return false };
            let is_hidden = |id: &FieldId| before.table.field_by_id(*id).is_some() && !target.mask.allows(*id);
            !constraint.fields().iter().any(is_hidden)
                && !matches!(constraint, NewConstraint::Reference(_, to) if !targets.contains_key(to))
        };
        let (constraints, forbidden): (Vec<NewConstraint>, Vec<NewConstraint>) =
            constraints.into_iter().partition(is_permitted);
        let unchecked: BTreeSet<String> =
            forbidden.iter().flat_map(|constraint| constraint.field_names(&after.table)).collect();
        let unchecked = Vec::from_iter(unchecked);
        let Some(target) = targets.get(&id).filter(|_| !constraints.is_empty()) else {
            return Ok(TableCheck { complete: true, unchecked, ..TableCheck::default() });
        };
        let ids: BTreeSet<FieldId> = constraints.iter().flat_map(NewConstraint::fields).collect();
        let fields: Vec<Field> = target.table.fields.iter().filter(|field| ids.contains(&field.id)).cloned().collect();
        let names: Vec<String> = fields.iter().map(|field| field.name.clone()).collect();
        let draft = self.node.caller_draft(requester, audit::Action::RecordQuery);
        let draft = AuditDraft { resource: Some(target.record_resource("*")), fields: names.clone(), ..draft };
        self.node.write_audit(tenant.id, draft).await?;
        let mut result =
            self.run_checker(tenant, id, Arc::clone(&targets), RecordChecker::new(before, after, constraints)).await?;
        let mut disclosed = DisclosedRecords::default();
        for Obstacle { key, same_as, .. } in &result.obstacles {
            for key in std::iter::once(key).chain(same_as) {
                disclosed.add((tenant.name.as_str(), target.table.name.as_str(), key.as_str()), "check", &names);
            }
        }
        self.node.export_table(requester, target, &fields, &mut result.obstacles).await?;
        disclosed.release(&gate, "check").await?;
        Ok(TableCheck { unchecked, ..result })
    }

    /// Returns the table and those that the constraints refer to, if the session may read them in this region.
    async fn readable_tables(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        table: TableId,
        constraints: &[NewConstraint],
    ) -> ApiResult<Arc<ReadableTables>> {
        let mut targets = ReadableTables::new();
        let capability = self.node.capability(&requester.session);
        let is_served_here =
            !constraints.is_empty() && self.node.serves(tenant.id) && self.node.check_residency(tenant).is_ok();
        for candidate in &tenant.tables {
            let is_needed = candidate.id == table
                || constraints
                    .iter()
                    .any(|constraint| matches!(constraint, NewConstraint::Reference(_, to) if *to == candidate.id));
            if is_served_here && is_needed && capability.check_table(Action::RecordRead, candidate.id).is_ok() {
                let target =
                    self.node.authorize_table(requester, Action::RecordRead, &tenant.name, &candidate.name).await?;
                if (target.table.id, target.table.version) != (candidate.id, candidate.version) {
                    return Err(concurrent_change_error());
                }
                targets.insert(candidate.id, target);
            }
        }
        Ok(Arc::new(targets))
    }

    /// Runs the checker on a snapshot that has every write which this region has acknowledged.
    async fn run_checker(
        &self,
        tenant: &Tenant,
        table: TableId,
        targets: Arc<ReadableTables>,
        checker: RecordChecker,
    ) -> ApiResult<TableCheck> {
        let permit = Arc::clone(&self.check_permits).acquire_owned().await.expect("the semaphore is never closed");
        let data = self.node.tenant_group(tenant.id);
        wait_for_index(data, data.group.read_index().await.ok_or_else(|| submit_problem(SubmitError::NoLeader))?)
            .await?;
        let to_problem = |error: io::Error| match error.kind() {
            machine::partitions::MOVED => submit_problem(SubmitError::Moved),
            _ => internal_problem("the records cannot be checked", &error),
        };
        let reader = data.machine.reader(self.node.tenant_partition(tenant.id)).map_err(to_problem)?;
        // The region may have handed the tenant over while the check waited.
        self.node.check_residency(tenant)?;
        let clock = Arc::clone(&self.node.world.clock);
        let deadline = clock.monotonic() + CHECK_TIME_MAX;
        let result = run_blocking(move || {
            let _permit = permit;
            scan_table(&reader, (table, targets.as_ref()), checker, || clock.monotonic() < deadline)
        });
        result.await?.map_err(to_problem)
    }
}

/// Feeds the checker the records that the session may read, until the table ends or a limit is reached.
fn scan_table(
    reader: &PartitionReader,
    (table, targets): (TableId, &ReadableTables),
    mut checker: RecordChecker,
    may_continue: impl Fn() -> bool,
) -> io::Result<TableCheck> {
    let target = &targets[&table];
    let mut after = None;
    let tenant = target.tenant.id;
    let exists = |table: TableId, key: &str| -> io::Result<bool> {
        Ok(reader.record(tenant, table, key)?.is_some_and(|(record, _)| {
            // A reference to a restricted record is intact.
            targets[&table].restricted.contains(key) && record.exists()
                || mask_record(&targets[&table], key, &record).exists()
        }))
    };
    while may_continue() && !checker.is_full() {
        let select =
            RecordSelection::Range { from: String::new(), to: None, after, limit: limit::PAGE_RECORDS_MAX as u32 };
        let page = reader.read(tenant, table, &select)?;
        for (key, record) in &page.records {
            if mask_record(target, key, record).exists() {
                checker.check_record(key, record, exists)?;
            }
        }
        if page.next_cursor.is_none() {
            return Ok(TableCheck { complete: true, ..checker.result });
        }
        after = page.next_cursor;
    }
    Ok(checker.result)
}

/// Refuses a change if records violate it, or if the check is incomplete. An unchecked field is a reason only if it is
/// in `converted_fields`, because its values could be lost.
fn require_passed(result: &TableCheck, converted_fields: &[String]) -> ApiResult<()> {
    let summary = if result.count > 0 {
        format!("{} of {} checked records are in the way: change them first", result.count, result.checked)
    } else if !result.complete {
        format!("the table is too large to check; none of its first {} records is in the way", result.checked)
    } else if let Some(name) = converted_fields.iter().find(|name| result.unchecked.contains(name)) {
        format!("texts in '{name}' that do not fit the new type would read as null, and this session cannot check them")
    } else {
        return Ok(());
    };
    let message = format!("{summary}; check=false makes the change anyway");
    let record_violations = result.obstacles.iter().map(|Obstacle { key, fields, reason, same_as }| {
        let other = same_as.as_ref().map(|other| format!(": '{other}'")).unwrap_or_default();
        Violation { at: format!("records/{key}"), message: format!("{}: {reason}{other}", fields.join(", ")) }
    });
    let violations = std::iter::once(Violation { at: "check".into(), message }).chain(record_violations).collect();
    Err(Problem::Invalid { violations })
}

fn concurrent_change_error() -> Problem {
    Problem::conflict("the table was changed concurrently: retry")
}
