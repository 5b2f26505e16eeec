//! Writes of records, single or in transactions.

use super::change::{Converted, Reference};
use super::read::view as view_of;
use super::tag;
use crate::driver::home::{self, HomeFailed};
use crate::node::Node;
use crate::problems::{RETRY_AFTER, abroad, failed, internal};
use crate::telemetry::trace;
use api::core::Answer;
use api::problem::{Problem, Unavailable};
use api::types::{
    Caller, Change, Durability, Operation, OperationResult, Precondition, RecordAt, Transacted, ValueForm,
    WriteOptions, Written,
};
use identity::{Action, Session};
use machine::Defect;
use machine::command::{
    Command, Condition, EvolvedTables, Exact, Idempotency, OperationChange, Outcome, RecordOperation, Refusal,
    Transact, Written as Done,
};
use machine::control::table::names;
use machine::draft::AuditDraft;
use model::{FieldId, Record, RegionId, Tenant, limit};
use std::collections::{BTreeMap, BTreeSet};
use tracing::Instrument as _;

#[async_trait::async_trait]
impl api::core::Writes for Node {
    async fn write_record(
        &self,
        caller: &Caller,
        session: &Session,
        at: &RecordAt,
        change: Change,
        precondition: Precondition,
        write: &WriteOptions,
    ) -> Answer<Written> {
        let span = trace::continued(tracing::debug_span!("write", node = %self.place.name), caller.trace);
        let work = async {
            let target = self.target(caller, session, action_of(&change), &at.tenant, &at.table).await?;
            let mut operations = Vec::with_capacity(1);
            if matches!(precondition, Precondition::ExistsOtherwise(_)) {
                operations.push(self.converted(session, &target, &at.key, None, Precondition::Exists, "")?);
            }
            operations.push(self.converted(session, &target, &at.key, Some(change), precondition, "")?);
            let readable = match write.returns {
                true => Some(self.target(caller, session, Action::RecordRead, &at.tenant, &at.table).await?),
                false => None,
            };
            let view = readable.as_ref().map(|readable| {
                let (resource, fields) = (readable.resource(&at.key), &readable.table.fields);
                self.view_note(caller, session, audit::Action::RecordView, resource, fields)
            });
            let (done, records) = self.commit(caller, session, &target.tenant, operations, write, view).await?;
            let (existed, version) = done.operations.last().copied().unwrap_or((false, None));
            let record =
                records.last().and_then(Option::as_ref).zip(readable.as_ref()).and_then(|(record, readable)| {
                    view_of(readable, &readable.table.fields, ValueForm::Number, &at.key, record)
                });
            Ok(Written {
                durable: self.durable(&target.tenant, done.stamp, write.durability).await,
                created: !existed && version.is_some(),
                etag: version.map(tag::of),
                token: self.sign(target.tenant.id, done.vector)?,
                replayed: done.replayed,
                record,
            })
        };
        work.instrument(span).await
    }

