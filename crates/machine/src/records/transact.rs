//! Transactions: checks preconditions and applies operations. Writes one change log entry for the transaction and one
//! audit log entry for each operation.
//!
//! Start at `Executor::transact`: `replay_outcome` handles a retry, `plan_transaction` checks all operations and writes
//! nothing, and `apply_plan` applies them. `WriteConstraints` has the constraints of the tables as the requesting node
//! knows them.
//!
//! Invariant: a transaction that is refused or deferred changes no record.

use crate::command::write::StockShortfall;
use crate::command::write::{NO_CONSTRAINTS, WriteConstraints};
use crate::command::{
    Deferral, IDEMPOTENCY_TTL_MS, IdempotencyRow, IdempotencyToken, OperationChange, Outcome, RecordOperation,
    RecordTransaction, TableConstraints, TransactionRefusal, WriteCondition, WriteResult,
};
use crate::compat::{replay, since};
use crate::data::Executor;
use crate::draft::AuditDraft;
use crate::log::entry::BATCH_BYTES;
use crate::records::conditions::check_precondition;
use crate::records::counter::{CounterLimitError, RecordCounters};
use crate::records::mask;
use crate::view::decode_row;
use crate::{defects, keys};
use identity::FieldMask;
use model::codec::encode;
use model::{FieldId, FieldState, Hlc, MergeRule, Record, Stamp, TenantId, Value, limit};
use replication::evolve::{resolve_record, route_writes};
use replication::{
    AppliedPosition, Change, ChangeBody, ChangeHeader, Digest, FieldChange, FieldWrite, Op, OpKind, with_observed_state,
};
use std::collections::BTreeMap;
use std::io;

/// The result of checking the operations of a transaction.
enum PlanResult {
    Ready(TransactionPlan),
    /// The transaction is refused, and the audit log gets this entry.
    Refused(TransactionRefusal, AuditDraft),
    Deferred(Deferral),
}

/// The decision whether a transaction is to be written.
pub(super) enum TransactionAdmission {
    Write(TransactionPlan),
    /// The transaction is a retry, or is refused or deferred. Any audit log entry for that is written already.
    Skip(Outcome),
}

/// A checked transaction, based on the records before it.
#[derive(Default)]
pub(super) struct TransactionPlan {
    /// The operations that change a record, in order.
    pub(super) ops: Vec<Op>,
    /// The previous state for each operation of the transaction, including mere checks.
    pub(super) old_records: Vec<OldRecord>,
    /// The latest change of the records to be changed.
    pub(super) latest_hlc: Hlc,
}

/// The record of an operation before the transaction.
pub(super) enum OldRecord {
    /// The operation changes nothing. Contains the version as the caller sees it, if the record exists.
    Checked(Option<Stamp>),
    /// The record to be changed.
    Loaded(Option<Record>),
    /// The record to be changed must be read again, because it was too large to keep in memory.
    NotLoaded,
}

