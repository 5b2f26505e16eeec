//! Writes of records, single or in transactions.
//!
//! A handler converts the request and commits it. If the state machine knows a newer schema than this node, the handler
//! waits for that schema and starts again. A request that cannot be converted may be a retry from before a change of
//! the table, so `replay_or_fail` looks for its stored result. *Strong* tables are written in the tenant's home region.

use super::change::{Converted, Reference};
use super::comparison::{self, Mode};
use super::read::view;
use super::replay::idempotency;
use super::{Records, etag};
use crate::defects;
use crate::replication::home::{self, HomeFailed, remote_problem};
use crate::types::{Change, Durable, INCOMPLETE, Operation, OperationResult, Transacted, ValueForm, Written};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::{Precondition, RecordAt, Requester, WriteOptions};
use identity::Action;
use machine::command::{
    Command, ConstraintsByTable, Deferral, DiffCommand, FieldDiff, OperationChange, Outcome, RecordOperation,
    RecordTransaction, TransactionRefusal, WriteCommand, WriteCondition, WriteResult as CommittedWrite,
};
use machine::compat::since;
use machine::control::table::column_names;
use machine::draft::AuditDraft;
use machine::records::generated;
use model::{FieldId, Record, RegionId, Tenant, limit};
use replica::control::UPGRADE_REQUIRED;
use replica::problems::{RETRY_AFTER, internal_problem, submit_problem};
use replica::release::ReleaseGate;
use replica::telemetry::trace;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tracing::Instrument as _;

/// The time that a node has to learn of a constraint that its region enforces already.
const SCHEMA_WAIT: Duration = Duration::from_secs(2);
/// The time to wait until a write in the home region has replicated to this one, so that local reads see it.
const REPLICATION_WAIT: Duration = Duration::from_secs(1);

/// The additional data that a caller wants with the result of a transaction.
enum Report {
    Nothing,
    /// The resulting records. The audit draft is that of their read.
    Records(Box<AuditDraft>),
    /// The differences. See [`Compare::dry_run`] for the drafts.
    Differences(Option<Vec<AuditDraft>>),
}

/// A durable transaction, with the records or the differences of its [`Report`].
type Committed = (CommittedWrite, Vec<Option<Record>>, Vec<Vec<FieldDiff>>);

impl Records {
    /// Changes one record. See [`Precondition`] for how each precondition applies to each [`Change`].
    pub async fn write_record(
        &self,
        who: &Requester,
        at: &RecordAt,
        change: Change,
        precondition: Precondition,
        write: &WriteOptions,
    ) -> ApiResult<Written> {
        let span =
            trace::child_of_request(tracing::debug_span!("write", node = %self.node.local.name), who.caller.trace);
        let work = async {
            let gate = write.returns_record.then(|| ReleaseGate::open(&self.node, who));
            let (target, readable, (done, records, _)) = loop {
                let known = self.node.control().version;
                let target = self.node.authorize_table(who, action_of(&change), &at.tenant, &at.table).await?;
                let mut operations = Vec::with_capacity(1);
                // "Exists, with none of these tags" takes two operations: a check of existence, then the change.
                if matches!(precondition.split().0, Precondition::ExistsOtherwise(_)) {
                    let mut exists = self.convert(who, &target, &at.key, None, &Precondition::Exists, "").await?;
                    // As in every write, a record exists whichever fields it has.
                    exists.operation.visible_fields = None;
                    operations.push(exists);
                }
                match self.convert(who, &target, &at.key, Some(&change), &precondition, "").await {
                    Ok(operation) => operations.push(operation),
                    Err(problem) => {
                        let count = operations.len() + 1;
                        let done = Box::pin(self.replayed_or(problem, who, target.tenant.id, write, count)).await?;
                        break (target, None, (done, Vec::new(), Vec::new()));
                    }
                }
                let readable = match write.returns_record {
                    true => Some(self.node.authorize_table(who, Action::RecordRead, &at.tenant, &at.table).await?),
                    false => None,
                };
                let report = readable.as_ref().map_or(Report::Nothing, |readable| {
                    let resource = readable.record_resource(&at.key);
                    let fields = &readable.table.fields;
                    Report::Records(Box::new(self.read_draft(who, audit::Action::RecordView, resource, fields)))
                });
                match self.commit(who, &target.tenant, operations, write, report).await? {
                    Some(committed) => break (target, readable, committed),
                    None => self.wait_for_control(known).await?,
                }
            };
            let (existed, version) = done.operations.last().copied().unwrap_or((false, None));
            let key = matches!(change, Change::Insert(_)).then(|| generated::key(done.stamp, 0));
            let record =
                records.last().and_then(Option::as_ref).zip(readable.as_ref()).and_then(|(record, readable)| {
                    view(readable, &readable.table.fields, ValueForm::Number, key.as_ref().unwrap_or(&at.key), record)
                });
            let record = self.node.export_written(who, readable.as_ref(), record).await;
            let durable = self.wait_durable(&target.tenant, done.stamp, write.durability).await;
            // The write has succeeded, so a session that has lost its rights meanwhile only gets no record.
            let record = match &gate {
                Some(gate) if gate.confirm().await.is_ok() => record,
                _ => None,
            };
            Ok(Written {
                durable,
                key,
                created: !existed && version.is_some(),
                etag: version.map(etag::of),
                token: self.sign(target.tenant.id, done.vector)?,
                replayed: done.replayed,
                record,
            })
        };
        work.instrument(span).await
    }

