//! Checks the records of a table against a change before it is made, in one snapshot of this region.
//!
//! The check is a read by the caller. Fields and records that the caller may not read never influence its result, not
//! even a count: a rule could otherwise be used to search them.

use super::Catalog;
use super::obstacles::{Schema, Survey, Test};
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
pub enum Check {
    Nothing,
    /// Refuses the change if a text cannot be read as its field's new type.
    Conversions,
    /// Refuses the change if any record violates it.
    All,
    /// Reports the violating records, and changes nothing.
    DryRun,
}

/// The tables that a check reads, as the session sees them.
type Targets = BTreeMap<TableId, AuthorizedTable>;

impl Catalog {
    /// Returns the result of the check, if one was made, or the refusal of the change.
    pub(super) async fn check_change(
        &self,
        who: &Requester,
        owner: &Tenant,
        table: &Table,
        changes: &[TableChange],
        check: Check,
    ) -> ApiResult<Option<TableCheck>> {
        let is_asked = matches!(check, Check::All | Check::DryRun);
        if !is_asked && !changes.iter().any(|change| matches!(change, TableChange::ChangeField(..))) {
            return Ok(None);
        }
        let control = self.node.control();
        if !control.all_tables(owner.id).any(|now| now == table) {
            return Err(changed());
        }
        let details = TableDetails::clone(&control.details(owner.id, table.id).unwrap_or_default());
        let before = Schema { table: table.clone(), details };
        let mut after = before.clone();
        if let Err(reason) = after.details.apply_changes(&mut after.table, changes.to_vec()) {
            // The control plane will refuse the change too, and audits that refusal.
            return if check == Check::DryRun { Err(Problem::invalid("body", reason)) } else { Ok(None) };
        }
        let mut tests = Test::all(&before, &after, self.node.world.clock.wall_ms());
        let parsed = tests.iter().filter(|test| matches!(test, Test::Parses(_)));
        let parsed: Vec<String> = parsed.flat_map(|test| test.names(&after.table)).collect();
        if !is_asked && (check == Check::Nothing || parsed.is_empty()) {
            return Ok(None);
        }
        // References to buckets are not checked: the recording may be uploaded later.
        let is_of_bucket = |test: &Test| matches!(test, Test::Refers(_, to) if control.is_bucket(owner.id, *to));
        tests.retain(|test| (is_asked || matches!(test, Test::Parses(_))) && !is_of_bucket(test));
        let found = Box::pin(self.apply_tests(who, owner, before, after, tests)).await?;
        if check != Check::DryRun {
            refuse(&found, &parsed)?;
        }
        Ok(Some(found))
    }

    /// Checks the constraints whose fields the session may read, and reports the others as unchecked.
    async fn apply_tests(
        &self,
        who: &Requester,
        owner: &Tenant,
        before: Schema,
        after: Schema,
        tests: Vec<Test>,
    ) -> ApiResult<TableCheck> {
        let gate = ReleaseGate::open(&self.node, who);
        let id = before.table.id;
        let targets = self.readable(who, owner, id, &tests).await?;
        let is_permitted = |test: &Test| {
            let Some(target) = targets.get(&id) else { return false };
            let is_hidden = |id: &FieldId| before.table.field_by_id(*id).is_some() && !target.mask.allows(*id);
            !test.fields().iter().any(is_hidden) && !matches!(test, Test::Refers(_, to) if !targets.contains_key(to))
        };
        let (tests, others): (Vec<Test>, Vec<Test>) = tests.into_iter().partition(is_permitted);
        let unchecked: BTreeSet<String> = others.iter().flat_map(|test| test.names(&after.table)).collect();
        let unchecked = Vec::from_iter(unchecked);
        let Some(target) = targets.get(&id).filter(|_| !tests.is_empty()) else {
            return Ok(TableCheck { complete: true, unchecked, ..TableCheck::default() });
        };
        let ids: BTreeSet<FieldId> = tests.iter().flat_map(Test::fields).collect();
        let fields: Vec<Field> = target.table.fields.iter().filter(|field| ids.contains(&field.id)).cloned().collect();
        let names: Vec<String> = fields.iter().map(|field| field.name.clone()).collect();
        let draft = self.node.caller_draft(who, audit::Action::RecordQuery);
        let draft = AuditDraft { resource: Some(target.record_resource("*")), fields: names.clone(), ..draft };
        self.node.write_audit(owner.id, draft).await?;
        let mut found = self.survey(owner, id, Arc::clone(&targets), Survey::new(before, after, tests)).await?;
        let mut shown = DisclosedRecords::default();
        for Obstacle { key, same_as, .. } in &found.obstacles {
            for key in std::iter::once(key).chain(same_as) {
                shown.add((owner.name.as_str(), target.table.name.as_str(), key.as_str()), "check", &names);
            }
        }
        self.node.export_table(who, target, &fields, &mut found.obstacles).await?;
        shown.release(&gate, "check").await?;
        Ok(TableCheck { unchecked, ..found })
    }