impl Executor<'_> {
    /// Applies a transaction, or refuses all of it.
    pub(crate) fn transact(
        &mut self,
        transaction: RecordTransaction,
        constraints: &WriteConstraints,
    ) -> io::Result<Outcome> {
        match self.admit_transaction(&transaction, constraints)? {
            TransactionAdmission::Write(plan) => self.apply_plan(&transaction, plan, constraints).map(Outcome::Written),
            TransactionAdmission::Skip(outcome) => Ok(outcome),
        }
    }

    /// Returns the plan of a transaction, or the outcome of one that is repeated, refused or deferred.
    pub(super) fn admit_transaction(
        &mut self,
        transaction: &RecordTransaction,
        constraints: &WriteConstraints,
    ) -> io::Result<TransactionAdmission> {
        if let Some(idempotency) = &transaction.idempotency
            && let Some(outcome) = self.replay_outcome(transaction.tenant, idempotency, &transaction.operations)?
        {
            let refused =
                matches!(outcome, Outcome::Refused(_)).then(|| TransactionRefusal::IdempotencyReuse.reason().into());
            let resource = transaction.operations.first().map(|operation| operation.resource.clone());
            let action = audit::Action::RequestReplay;
            self.audit(&AuditDraft { action, refused, resource, ..transaction.draft.clone() });
            return Ok(TransactionAdmission::Skip(outcome));
        }
        // An empty `Write` (only that form names a home region) just looks up an earlier result, and there is none.
        if transaction.operations.is_empty() && constraints.home.is_some() {
            return Ok(TransactionAdmission::Skip(Outcome::Done));
        }
        Ok(match self.plan_transaction(transaction, constraints)? {
            PlanResult::Ready(plan) => {
                self.audit_filters(transaction);
                TransactionAdmission::Write(plan)
            }
            PlanResult::Deferred(deferral) => TransactionAdmission::Skip(Outcome::Deferred(deferral)),
            PlanResult::Refused(refusal, draft) => {
                self.audit_filters(transaction);
                self.audit(&AuditDraft { refused: Some(refusal.reason().into()), ..draft });
                TransactionAdmission::Skip(Outcome::Refused(refusal))
            }
        })
    }

    /// Returns the outcome of a retry; `None` if the key is new or has expired.
    pub(crate) fn replay_outcome(
        &self,
        tenant: TenantId,
        request: &IdempotencyToken,
        operations: &[RecordOperation],
    ) -> io::Result<Option<Outcome>> {
        let Some(bytes) = self.view.get(keys::IDEMPOTENCY, &keys::idempotency(tenant, request.stored_key()))? else {
            return Ok(None);
        };
        let row: IdempotencyRow = decode_row(&bytes)?;
        if self.wall_ms > row.hlc.wall_ms().saturating_add(IDEMPOTENCY_TTL_MS) {
            return Ok(None);
        }
        // Only the result of another region's write is stored as replayed.
        let is_check = row.result.replayed && is_replication_check(operations);
        if row.digest.is_some_and(|digest| digest != request.digest) && !is_check {
            return Ok(Some(Outcome::Refused(TransactionRefusal::IdempotencyReuse)));
        }
        Ok(Some(Outcome::Written(WriteResult { replayed: true, ..row.result })))
    }

    /// Checks all operations against the records before the transaction: first the fences, precondition and counters of
    /// each one, then stock, unique indexes and size for all together.
    fn plan_transaction(
        &mut self,
        transaction: &RecordTransaction,
        constraints: &WriteConstraints,
    ) -> io::Result<PlanResult> {
        // The tenant is fenced off because it is deleted, or because its regions change.
        if self.is_tenant_closed(transaction.tenant)?
            || self.is_barred(transaction.tenant, constraints.residence.as_ref(), constraints.depends_on_regions())?
        {
            return Ok(PlanResult::Deferred(Deferral::Outdated));
        }
        // `claims` collects the values for unique indexes, and `shortfalls` the stock to request from other regions.
        let mut plan = TransactionPlan::default();
        let mut claims = Vec::new();
        let mut shortfalls = Vec::new();
        let mut rewritten_bytes = 0;
        let partition = transaction.tenant.partition(self.machine.partitions);
        let repeats_removals = self.feature_version >= since::REPEATED_REMOVALS;
        let applied = self.state.values.vector(partition);
        let is_from_snapshot = |stamp: Stamp| repeats_removals && applied.get(stamp.origin) < stamp.sequence;
        for (index, operation) in (0u32..).zip(&transaction.operations) {
            let row = self.view.get(keys::DATA, &keys::record(transaction.tenant, operation.table, &operation.key))?;
            let old: Option<Record> = row.as_deref().map(decode_row).transpose()?;
            let table = constraints.table(operation.table);
            if operation.change != OperationChange::Check
                && let Some(deferral) = self.fences(transaction.tenant, operation.table)?.deferral(table, old.as_ref())
            {
                return Ok(PlanResult::Deferred(deferral));
            }
            // The record as readers see it: a field whose type or rule was changed (`evolved`) has several slots.
            let visible = old
                .as_ref()
                .map(|old| resolve_record(old, &table.evolved))
                .filter(|old| self.is_visible_to(operation, old));
            if self.is_expiring(transaction.tenant, operation, visible.as_deref())? {
                return Ok(PlanResult::Deferred(Deferral::Expiring));
            }
            let refuse =
                |refusal| Ok(PlanResult::Refused(refusal, operation_draft(&transaction.draft, operation, &[])));
            let existing =
                visible.as_deref().filter(|old| old.exists()).map(|old| (old, operation_version(operation, old)));
            if let Some(refusal) = check_precondition(index, operation, table, existing) {
                return refuse(refusal);
            }
            let op = match to_op(
                operation,
                table,
                &self.counters(visible.as_deref(), table, constraints),
                &is_from_snapshot,
            ) {
                Ok(op) => op,
                Err(CounterLimitError::Range(field)) => return refuse(TransactionRefusal::OutOfRange(index, field)),
                // A lack of stock is final only if the other regions were just asked, and are not known to have enough.
                Err(CounterLimitError::Stock(field, amount, is_available))
                    if is_available || !constraints.has_requested_stock =>
                {
                    let amount = i64::try_from(amount).unwrap_or(i64::MAX);
                    shortfalls.push(StockShortfall {
                        table: operation.table,
                        key: operation.key.clone(),
                        field,
                        amount,
                    });
                    continue;
                }
                Err(CounterLimitError::Floor(field) | CounterLimitError::Stock(field, ..)) => {
                    return refuse(TransactionRefusal::BelowZero(index, field));
                }
            };
            let Some(mut op) = op else {
                plan.old_records.push(OldRecord::Checked(existing.map(|(_, version)| version)));
                continue;
            };
            match self.unique_claims(transaction.tenant, index, visible.as_deref(), &op, constraints)? {
                Some(new_claims) => claims.extend(new_claims),
                // A unique index is not complete yet.
                None => return Ok(PlanResult::Deferred(Deferral::IndexNotReady)),
            }
            if let OpKind::Upsert { fields: writes } = &mut op.kind
                && !self.machine.has_defect(defects::NEW_SLOT_IGNORED)
            {
                route_writes(writes, old.as_ref(), &table.evolved);
            }
            plan.ops.push(op);
            plan.latest_hlc = plan.latest_hlc.max(old.as_ref().map(|record| record.version().hlc).unwrap_or_default());
            rewritten_bytes += row.map_or(0, |row| row.len());
            // Keep records only as long as they fit into one batch; beyond that, read them again.
            plan.old_records.push(if rewritten_bytes <= BATCH_BYTES {
                OldRecord::Loaded(old)
            } else {
                OldRecord::NotLoaded
            });
        }
        if !shortfalls.is_empty() {
            return Ok(PlanResult::Deferred(Deferral::StockNeeded(shortfalls)));
        }
        let changed = plan.ops.iter().map(|op| (op.table, op.key.as_str())).collect();
        let refusal = self
            .find_unique_violation(transaction.tenant, &claims, &changed)?
            .or_else(|| self.check_size(&plan, rewritten_bytes));
        Ok(match refusal {
            Some(refusal) => PlanResult::Refused(refusal, self.first_operation_draft(transaction)),
            None => PlanResult::Ready(plan),
        })
    }

    /// Returns whether a stored record counts for an operation. A check is a read, so it needs a field that the caller
    /// may see. A write needs none: it may give the record its first such field.
    fn is_visible_to(&self, operation: &RecordOperation, record: &Record) -> bool {
        let is_read = operation.change == OperationChange::Check && self.feature_version >= replay::THIRD;
        !is_read || mask::is_visible(operation.visible_fields.as_ref(), record)
    }

    fn counters<'a>(
        &self,
        old: Option<&'a Record>,
        table: &'a TableConstraints,
        constraints: &'a WriteConstraints,
    ) -> RecordCounters<'a> {
        RecordCounters {
            old,
            origin: self.machine.origin,
            feature_version: self.feature_version,
            stock_fields: if self.machine.has_defect(defects::FLOOR_IGNORED) {
                &NO_CONSTRAINTS.stock_fields
            } else {
                &table.stock_fields
            },
            holder: constraints.home.map(|home| self.stock_holder(home, constraints.residence.as_ref())),
            has_legacy_rules: constraints.home.is_none() || self.machine.has_defect(defects::COUNTER_BLIND),
        }
    }

    /// Returns the refusal of a transaction that is too large.
    fn check_size(&self, plan: &TransactionPlan, rewritten_bytes: usize) -> Option<TransactionRefusal> {
        let weight: usize = plan.ops.iter().map(Op::weight).sum();
        if replication::op::validate_ops(&plan.ops).is_err() || weight > limit::TRANSACTION_BYTES_MAX {
            // Other regions would refuse this transaction, so that it must not be written here.
            return Some(TransactionRefusal::TooLarge);
        }
        let is_large = self.feature_version >= replay::SECOND && rewritten_bytes > limit::TRANSACTION_RECORDS_BYTES_MAX;
        is_large.then_some(TransactionRefusal::RecordsTooLarge)
    }

    /// Returns the audit draft for a transaction that is refused as a whole, which is the draft of its first operation.
    pub(crate) fn first_operation_draft(&self, transaction: &RecordTransaction) -> AuditDraft {
        match transaction.operations.first() {
            Some(operation) if self.feature_version >= replay::SECOND => {
                operation_draft(&transaction.draft, operation, &[])
            }
            _ => transaction.draft.clone(),
        }
    }

    /// Merges and audits each operation, then appends them as one change. `with_observed_state` adds the counter totals
    /// that they saw.
    pub(super) fn apply_plan(
        &mut self,
        transaction: &RecordTransaction,
        plan: TransactionPlan,
        constraints: &WriteConstraints,
    ) -> io::Result<WriteResult> {
        let (header, previous_chain) =
            self.advance_header(transaction.tenant, transaction.schema_version, plan.latest_hlc);
        let stamp = header.stamp();
        let partition = header.partition;
        let mut planned = plan.ops.into_iter();
        let mut ops = Vec::with_capacity(planned.len());
        let mut results = Vec::with_capacity(transaction.operations.len());
        for (operation, old) in transaction.operations.iter().zip(plan.old_records) {
            let old = match old {
                OldRecord::Checked(version) => {
                    results.push((version.is_some(), version));
                    continue;
                }
                OldRecord::Loaded(old) => old,
                OldRecord::NotLoaded => self.load_record(transaction.tenant, operation.table, &operation.key)?,
            };
            let op = with_observed_state(
                old.as_ref(),
                planned.next().expect("the plan has an op for each changing operation"),
            );
            let merged = self.merge_op(header.writer(), &op, old.as_ref())?;
            self.audit(&operation_draft(&transaction.draft, operation, &merged.touched));
            let visible = resolve_record(&merged.record, &constraints.table(operation.table).evolved);
            let version = visible.exists().then(|| operation_version(operation, &visible));
            results.push((old.as_ref().is_some_and(Record::exists), version));
            ops.push(op);
        }
        if !ops.is_empty() {
            let request_id = transaction.idempotency.as_ref().map(|idempotency| idempotency.key.clone());
            self.append_change(&Change::new(
                header,
                ChangeBody { request_id, trace: transaction.trace, ops },
                previous_chain,
            ));
        }
        let vector = self.state.values.vector(partition);
        let result = WriteResult { stamp, vector, operations: results, replayed: false };
        if let Some(request) = &transaction.idempotency {
            let row = IdempotencyRow { digest: Some(request.digest), result: result.clone(), hlc: stamp.hlc };
            self.view.put(keys::IDEMPOTENCY, keys::idempotency(transaction.tenant, request.stored_key()), encode(&row));
        }
        Ok(result)
    }

    /// Advances the clock beyond `latest_hlc`. Returns the header of the next local change, and the previous chain value.
    pub(crate) fn advance_header(
        &mut self,
        tenant: TenantId,
        schema_version: u32,
        latest_hlc: Hlc,
    ) -> (ChangeHeader, Digest) {
        let partition = tenant.partition(self.machine.partitions);
        let origin = self.machine.origin;
        let AppliedPosition { sequence, chain } = self.position(partition, origin);
        let applied = self.state.values.vector(partition);
        let deps = applied.iter().filter(|(other, _)| *other != origin).collect();
        let hlc = if self.machine.has_defect(defects::CLOCK_ORDERED) {
            Hlc::new(self.wall_ms, 0)
        } else {
            self.tick(latest_hlc)
        };
        (ChangeHeader { origin, sequence: sequence + 1, hlc, deps, tenant, partition, schema_version }, chain)
    }

    /// Returns the header that a transaction gets if it is written next. Changes nothing.
    pub(super) fn peek_header(&mut self, transaction: &RecordTransaction, latest_hlc: Hlc) -> ChangeHeader {
        let clock = self.state.values.scalars.hlc;
        let (header, _) = self.advance_header(transaction.tenant, transaction.schema_version, latest_hlc);
        self.state.values.scalars.hlc = clock;
        header
    }

    /// Stores the result of a request that another region executed, so that a retry here does not repeat it. `existed`
    /// says for each operation whether its record was here before.
    pub(crate) fn put_replicated_idempotency(&mut self, change: &Change, existed: Vec<bool>) {
        let Some(body) = change.body() else { return };
        let Some((key, digest)) = body.request_id.as_deref().map(IdempotencyToken::split) else { return };
        let stamp = change.header.stamp();
        let versions = body.ops.iter().map(|op| matches!(op.kind, OpKind::Upsert { .. }).then_some(stamp));
        let operations =
            existed.into_iter().map(|existed| existed && self.feature_version >= replay::THIRD).zip(versions);
        let result = WriteResult {
            stamp,
            vector: self.state.values.vector(change.header.partition),
            operations: operations.collect(),
            replayed: true,
        };
        let row = IdempotencyRow { digest, result, hlc: stamp.hlc };
        self.view.put(keys::IDEMPOTENCY, keys::idempotency(change.header.tenant, key), encode(&row));
    }
}