    async fn transact(
        &self,
        caller: &Caller,
        session: &Session,
        tenant: &str,
        requested: Vec<Operation>,
        write: &WriteOptions,
    ) -> Answer<Transacted> {
        let span = trace::continued(tracing::debug_span!("transact", node = %self.place.name), caller.trace);
        let work = async {
            let owner = self.own_tenant(caller, session, tenant).await?;
            let mut operations = Vec::with_capacity(requested.len());
            let mut touched = BTreeSet::new();
            for (index, request) in requested.into_iter().enumerate() {
                let action = request.change.as_ref().map_or(Action::RecordRead, action_of);
                let target = self.target(caller, session, action, tenant, &request.table).await?;
                let at = format!("operations[{index}]");
                if !touched.insert((target.table.id, request.key.clone())) {
                    return Err(Problem::invalid(at, "this record already has an operation in the transaction"));
                }
                let (change, precondition) = (request.change, request.precondition);
                operations.push(self.converted(session, &target, &request.key, change, precondition, &at)?);
            }
            let is_check = operations.iter().all(|one| one.operation.change == OperationChange::Check);
            let (done, _) = self.commit(caller, session, &owner, operations, write, None).await?;
            let results =
                done.operations.iter().map(|(_, version)| OperationResult { etag: version.map(tag::of) }).collect();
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
}

impl Node {
    /// Commits a transaction. Returns the records that it leaves if `view` is the audit draft of reading them.
    async fn commit(
        &self,
        caller: &Caller,
        session: &Session,
        tenant: &Tenant,
        changes: Vec<Converted>,
        write: &WriteOptions,
        view: Option<AuditDraft>,
    ) -> Answer<(Done, Vec<Option<Record>>)> {
        self.check_durability(tenant, write.durability)?;
        let home = changes.iter().any(|change| change.is_strong).then(|| home::of(self, tenant));
        let is_ignored = self.data_of(tenant.id).machine.has(Defect::HomeIgnored);
        let home = home.filter(|home| *home != self.region.id && !is_ignored);
        let floors: BTreeSet<_> =
            changes.iter().flat_map(|one| one.floors.iter().map(|field| (one.operation.table, *field))).collect();
        let evolved: EvolvedTables = changes
            .iter()
            .filter(|one| !one.evolved.is_empty())
            .map(|one| (one.operation.table, one.evolved.clone()))
            .collect();
        let (mut operations, references) = with_references(tenant, changes);
        let count = operations.len() - references.len();
        let transact = Transact {
            tenant: tenant.id,
            schema_version: tenant.tables.iter().map(|table| table.version).max().unwrap_or(0),
            operations: std::mem::take(&mut operations),
            idempotency: write.idempotency_key.clone().map(|key| idempotency(session, &key, write)),
            draft: self.draft(caller, session, audit::Action::OF_EACH_RECORD),
            trace: trace::current(),
        };
        // A node of the first release does not know exact transactions. Its tables have no floors.
        let is_past = || self.control.machine.is_past_first().unwrap_or(false);
        let view = view.filter(|_| is_past());
        let command = if floors.is_empty() && evolved.is_empty() && view.is_none() {
            Command::Transact(transact)
        } else {
            Command::Exact(Exact { transact, floors, evolved, view })
        };
        let (command, mut outcome) = match home {
            Some(home) => self.commit_in(tenant, home, command, write).await?,
            None => {
                self.catch_up_to_write(caller, session, tenant, write.token.as_deref()).await?;
                let outcome = self.propose_for(tenant.id, self.cluster.group(tenant.id), &command).await;
                let outcome = outcome.map_err(failed)?;
                self.take_elsewhere(tenant, command, outcome, write).await?
            }
        };
        if let Outcome::Written(done) | Outcome::WrittenAs(done, _) = &mut outcome {
            done.operations.truncate(count);
        }
        let (Command::Transact(transact) | Command::Exact(Exact { transact, .. })) = command else {
            unreachable!("it was made above")
        };
        match outcome {
            Outcome::Written(done) => Ok((done, Vec::new())),
            Outcome::WrittenAs(done, mut records) => {
                records.truncate(count);
                Ok((done, records))
            }
            Outcome::Refused(refusal) => Err(self.refused(tenant, refusal, &transact.operations, &references)),
            other => Err(internal("a transaction came to something else", &format!("{other:?}"))),
        }
    }

    /// Commits a transaction in another region.
    async fn commit_in(
        &self,
        tenant: &Tenant,
        region: RegionId,
        command: Command,
        write: &WriteOptions,
    ) -> Answer<(Command, Outcome)> {
        let seen = write.token.as_deref().map(|token| self.seen_by(tenant.id, token)).transpose()?.unwrap_or_default();
        home::ask(self, region, command, seen).await.map_err(|error| abroad(error, &self.region_name(region)))
    }

    /// Takes from a counter in another region if this region's part of it is too small. Each region keeps its part at zero
    /// or above, so that none has to ask the others as long as it has enough.
    async fn take_elsewhere(
        &self,
        tenant: &Tenant,
        mut command: Command,
        refused: Outcome,
        write: &WriteOptions,
    ) -> Answer<(Command, Outcome)> {
        if !matches!(refused, Outcome::Refused(Refusal::BelowZero(..))) {
            return Ok((command, refused));
        }
        let mut unasked = None;
        for region in self.other_regions(tenant) {
            let seen = write.token.as_deref().map(|token| self.seen_by(tenant.id, token)).transpose()?;
            match home::ask(self, region, command.clone(), seen.unwrap_or_default()).await {
                Ok((_, Outcome::Refused(_))) => {}
                Err(HomeFailed::Unreachable | HomeFailed::Behind) => unasked = Some(self.region_name(region)),
                Ok((asked, outcome)) => {
                    command = asked;
                    return Ok((command, outcome));
                }
                Err(error) => return Err(abroad(error, &self.region_name(region))),
            }
        }
        if let Some(region) = unasked {
            let detail = format!(
                "a counter has too little left here to stay above zero, and region {region}, which may have more, cannot \
                 be asked now; nothing was done"
            );
            return Err(Problem::unavailable(Unavailable::NoQuorum, detail, RETRY_AFTER));
        }
        Ok((command, refused))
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
        let details = self.control().details(tenant.id, operation.table);
        let index = details.as_ref().and_then(|details| details.indexes.iter().find(|known| known.id == index));
        let table = tenant.tables.iter().find(|table| table.id == operation.table);
        let names = index.zip(table).map_or_else(String::new, |(index, table)| names(table, index));
        let place = is_several(&operations[..count]).then_some(place as usize);
        Problem::conflict(format!("another record has the same {names}, which must be unique")).of_operation(place)
    }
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

/// Returns the idempotency key of a request. It contains the user, so that nobody can find out about requests of
/// others.
fn idempotency(session: &Session, key: &str, write: &WriteOptions) -> Idempotency {
    let owned = [session.user().get().to_be_bytes().as_slice(), key.as_bytes()].concat();
    let key = blake3::hash(&owned).to_hex().to_string();
    Idempotency { key, digest: write.fingerprint.unwrap_or_default() }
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
            let message = format!("'{name}' would fall below zero, or no region has that much of it left");
            Problem::conflict(message).of_operation(of(index))
        }
        Refusal::NotUnique(..) => Problem::conflict("another record has the same values"),
        Refusal::RecordsTooLarge => {
            let most = limit::TRANSACTION_RECORDS_BYTES_MAX / (1024 * 1024);
            let message =
                format!("the records that they change have more than {most} MiB together: change fewer at once");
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