    /// Changes several records of one tenant: all or nothing.
    pub async fn transact(
        &self,
        who: &Requester,
        tenant: &str,
        requested: Vec<Operation>,
        write: &WriteOptions,
    ) -> ApiResult<Transacted> {
        self.transact_in(Mode::Plain, who, tenant, requested, write).await
    }

    pub(super) async fn transact_in(
        &self,
        mode: Mode,
        who: &Requester,
        tenant: &str,
        requested: Vec<Operation>,
        write: &WriteOptions,
    ) -> ApiResult<Transacted> {
        let span =
            trace::child_of_request(tracing::debug_span!("transact", node = %self.node.local.name), who.caller.trace);
        let work = async {
            let gate = (mode != Mode::Plain).then(|| ReleaseGate::open(&self.node, who));
            let mut comparable = Vec::new();
            let (owner, (done, _, differences)) = 'attempts: loop {
                let known = self.node.control().version;
                let owner = self.node.authorize_tenant(who, tenant).await?;
                if mode != Mode::Plain && self.node.control().feature_version < since::COMPARISONS {
                    return Err(Problem::conflict(UPGRADE_REQUIRED));
                }
                comparable.clear();
                let mut operations = Vec::with_capacity(requested.len());
                let mut touched = BTreeSet::new();
                for (index, request) in requested.iter().enumerate() {
                    let action = request.change.as_ref().map_or(Action::RecordRead, action_of);
                    let target = self.node.authorize_table(who, action, tenant, &request.table).await?;
                    let at = format!("operations[{index}]");
                    if !is_insert(request) && !touched.insert((target.table.id, &request.key)) {
                        return Err(Problem::invalid(at, "this record already has an operation in the transaction"));
                    }
                    comparable.extend((mode != Mode::Plain).then(|| self.comparable(who, &target, request)));
                    let change = request.change.as_ref();
                    let precondition = &request.precondition;
                    match self.convert(who, &target, &request.key, change, precondition, &at).await {
                        Ok(mut operation) => {
                            if let Some(written_ms) = request.written_ms {
                                self.node
                                    .authorize(
                                        who,
                                        Action::TableManage,
                                        owner.id,
                                        &target.record_resource(&request.key),
                                    )
                                    .await?;
                                operation.set_written(written_ms);
                            }
                            operations.push(operation);
                        }
                        Err(problem) => {
                            let is_restricted = matches!(problem, Problem::NotInstructed { .. })
                                && target.restricted.contains(&request.key);
                            let problem = problem.in_operation(is_restricted.then_some(index));
                            let count = requested.len();
                            let done = Box::pin(self.replayed_or(problem, who, owner.id, write, count)).await?;
                            break 'attempts (owner, (done, Vec::new(), Vec::new()));
                        }
                    }
                }
                let report = match mode {
                    Mode::Plain => Report::Nothing,
                    Mode::Compared => Report::Differences(None),
                    Mode::DryRun => Report::Differences(Some(self.dry_run_drafts(who, tenant, &requested))),
                };
                match self.commit(who, &owner, operations, write, report).await? {
                    Some(committed) => break (owner, committed),
                    None => self.wait_for_control(known).await?,
                }
            };
            let is_check = mode == Mode::DryRun || requested.iter().all(|request| request.change.is_none());
            let results = match mode {
                Mode::DryRun => vec![OperationResult { etag: None, key: None }; requested.len()],
                Mode::Plain | Mode::Compared => results(&requested, &done),
            };
            // A transaction of checks writes nothing, so that there is no durability to wait for.
            let durable = match is_check {
                true => Durable::AsAsked,
                false => self.wait_durable(&owner, done.stamp, write.durability).await,
            };
            // The write has succeeded, so a session that has lost its rights meanwhile only gets no comparison.
            if let Some(gate) = &gate
                && gate.confirm().await.is_err()
            {
                comparable.clear();
            }
            let comparison = gate.map(|_| {
                let mut comparison = comparison::of(&requested, &done, &comparable, &differences);
                let control = self.node.control();
                let is_erased = |index: &usize| comparison::is_erased(&control, &owner, &requested[*index]);
                comparison.erased = comparison.created.iter().copied().filter(is_erased).collect();
                comparison
            });
            let token = self.sign(owner.id, done.vector)?;
            Ok(Transacted { durable, results, comparison, token, replayed: done.replayed })
        };
        work.instrument(span).await
    }

    /// Commits a transaction. Returns `None` if it was built from an outdated schema or list of regions.
    async fn commit(
        &self,
        who: &Requester,
        tenant: &Tenant,
        mut changes: Vec<Converted>,
        write: &WriteOptions,
        report: Report,
    ) -> ApiResult<Option<Committed>> {
        self.check_durability(tenant, write.durability)?;
        let home = home::of(&self.node, tenant);
        let machine = &self.node.tenant_group(tenant.id).machine;
        let is_strong = changes.iter().any(|change| change.is_strong) && !machine.has_defect(defects::HOME_IGNORED);
        let Ok(residence) = home::known_residence(&self.node, tenant, is_strong) else { return Ok(None) };
        let tables: ConstraintsByTable =
            changes.iter_mut().map(|one| (one.operation.table, std::mem::take(&mut one.table))).collect();
        let (operations, references) = with_references(tenant, changes);
        let count = operations.len() - references.len();
        let is_dry = matches!(report, Report::Differences(Some(_)));
        let is_write = !is_dry && operations.iter().any(|one| !matches!(one.change, OperationChange::Check));
        let transact = RecordTransaction {
            tenant: tenant.id,
            schema_version: tenant.tables.iter().map(|table| table.version).max().unwrap_or(0),
            operations,
            idempotency: idempotency(&self.node, &who.session, write),
            draft: self
                .node
                .caller_draft(who, if is_dry { audit::Action::RecordCheck } else { audit::Action::OF_EACH_RECORD }),
            trace: trace::current_trace(),
        };
        // With one region, no other can supply stock, so a shortage is final.
        let has_asked = tenant.allowed_regions.len() == 1;
        // 1. Proposes the command here or in the home region.
        let built = WriteCommand {
            transaction: transact,
            tables,
            home,
            has_requested_stock: has_asked,
            read_audit: None,
            residence,
        };
        let mut command = match report {
            Report::Nothing => Command::Write(built),
            Report::Records(view) => Command::Write(WriteCommand { read_audit: Some(*view), ..built }),
            Report::Differences(dry_run) => Command::Diff(DiffCommand { write: built, dry_run }),
        };
        let mut outcome = if is_strong && home != self.node.region.id {
            Box::pin(self.commit_remote(tenant, home, &command, write)).await?
        } else {
            self.catch_up_to_write(who, tenant, write.token.as_deref()).await?;
            if let Some(guard) = self.guard(tenant).filter(|_| is_write) {
                Box::pin(self.admit(who, tenant, guard)).await?;
            }
            let outcome = self.node.propose_for(tenant.id, self.node.tenant_group_id(tenant.id), &command).await;
            outcome.map_err(submit_problem)?
        };
        // 2. Retries a command that was deferred here, and fetches stock for it. The home region does so by itself.
        if matches!(outcome, Outcome::Deferred(_)) && (!is_strong || home == self.node.region.id) {
            outcome = match Box::pin(home::retry_deferred(&self.node, &mut command, outcome))
                .await
                .map_err(submit_problem)?
            {
                (Outcome::Deferred(Deferral::StockNeeded(_)), Some(silent)) => {
                    return Err(stock_unreachable(&self.node.region_name(silent)));
                }
                (outcome, _) => outcome,
            };
        }
        if matches!(outcome, Outcome::Deferred(Deferral::StockNeeded(_)))
            && machine.has_defect(defects::TRANSACTION_MOVED)
        {
            outcome = Box::pin(self.commit_at_stock(tenant, &command, outcome, write)).await?;
        }
        let (Command::Write(WriteCommand { transaction: transact, .. })
        | Command::Diff(DiffCommand { write: WriteCommand { transaction: transact, .. }, .. })) = command
        else {
            unreachable!("the command was built above as a write or a comparison")
        };
        let (mut done, mut records, differences) = match outcome {
            Outcome::Written(done) => (done, Vec::new(), Vec::new()),
            Outcome::WrittenWithRecords(done, records) => (done, records, Vec::new()),
            Outcome::WrittenWithDiff(done, differences) => (done, Vec::new(), differences),
            Outcome::Refused(refusal) => return Err(self.refused(tenant, refusal, &transact.operations, &references)),
            Outcome::Deferred(Deferral::Outdated) => return Ok(None),
            Outcome::Deferred(deferral) => return Err(deferred(&deferral)),
            other => return Err(internal_problem("a transaction had an unexpected result", &format!("{other:?}"))),
        };
        // Drops the results of the existence checks that `with_references` appended.
        done.operations.truncate(count);
        records.truncate(count);
        Ok(Some((done, records, differences)))
    }

    /// Waits until this node's copy of the control plane is newer than `control_version`.
    async fn wait_for_control(&self, known: u64) -> ApiResult<()> {
        let mut changes = self.node.control.machine.subscribe();
        let learned = tokio::time::timeout(SCHEMA_WAIT, changes.wait_for(|_| self.node.control().version > known));
        if matches!(learned.await, Ok(Ok(_))) { Ok(()) } else { Err(deferred(&Deferral::Outdated)) }
    }

    async fn commit_remote(
        &self,
        tenant: &Tenant,
        region: RegionId,
        command: &Command,
        write: &WriteOptions,
    ) -> ApiResult<Outcome> {
        let seen = write.token.as_deref().map(|token| self.seen_by(tenant.id, token)).transpose()?.unwrap_or_default();
        let response = home::forward(&self.node, region, command.clone(), seen).await;
        let (_, outcome) = response.map_err(|error| remote_problem(error, &self.node.region_name(region)))?;
        if let Outcome::Written(done) | Outcome::WrittenWithRecords(done, _) | Outcome::WrittenWithDiff(done, _) =
            &outcome
        {
            self.node.wait_for_version(tenant.id, &done.vector, REPLICATION_WAIT).await;
        }
        Ok(outcome)
    }

    /// Runs `defects::TRANSACTION_MOVED`: tries the transaction in each other region, instead of fetching stock.
    async fn commit_at_stock(
        &self,
        tenant: &Tenant,
        command: &Command,
        refused: Outcome,
        write: &WriteOptions,
    ) -> ApiResult<Outcome> {
        let seen = write.token.as_deref().map(|token| self.seen_by(tenant.id, token)).transpose()?.unwrap_or_default();
        let mut refused = Ok(refused);
        for region in self.node.other_regions(tenant) {
            match home::forward(&self.node, region, command.clone(), seen.clone()).await {
                Ok((_, Outcome::Refused(_) | Outcome::Deferred(_))) => {}
                Ok((_, outcome)) => return Ok(outcome),
                Err(HomeFailed::Unreachable | HomeFailed::Behind) => {
                    refused = Err(stock_unreachable(&self.node.region_name(region)))
                }
                Err(error) => return Err(remote_problem(error, &self.node.region_name(region))),
            }
        }
        refused
    }

    /// Converts a refusal to a problem. `operations` ends with one existence check for each of `references`.
    fn refused(
        &self,
        tenant: &Tenant,
        refusal: TransactionRefusal,
        operations: &[RecordOperation],
        references: &[Reference],
    ) -> Problem {
        let count = operations.len() - references.len();
        if let TransactionRefusal::NotFound(index) | TransactionRefusal::PreconditionFailed(index) = refusal
            && let Some(reference) = (index as usize).checked_sub(count).and_then(|index| references.get(index))
        {
            let message = format!("there is no record '{}' to refer to", reference.key);
            return Problem::invalid(reference.at.clone(), message);
        }
        let TransactionRefusal::NotUnique(at, index) = refusal else { return refused(refusal, &operations[..count]) };
        let operation = &operations[at as usize];
        let details = self.node.control().details(tenant.id, operation.table);
        let index = details.as_ref().and_then(|details| details.indexes.iter().find(|known| known.id == index));
        let table = tenant.tables.iter().find(|table| table.id == operation.table);
        let is_visible = |id: &FieldId| operation.visible_fields.as_ref().is_none_or(|seen| seen.contains(id));
        let shared = match index.filter(|index| index.fields.iter().all(|column| is_visible(&column.field))).zip(table)
        {
            Some((index, table)) => column_names(table, index),
            None => "values".to_owned(),
        };
        let message = format!("another record has the same {shared}, which must be unique");
        Problem::conflict(message).in_operation(is_several(&operations[..count]).then_some(at as usize))
    }
}