impl TransactionRefusal {
    /// The reason in the audit log.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::NotFound(_) => "not found",
            Self::PreconditionRequired(_) => "precondition required",
            Self::PreconditionFailed(_) => "precondition failed",
            Self::IdempotencyReuse => "idempotency key reused",
            Self::TooLarge | Self::RecordsTooLarge => "too large",
            Self::OutOfRange(..) => "out of range",
            Self::NotUnique(..) => "not unique",
            Self::BelowZero(..) => "below zero",
            Self::HiddenFieldRequired(_) => "a hidden field needs a value",
            Self::FilterMismatch(_) => "condition not met",
            Self::FieldRequired(..) => "a field needs a value",
        }
    }
}

/// Returns whether a transaction is a check that cannot hold, with which a client asks if its write has replicated.
fn is_replication_check(operations: &[RecordOperation]) -> bool {
    matches!(operations, [operation] if operation.change == OperationChange::Check && operation.condition == WriteCondition::AtVersion(Vec::new()))
}

/// Returns the version of a record as the caller sees it: hidden fields do not count.
pub fn visible_version(visible_fields: Option<&std::collections::BTreeSet<FieldId>>, record: &Record) -> Stamp {
    visible_fields.map_or_else(|| record.version(), |fields| FieldMask::only(fields.clone()).masked_version(record))
}

