//! Writes of records, single or in transactions.

use super::change::{Converted, Reference};
use super::read::view as view_of;
use super::replay::idempotency;
use super::{Records, etag};
use crate::replication::home::{self, HomeFailed, abroad};
use api::ApiResult;
use api::problem::{Problem, Unavailable};
use api::types::{
    Caller, Change, Durability, Operation, OperationResult, Precondition, RecordAt, Transacted, ValueForm,
    WriteOptions, Written,
};
use identity::{Action, Session};
use machine::Defect;
use machine::command::{
    Command, Condition, Deferral, Exact, KnownTables, OperationChange, Outcome, RecordOperation, Refusal, Transact,
    Write, Written as Done,
};
use machine::control::table::names;
use machine::draft::AuditDraft;
use machine::entry::Edition;
use model::{FieldId, Record, RegionId, Tenant, limit};
use replica::problems::{RETRY_AFTER, failed, internal};
use replica::telemetry::trace;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tracing::Instrument as _;

/// The time that a node has to learn of a constraint that its region enforces already.
const OUTDATED_WAIT: Duration = Duration::from_secs(2);
/// The time that a write in the home region has to arrive in the region that was asked, whose reads then see it.
const ARRIVAL_WAIT: Duration = Duration::from_secs(1);

/// A durable transaction, and the records that it leaves if the caller gets them.
type Committed = (Done, Vec<Option<Record>>);