const fn is_insert(operation: &Operation) -> bool {
    matches!(operation.change, Some(Change::Insert(_)))
}

fn results(requested: &[Operation], done: &CommittedWrite) -> Vec<OperationResult> {
    let mut etags = done.operations.iter().map(|(_, version)| version.map(etag::of));
    // A result from another region has no items for checks, but each result must be at the index of its operation.
    let lacks_checks = done.operations.len() < requested.len();
    let result = |(index, operation): (usize, &Operation)| OperationResult {
        etag: if lacks_checks && operation.change.is_none() { None } else { etags.next().flatten() },
        key: is_insert(operation).then(|| generated::key(done.stamp, index)),
    };
    requested.iter().enumerate().map(result).collect()
}

fn stock_unreachable(region: &str) -> Problem {
    let detail = format!(
        "a counter's share in this region is too small to stay above zero, and region {region}, which may have more, \
         cannot be reached; nothing was done"
    );
    Problem::unavailable(UnavailableReason::NoQuorum, detail, RETRY_AFTER)
}

fn deferred(deferral: &Deferral) -> Problem {
    let why = match deferral {
        Deferral::Outdated => "this node has not learned of the last change of the table yet, or the tenant is moving",
        Deferral::IndexNotReady => "a unique index of the table is being built: retry when it is ready",
        Deferral::Expiring => "the record has expired, and is deleted once all regions of the tenant respond",
        Deferral::StockNeeded(_) => {
            "this needs stock that another region holds or may hold, and it has not been handed over"
        }
    };
    Problem::unavailable(UnavailableReason::NoQuorum, format!("{why}; nothing was done"), RETRY_AFTER)
}