fn operation_version(operation: &RecordOperation, record: &Record) -> Stamp {
    visible_version(operation.visible_fields.as_ref(), record)
}

/// Converts a client's operation to its replicated form; `None` if it only checks a precondition. `is_from_snapshot`
/// detects the writes that a snapshot has delivered ahead of their changes.
fn to_op(
    operation: &RecordOperation,
    table: &TableConstraints,
    counters: &RecordCounters<'_>,
    is_from_snapshot: &dyn Fn(Stamp) -> bool,
) -> Result<Option<Op>, CounterLimitError> {
    let assign = |(id, merge, value): &(FieldId, MergeRule, Value)| {
        let write = match (merge, value) {
            (MergeRule::Counter, Value::Int(number)) => counters.set(*id, *number),
            (MergeRule::Counter, _) => counters.set(*id, 0),
            _ => Ok(FieldWrite::Set { value: value.clone(), merge: *merge }),
        };
        write.map(|write| (*id, write))
    };
    let add = |(id, delta): &(FieldId, i64)| counters.increment(*id, *delta).map(|write| (*id, write));
    let is_new = || !counters.old.is_some_and(Record::exists);
    let fields = match &operation.change {
        OperationChange::Check => return Ok(None),
        OperationChange::Delete => {
            return counters.check_delete().map(|()| Some(Op::delete(operation.table, &operation.key)));
        }
        OperationChange::Put(fields) => {
            let empty_value = if counters.feature_version >= replay::SECOND { Value::ABSENT } else { Value::Null };
            let values = fields.iter().chain(table.hidden_defaults.iter().filter(|_| is_new()));
            let mut writes: BTreeMap<FieldId, FieldWrite> = values.map(assign).collect::<Result<_, _>>()?;
            // A put replaces the record: visible fields that it omits are removed.
            for (id, state) in counters.old.into_iter().flat_map(Record::visible_fields) {
                let is_visible = id != Record::WRITTEN_AT
                    && operation.visible_fields.as_ref().is_none_or(|visible_fields| visible_fields.contains(&id));
                // A removal that came only with a snapshot is not a dependency of this change, so another region may
                // get this change first. The removal is therefore repeated.
                if is_visible
                    && !writes.contains_key(&id)
                    && (state.value() != empty_value || is_from_snapshot(state.stamp()))
                {
                    writes.insert(id, clear_field(id, state, &empty_value, counters)?);
                }
            }
            writes.into_iter().collect()
        }
        OperationChange::Patch { set, increment } | OperationChange::Upsert { set, increment } => {
            set.iter().map(assign).chain(increment.iter().map(add)).collect::<Result<_, _>>()?
        }
        OperationChange::CreateOrPatch { set, increment, defaults, .. } => {
            let defaults = defaults.iter().chain(&table.hidden_defaults).filter(|_| is_new());
            set.iter().chain(defaults).map(assign).chain(increment.iter().map(add)).collect::<Result<_, _>>()?
        }
    };
    Ok(Some(Op::upsert(operation.table, &operation.key, fields)))
}