    /// Returns the table and those that the constraints refer to, if the session may read them in this region.
    async fn readable(
        &self,
        who: &Requester,
        owner: &Tenant,
        table: TableId,
        tests: &[Test],
    ) -> ApiResult<Arc<Targets>> {
        let mut targets = Targets::new();
        let capability = self.node.capability(&who.session);
        let is_here = !tests.is_empty() && self.node.serves(owner.id) && self.node.check_residency(owner).is_ok();
        for known in &owner.tables {
            let is_read =
                known.id == table || tests.iter().any(|test| matches!(test, Test::Refers(_, to) if *to == known.id));
            if is_here && is_read && capability.check_table(Action::RecordRead, known.id).is_ok() {
                let target = self.node.authorize_table(who, Action::RecordRead, &owner.name, &known.name).await?;
                if (target.table.id, target.table.version) != (known.id, known.version) {
                    return Err(changed());
                }
                targets.insert(known.id, target);
            }
        }
        Ok(Arc::new(targets))
    }

    /// Runs the checker on a snapshot that has every write which this region has acknowledged.
    async fn survey(
        &self,
        owner: &Tenant,
        table: TableId,
        targets: Arc<Targets>,
        survey: Survey,
    ) -> ApiResult<TableCheck> {
        let permit = Arc::clone(&self.checks).acquire_owned().await.expect("the semaphore is never closed");
        let data = self.node.tenant_group(owner.id);
        wait_for_index(data, data.group.read_index().await.ok_or_else(|| submit_problem(SubmitError::NoLeader))?)
            .await?;
        let problem = |error: io::Error| match error.kind() {
            machine::partitions::MOVED => submit_problem(SubmitError::Moved),
            _ => internal_problem("the records cannot be checked", &error),
        };
        let reader = data.machine.reader(self.node.tenant_partition(owner.id)).map_err(problem)?;
        // The region may have handed the tenant over while the check waited.
        self.node.check_residency(owner)?;
        let clock = Arc::clone(&self.node.world.clock);
        let until = clock.monotonic() + CHECK_TIME_MAX;
        let found = run_blocking(move || {
            let _permit = permit;
            scan(&reader, (table, targets.as_ref()), survey, || clock.monotonic() < until)
        });
        found.await?.map_err(problem)
    }
}

/// Feeds the checker the records that the session may read, until the table ends or a limit is reached.
fn scan(
    reader: &PartitionReader,
    (table, targets): (TableId, &Targets),
    mut survey: Survey,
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
    while may_continue() && !survey.is_full() {
        let select =
            RecordSelection::Range { from: String::new(), to: None, after, limit: limit::PAGE_RECORDS_MAX as u32 };
        let page = reader.read(tenant, table, &select)?;
        for (key, record) in &page.records {
            if mask_record(target, key, record).exists() {
                survey.add(key, record, exists)?;
            }
        }
        if page.next_cursor.is_none() {
            return Ok(TableCheck { complete: true, ..survey.found });
        }
        after = page.next_cursor;
    }
    Ok(survey.found)
}

/// Refuses a change if records violate it, or if the check is incomplete. An unchecked field is a reason only if it is
/// in `converted_fields`, because its values could be lost.
fn refuse(found: &TableCheck, parsed: &[String]) -> ApiResult<()> {
    let summary = if found.count > 0 {
        format!("{} of {} checked records are in the way: change them first", found.count, found.checked)
    } else if !found.complete {
        format!("the table is too large to check; none of its first {} records is in the way", found.checked)
    } else if let Some(name) = parsed.iter().find(|name| found.unchecked.contains(name)) {
        format!("texts in '{name}' that do not fit the new type would read as null, and this session cannot check them")
    } else {
        return Ok(());
    };
    let message = format!("{summary}; check=false makes the change anyway");
    let listed = found.obstacles.iter().map(|Obstacle { key, fields, reason, same_as }| {
        let other = same_as.as_ref().map(|other| format!(": '{other}'")).unwrap_or_default();
        Violation { at: format!("records/{key}"), message: format!("{}: {reason}{other}", fields.join(", ")) }
    });
    let violations = std::iter::once(Violation { at: "check".into(), message }).chain(listed).collect();
    Err(Problem::Invalid { violations })
}

fn changed() -> Problem {
    Problem::conflict("the table was changed concurrently: retry")
}