/// Appends an existence check for each referenced record, unless the transaction writes that record itself.
fn with_references(tenant: &Tenant, changes: Vec<Converted>) -> (Vec<RecordOperation>, Vec<Reference>) {
    let mut operations: Vec<RecordOperation> = Vec::new();
    let mut references: Vec<Reference> = Vec::new();
    for change in changes {
        operations.push(change.operation);
        references.extend(change.references);
    }
    let is_written = |reference: &Reference| {
        let is_target = |one: &&RecordOperation| one.table == reference.table && one.key == reference.key;
        operations
            .iter()
            .find(is_target)
            .filter(|one| one.condition != WriteCondition::NewKey)
            .is_some_and(|one| !matches!(one.change, OperationChange::Delete | OperationChange::Check))
    };
    references.retain(|reference| !is_written(reference));
    operations.extend(references.iter().map(|reference| {
        let table = tenant.tables.iter().find(|table| table.id == reference.table).map_or("", |table| &table.name);
        RecordOperation {
            table: reference.table,
            key: reference.key.clone(),
            condition: WriteCondition::Exists,
            visible_fields: reference.seen.clone(),
            change: OperationChange::Check,
            resource: format!("tenants/{}/tables/{table}/records/{}", tenant.name, reference.key),
            field_names: BTreeMap::new(),
        }
    }));
    (operations, references)
}