impl Records {
    /// Changes one record. See [`Precondition`] for how each precondition applies to each [`Change`].
    pub async fn write_record(
        &self,
        caller: &Caller,
        session: &Session,
        at: &RecordAt,
        change: Change,
        precondition: Precondition,
        write: &WriteOptions,
    ) -> ApiResult<Written> {
        let span = trace::continued(tracing::debug_span!("write", node = %self.node.local.name), caller.trace);
        let work = async {
            let (target, readable, (done, records)) = loop {
                let known = self.node.control().version;
                let target = self.node.target(caller, session, action_of(&change), &at.tenant, &at.table).await?;
                let mut operations = Vec::with_capacity(1);
                if matches!(precondition, Precondition::ExistsOtherwise(_)) {
                    operations.push(self.converted(session, &target, &at.key, None, &Precondition::Exists, "")?);
                }
                match self.converted(session, &target, &at.key, Some(&change), &precondition, "") {
                    Ok(operation) => operations.push(operation),
                    Err(problem) => {
                        let (by, count) = ((caller, session), operations.len() + 1);
                        let done = Box::pin(self.replayed_or(problem, by, target.tenant.id, write, count)).await?;
                        break (target, None, (done, Vec::new()));
                    }
                }
                let readable = match write.returns {
                    true => Some(self.node.target(caller, session, Action::RecordRead, &at.tenant, &at.table).await?),
                    false => None,
                };
                let view = readable.as_ref().map(|readable| {
                    let (resource, fields) = (readable.resource(&at.key), &readable.table.fields);
                    self.read_entry(caller, session, audit::Action::RecordView, resource, fields)
                });
                match self.commit(caller, session, &target.tenant, operations, write, view).await? {
                    Some(committed) => break (target, readable, committed),
                    None => self.learn_more(known).await?,
                }
            };
            let (existed, version) = done.operations.last().copied().unwrap_or((false, None));
            let record =
                records.last().and_then(Option::as_ref).zip(readable.as_ref()).and_then(|(record, readable)| {
                    view_of(readable, &readable.table.fields, ValueForm::Number, &at.key, record)
                });
            Ok(Written {
                durable: self.durable(&target.tenant, done.stamp, write.durability).await,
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
        caller: &Caller,
        session: &Session,
        tenant: &str,
        requested: Vec<Operation>,
        write: &WriteOptions,
    ) -> ApiResult<Transacted> {
        let span = trace::continued(tracing::debug_span!("transact", node = %self.node.local.name), caller.trace);
        let work = async {
            let (owner, (done, _)) = 'attempts: loop {
                let known = self.node.control().version;
                let owner = self.node.own_tenant(caller, session, tenant).await?;
                let mut operations = Vec::with_capacity(requested.len());
                let mut touched = BTreeSet::new();
                for (index, request) in requested.iter().enumerate() {
                    let action = request.change.as_ref().map_or(Action::RecordRead, action_of);
                    let target = self.node.target(caller, session, action, tenant, &request.table).await?;
                    let at = format!("operations[{index}]");
                    if !touched.insert((target.table.id, &request.key)) {
                        return Err(Problem::invalid(at, "this record already has an operation in the transaction"));
                    }
                    let (change, precondition) = (request.change.as_ref(), &request.precondition);
                    match self.converted(session, &target, &request.key, change, precondition, &at) {
                        Ok(operation) => operations.push(operation),
                        Err(problem) => {
                            let (by, count) = ((caller, session), requested.len());
                            let done = Box::pin(self.replayed_or(problem, by, owner.id, write, count)).await?;
                            break 'attempts (owner, (done, Vec::new()));
                        }
                    }
                }
                match self.commit(caller, session, &owner, operations, write, None).await? {
                    Some(committed) => break (owner, committed),
                    None => self.learn_more(known).await?,
                }
            };
            let is_check = requested.iter().all(|request| request.change.is_none());
            let results =
                done.operations.iter().map(|(_, version)| OperationResult { etag: version.map(etag::of) }).collect();
            // A transaction of checks writes nothing, so that there is no durability to wait for.
            let durability = if is_check { Durability::Region } else { write.durability };
            Ok(Transacted {
                durable: self.durable(&owner, done.stamp, durability).await,
                results,
                token: self.sign(owner.id, done.vector)?,
                replayed: done.replayed,
            })
        };
        work.instrument(span).await
    }

    /// Commits a transaction. Returns the records that it leaves if `view` is the audit draft of reading them, and
    /// nothing if the transaction was built from an outdated description of its tables.
    async fn commit(
        &self,
        caller: &Caller,
        session: &Session,
        tenant: &Tenant,
        mut changes: Vec<Converted>,
        write: &WriteOptions,
        view: Option<AuditDraft>,
    ) -> ApiResult<Option<Committed>> {
        self.check_durability(tenant, write.durability)?;
        let (home, machine) = (home::of(&self.node, tenant), &self.node.data_of(tenant.id).machine);
        let is_strong = changes.iter().any(|change| change.is_strong) && !machine.has(Defect::HomeIgnored);
        let tables: KnownTables =
            changes.iter_mut().map(|one| (one.operation.table, std::mem::take(&mut one.table))).collect();
        let (operations, references) = with_references(tenant, changes);
        let count = operations.len() - references.len();
        let transact = Transact {
            tenant: tenant.id,
            schema_version: tenant.tables.iter().map(|table| table.version).max().unwrap_or(0),
            operations,
            idempotency: idempotency(session, write),
            draft: self.node.draft(caller, session, audit::Action::OF_EACH_RECORD),
            trace: trace::current(),
        };
        let has_asked = tenant.allowed_regions.len() == 1;
        let mut command = self.in_edition(Write { transact, tables, home, has_asked, view });
        let mut outcome = if is_strong && home != self.node.region.id {
            Box::pin(self.commit_in(tenant, home, &command, write)).await?
        } else {
            self.catch_up_to_write(caller, session, tenant, write.token.as_deref()).await?;
            let outcome = self.node.propose_for(tenant.id, self.node.cluster.group(tenant.id), &command).await;
            outcome.map_err(failed)?
        };
        if matches!(outcome, Outcome::Deferred(_)) && (!is_strong || home == self.node.region.id) {
            outcome = match Box::pin(home::complete(&self.node, &mut command, outcome)).await.map_err(failed)? {
                (Outcome::Deferred(Deferral::Stock(_)), Some(silent)) => {
                    return Err(unasked(&self.node.region_name(silent)));
                }
                (outcome, _) => outcome,
            };
        }
        let moves = match &outcome {
            Outcome::Refused(Refusal::BelowZero(..)) => matches!(command, Command::Exact(_)) && !is_strong,
            Outcome::Deferred(Deferral::Stock(_)) => machine.has(Defect::TransactionMoved),
            _ => false,
        };
        if moves {
            outcome = Box::pin(self.take_elsewhere(tenant, &command, outcome, write)).await?;
        }
        let (Command::Transact(transact)
        | Command::Exact(Exact { transact, .. })
        | Command::Write(Write { transact, .. })) = command
        else {
            unreachable!("it was made above")
        };
        let (mut done, mut records) = match outcome {
            Outcome::Written(done) => (done, Vec::new()),
            Outcome::WrittenAs(done, records) => (done, records),
            Outcome::Refused(refusal) => return Err(self.refused(tenant, refusal, &transact.operations, &references)),
            Outcome::Deferred(Deferral::Outdated) => return Ok(None),
            Outcome::Deferred(deferral) => return Err(deferred(&deferral)),
            other => return Err(internal("a transaction had an unexpected result", &format!("{other:?}"))),
        };
        done.operations.truncate(count);
        records.truncate(count);
        Ok(Some((done, records)))
    }

    /// Returns the command for a transaction that every node of the cluster knows.
    fn in_edition(&self, mut write: Write) -> Command {
        match self.node.control().edition {
            Edition::Third => return Command::Write(write),
            // The first release has no floors, and no responses with records.
            Edition::First => write.view = None,
            Edition::Second => {}
        }
        if !write.is_exact() {
            return Command::Transact(write.transact);
        }
        let Write { transact, tables, view, .. } = write;
        let floors = tables.iter().flat_map(|(id, table)| table.floors.iter().map(|field| (*id, *field))).collect();
        let evolved = tables.into_iter().map(|(id, table)| (id, table.evolved)).collect();
        Command::Exact(Exact { transact, floors, evolved, view })
    }

    /// Waits until this node's copy of the control plane is newer than this version.
    async fn learn_more(&self, known: u64) -> ApiResult<()> {
        let mut changes = self.node.control.machine.changes();
        let learned = tokio::time::timeout(OUTDATED_WAIT, changes.wait_for(|_| self.node.control().version > known));
        if matches!(learned.await, Ok(Ok(_))) { Ok(()) } else { Err(deferred(&Deferral::Outdated)) }
    }

    /// Commits a transaction in another region.
    async fn commit_in(
        &self,
        tenant: &Tenant,
        region: RegionId,
        command: &Command,
        write: &WriteOptions,
    ) -> ApiResult<Outcome> {
        let seen = write.token.as_deref().map(|token| self.seen_by(tenant.id, token)).transpose()?.unwrap_or_default();
        let asked = home::ask(&self.node, region, command.clone(), seen).await;
        let (_, outcome) = asked.map_err(|error| abroad(error, &self.node.region_name(region)))?;
        if let Outcome::Written(done) | Outcome::WrittenAs(done, _) = &outcome {
            self.node.has_seen(tenant.id, &done.vector, ARRIVAL_WAIT).await;
        }
        Ok(outcome)
    }

    /// Commits a transaction in a region that has enough stock. The second edition cannot move stock.
    async fn take_elsewhere(
        &self,
        tenant: &Tenant,
        command: &Command,
        refused: Outcome,
        write: &WriteOptions,
    ) -> ApiResult<Outcome> {
        let seen = write.token.as_deref().map(|token| self.seen_by(tenant.id, token)).transpose()?.unwrap_or_default();
        let mut refused = Ok(refused);
        for region in self.node.other_regions(tenant) {
            match home::ask(&self.node, region, command.clone(), seen.clone()).await {
                Ok((_, Outcome::Refused(_) | Outcome::Deferred(_))) => {}
                Ok((_, outcome)) => return Ok(outcome),
                Err(HomeFailed::Unreachable | HomeFailed::Behind) => {
                    refused = Err(unasked(&self.node.region_name(region)))
                }
                Err(error) => return Err(abroad(error, &self.node.region_name(region))),
            }
        }
        refused
    }

    fn refused(
        &self,
        tenant: &Tenant,
        refusal: Refusal,
        operations: &[RecordOperation],
        references: &[Reference],
    ) -> Problem {
        let count = operations.len() - references.len();
        if let Refusal::NotFound(index) | Refusal::PreconditionFailed(index) = refusal
            && let Some(reference) = (index as usize).checked_sub(count).and_then(|index| references.get(index))
        {
            let message = format!("there is no record '{}' to refer to", reference.key);
            return Problem::invalid(reference.at.clone(), message);
        }
        let Refusal::NotUnique(place, index) = refusal else { return refused(refusal, &operations[..count]) };
        let operation = &operations[place as usize];
        let details = self.node.control().details(tenant.id, operation.table);
        let index = details.as_ref().and_then(|details| details.indexes.iter().find(|known| known.id == index));
        let table = tenant.tables.iter().find(|table| table.id == operation.table);
        let names = index.zip(table).map_or_else(String::new, |(index, table)| names(table, index));
        let place = is_several(&operations[..count]).then_some(place as usize);
        Problem::conflict(format!("another record has the same {names}, which must be unique")).of_operation(place)
    }
}

fn unasked(region: &str) -> Problem {
    let detail = format!(
        "a counter's share in this region is too small to stay above zero, and region {region}, which may have more, \
         cannot be reached; nothing was done"
    );
    Problem::unavailable(Unavailable::NoQuorum, detail, RETRY_AFTER)
}

fn deferred(deferral: &Deferral) -> Problem {
    let why = match deferral {
        Deferral::Outdated => "this node has not learned of the last change of the table yet",
        Deferral::Index => "a unique index of the table is being built: retry when it is ready",
        Deferral::Expiring => "the record has expired, and is deleted once all regions of the tenant respond",
        Deferral::Stock(_) => "this needs stock that another region holds or may hold, and it has not been handed over",
    };
    Problem::unavailable(Unavailable::NoQuorum, format!("{why}; nothing was done"), RETRY_AFTER)
}

/// Adds checks that the records exist which the changes refer to, unless the transaction writes them itself.
fn with_references(tenant: &Tenant, changes: Vec<Converted>) -> (Vec<RecordOperation>, Vec<Reference>) {
    let (mut operations, mut references): (Vec<RecordOperation>, Vec<Reference>) = (Vec::new(), Vec::new());
    for change in changes {
        operations.push(change.operation);
        references.extend(change.references);
    }
    let is_written = |reference: &Reference| {
        let is_it = |one: &&RecordOperation| one.table == reference.table && one.key == reference.key;
        operations
            .iter()
            .find(is_it)
            .is_some_and(|one| !matches!(one.change, OperationChange::Delete | OperationChange::Check))
    };
    references.retain(|reference| !is_written(reference));
    operations.extend(references.iter().map(|reference| {
        let table = tenant.tables.iter().find(|table| table.id == reference.table).map_or("", |table| &table.name);
        RecordOperation {
            table: reference.table,
            key: reference.key.clone(),
            condition: Condition::Exist,
            seen: None,
            change: OperationChange::Check,
            resource: format!("tenants/{}/tables/{table}/records/{}", tenant.name, reference.key),
            names: BTreeMap::new(),
        }
    }));
    (operations, references)
}

/// Returns whether operations concern several records, so that an error has to name one of them.
fn is_several(operations: &[RecordOperation]) -> bool {
    operations.iter().any(|one| (one.table, &one.key) != (operations[0].table, &operations[0].key))
}

fn refused(refusal: Refusal, operations: &[RecordOperation]) -> Problem {
    let several = is_several(operations);
    let of = |index: u32| several.then_some(index as usize);
    match refusal {
        Refusal::NotFound(index) => Problem::not_found("record").of_operation(of(index)),
        Refusal::PreconditionRequired(index) => Problem::PreconditionRequired.of_operation(of(index)),
        Refusal::PreconditionFailed(index) => Problem::PreconditionFailed { operation: of(index) },
        Refusal::IdempotencyReuse => Problem::IdempotencyReuse,
        Refusal::TooLarge => Problem::TooLarge { max_bytes: limit::TRANSACTION_BYTES_MAX as u64 },
        Refusal::OutOfRange(index, field) => {
            let at = operations.get(index as usize).map(|operation| place_of(operation, field)).unwrap_or_default();
            let at = if several { format!("operations[{index}].{at}") } else { at };
            let (least, most) = (i64::MIN, i64::MAX);
            Problem::invalid(at, format!("the counter would leave its range, {least} to {most}; nothing was changed"))
        }
        Refusal::BelowZero(index, field) => {
            let name = operations.get(index as usize).and_then(|operation| operation.names.get(&field));
            let name = name.map_or("the counter", String::as_str);
            let message = format!("'{name}' would fall below zero");
            Problem::conflict(message).of_operation(of(index))
        }
        Refusal::NotUnique(..) => Problem::conflict("another record has the same values"),
        Refusal::RecordsTooLarge => {
            let most = limit::TRANSACTION_RECORDS_BYTES_MAX / (1024 * 1024);
            let message = format!("the changed records exceed {most} MiB in total: change fewer at once");
            Problem::invalid("operations", message)
        }
    }
}

/// Returns the position in the request body at which an operation changes a field.
fn place_of(operation: &RecordOperation, field: FieldId) -> String {
    let member = match &operation.change {
        OperationChange::Put(_) => "fields",
        OperationChange::Patch { increment, .. } if increment.iter().any(|(id, _)| *id == field) => "increment",
        _ => "set",
    };
    format!("{member}.{}", operation.names.get(&field).map_or("", String::as_str))
}

const fn action_of(change: &Change) -> Action {
    match change {
        Change::Put(_) | Change::Patch(_) => Action::RecordWrite,
        Change::Delete => Action::RecordDelete,
    }
}