/// Removes the value of a field as far as its merge rule allows.
fn clear_field(
    id: FieldId,
    state: &FieldState,
    empty_value: &Value,
    counters: &RecordCounters<'_>,
) -> Result<FieldWrite, CounterLimitError> {
    Ok(match state {
        FieldState::Register { .. } => FieldWrite::Set { value: empty_value.clone(), merge: MergeRule::Lww },
        // Only deleting the record resets a `max` or `min` field. Null never wins, so the merge ignores this write.
        FieldState::Extreme { .. } => FieldWrite::Set { value: Value::Null, merge: MergeRule::Max },
        FieldState::Counter { .. } => counters.set(id, 0)?,
    })
}

/// Returns the audit draft of an operation, with the changed fields and their old and new values.
pub(super) fn operation_draft(base: &AuditDraft, operation: &RecordOperation, touched: &[FieldChange]) -> AuditDraft {
    // The entry of a login is about the login, not about the record that lists its session.
    if operation.table == crate::control::platform::SESSIONS && base.action == audit::Action::Login {
        return base.clone();
    }
    let action = match operation.change {
        OperationChange::Put(_) => audit::Action::RecordPut,
        OperationChange::Patch { .. } | OperationChange::Upsert { .. } => audit::Action::RecordPatch,
        OperationChange::CreateOrPatch { .. } => audit::Action::RecordPatch,
        OperationChange::Delete => audit::Action::RecordDelete,
        OperationChange::Check => audit::Action::RecordView,
    };
    let name = |field: FieldId| operation.field_names.get(&field).cloned().unwrap_or_else(|| field.to_string());
    let touched = || {
        touched.iter().filter(|field_change| {
            field_change.field != Record::WRITTEN_AT || operation.field_names.contains_key(&field_change.field)
        })
    };
    let values_json = |pick: fn(&FieldChange) -> &Option<Value>| {
        let values: serde_json::Map<String, serde_json::Value> = touched()
            .filter_map(|change| Some((name(change.field), pick(change).as_ref().filter(|value| !value.is_absent())?)))
            .map(|(name, value)| (name, value.to_json()))
            .collect();
        (!values.is_empty()).then(|| serde_json::Value::Object(values).to_string())
    };
    // A changed field can have several slots in a record.
    let mut fields: Vec<String> = Vec::new();
    for name in touched().map(|change| name(change.field)) {
        if !fields.contains(&name) {
            fields.push(name);
        }
    }
    AuditDraft {
        // `OF_EACH_RECORD` is a placeholder for the action of each operation.
        action: if base.action == audit::Action::OF_EACH_RECORD { action } else { base.action.clone() },
        resource: Some(operation.resource.clone()),
        fields,
        values: Some((values_json(|change| &change.before), values_json(|change| &change.after))),
        ..base.clone()
    }
}