/// Returns whether operations concern several records, so that an error has to name one of them.
fn is_several(operations: &[RecordOperation]) -> bool {
    let is_other = |one: &RecordOperation| {
        one.condition == WriteCondition::NewKey || (one.table, &one.key) != (operations[0].table, &operations[0].key)
    };
    operations.iter().skip(1).any(is_other)
}

fn refused(refusal: TransactionRefusal, operations: &[RecordOperation]) -> Problem {
    let several = is_several(operations);
    let of = |index: u32| several.then_some(index as usize);
    let path = |index: u32, field: FieldId| {
        let at = operations.get(index as usize).map(|operation| path_of(operation, field)).unwrap_or_default();
        if several { format!("operations[{index}].{at}") } else { at }
    };
    match refusal {
        TransactionRefusal::NotFound(index) => Problem::not_found("record").in_operation(of(index)),
        TransactionRefusal::PreconditionRequired(index) => Problem::PreconditionRequired.in_operation(of(index)),
        TransactionRefusal::PreconditionFailed(index) => Problem::PreconditionFailed { operation: of(index) },
        TransactionRefusal::FilterMismatch(index) => Problem::FilterMismatch.in_operation(of(index)),
        TransactionRefusal::FieldRequired(index, field) => {
            Problem::invalid(path(index, field), "the record is new, and needs a value")
        }
        TransactionRefusal::IdempotencyReuse => Problem::IdempotencyReuse,
        TransactionRefusal::TooLarge => Problem::TooLarge { max_bytes: limit::TRANSACTION_BYTES_MAX as u64 },
        TransactionRefusal::OutOfRange(index, field) => {
            let at = path(index, field);
            let least = i64::MIN;
            let most = i64::MAX;
            Problem::invalid(at, format!("the counter would leave its range, {least} to {most}; nothing was changed"))
        }
        TransactionRefusal::BelowZero(index, field) => {
            let name = operations.get(index as usize).and_then(|operation| operation.field_names.get(&field));
            let name = name.map_or("the counter", String::as_str);
            let message = format!("'{name}' would fall below zero");
            Problem::conflict(message).in_operation(of(index))
        }
        TransactionRefusal::NotUnique(..) => Problem::conflict("another record has the same values"),
        TransactionRefusal::HiddenFieldRequired(index) => Problem::forbidden(INCOMPLETE).in_operation(of(index)),
        TransactionRefusal::RecordsTooLarge => {
            let most = limit::TRANSACTION_RECORDS_BYTES_MAX / (1024 * 1024);
            let message = format!("the changed records exceed {most} MiB in total: change fewer at once");
            Problem::invalid("operations", message)
        }
    }
}

/// Returns the path in the request body at which an operation changes a field.
fn path_of(operation: &RecordOperation, field: FieldId) -> String {
    let member = match &operation.change {
        OperationChange::Put(_) => "fields",
        OperationChange::Patch { increment, .. } | OperationChange::CreateOrPatch { increment, .. }
            if increment.iter().any(|(id, _)| *id == field) =>
        {
            "increment"
        }
        _ => "set",
    };
    format!("{member}.{}", operation.field_names.get(&field).map_or("", String::as_str))
}

const fn action_of(change: &Change) -> Action {
    match change {
        Change::Put(_) | Change::Patch(_) | Change::Insert(_) => Action::RecordWrite,
        Change::Delete => Action::RecordDelete,
    }
}
