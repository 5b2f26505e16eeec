//! Transactions: checks preconditions and applies operations. Writes one change log entry for the transaction and one
//! audit log entry for each operation.
//!
//! Start at `Executor::transact`: `replay_outcome` handles a retry, `plan_transaction` checks all operations and writes
//! nothing, and `apply_plan` applies them. `WriteConstraints` has the constraints of the tables as the requesting node
//! knows them.
//!
//! Invariant: a transaction that is refused or deferred changes no record.

use crate::command::write::Want;
use crate::command::write::{PLAIN, Rules};
use crate::command::{
    Condition, Deferral, IDEMPOTENCY_KEPT_MS, Idempotency, IdempotencyRow, KnownTable, OperationChange, Outcome,
    RecordOperation, Refusal, Transact, Written,
};
use crate::compat::{replay, since};
use crate::data::Step;
use crate::draft::AuditDraft;
use crate::log::entry::BATCH_BYTES;
use crate::records::conditions::check_precondition;
use crate::records::counter::{Counters, Limit};
use crate::records::mask;
use crate::view::stored;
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
    Ready(Plan),
    /// The transaction is refused, and the audit log gets this entry.
    Refused(Refusal, AuditDraft),
    Deferred(Deferral),
}

/// The decision whether a transaction is to be written.
pub(super) enum TransactionAdmission {
    Write(Plan),
    /// The transaction is a retry, or is refused or deferred. Any audit log entry for that is written already.
    Skip(Outcome),
}

/// A checked transaction, based on the records before it.
#[derive(Default)]
pub(super) struct Plan {
    /// The operations that change a record, in order.
    pub(super) ops: Vec<Op>,
    /// The previous state for each operation of the transaction, including mere checks.
    pub(super) olds: Vec<Old>,
    /// The latest change of the records to be changed.
    pub(super) latest: Hlc,
}

/// The record of an operation before the transaction.
pub(super) enum Old {
    /// The operation changes nothing. Contains the version as the caller sees it, if the record exists.
    Checked(Option<Stamp>),
    /// The record to be changed.
    Held(Option<Record>),
    /// The record to be changed must be read again, because it was too large to keep in memory.
    Stored,
}

impl Step<'_> {
    /// Applies a transaction, or refuses all of it.
    pub(crate) fn transact(&mut self, transact: Transact, rules: &Rules) -> io::Result<Outcome> {
        match self.admit(&transact, rules)? {
            TransactionAdmission::Write(plan) => self.write(&transact, plan, rules).map(Outcome::Written),
            TransactionAdmission::Skip(outcome) => Ok(outcome),
        }
    }

    /// Returns the plan of a transaction, or the outcome of one that is repeated, refused or deferred.
    pub(super) fn admit(&mut self, transact: &Transact, rules: &Rules) -> io::Result<TransactionAdmission> {
        if let Some(idempotency) = &transact.idempotency
            && let Some(outcome) = self.replay(transact.tenant, idempotency, &transact.operations)?
        {
            let refused = matches!(outcome, Outcome::Refused(_)).then(|| Refusal::IdempotencyReuse.reason().into());
            let resource = transact.operations.first().map(|operation| operation.resource.clone());
            let action = audit::Action::RequestReplay;
            self.audit(&AuditDraft { action, refused, resource, ..transact.draft.clone() });
            return Ok(TransactionAdmission::Skip(outcome));
        }
        // An empty `Write` (only that form names a home region) just looks up an earlier result, and there is none.
        if transact.operations.is_empty() && rules.home.is_some() {
            return Ok(TransactionAdmission::Skip(Outcome::Noted));
        }
        Ok(match self.plan(transact, rules)? {
            PlanResult::Ready(plan) => {
                self.audit_filters(transact);
                TransactionAdmission::Write(plan)
            }
            PlanResult::Deferred(deferral) => TransactionAdmission::Skip(Outcome::Deferred(deferral)),
            PlanResult::Refused(refusal, draft) => {
                self.audit_filters(transact);
                self.audit(&AuditDraft { refused: Some(refusal.reason().into()), ..draft });
                TransactionAdmission::Skip(Outcome::Refused(refusal))
            }
        })
    }

    /// Returns the outcome of a retry; `None` if the key is new or has expired.
    pub(crate) fn replay(
        &self,
        tenant: TenantId,
        request: &Idempotency,
        operations: &[RecordOperation],
    ) -> io::Result<Option<Outcome>> {
        let Some(bytes) = self.view.get(keys::IDEMPOTENCY, &keys::idempotency(tenant, request.stored_key()))? else {
            return Ok(None);
        };
        let row: IdempotencyRow = stored(&bytes)?;
        if self.wall_ms > row.hlc.wall_ms().saturating_add(IDEMPOTENCY_KEPT_MS) {
            return Ok(None);
        }
        // Only the result of another region's write is stored as replayed.
        let is_asked_for = row.written.replayed && is_inquiry(operations);
        if row.digest.is_some_and(|digest| digest != request.digest) && !is_asked_for {
            return Ok(Some(Outcome::Refused(Refusal::IdempotencyReuse)));
        }
        Ok(Some(Outcome::Written(Written { replayed: true, ..row.written })))
    }

    /// Checks all operations against the records before the transaction: first the fences, precondition and counters of
    /// each one, then stock, unique indexes and size for all together.
    fn plan(&mut self, transact: &Transact, rules: &Rules) -> io::Result<PlanResult> {
        // The tenant is fenced off because it is deleted, or because its regions change.
        if self.is_closed(transact.tenant)?
            || self.is_barred(transact.tenant, rules.residence.as_ref(), rules.needs_regions())?
        {
            return Ok(PlanResult::Deferred(Deferral::Outdated));
        }
        // `claims` collects the values for unique indexes, and `wants` the stock to request from other regions.
        let mut plan = Plan::default();
        let mut claims = Vec::new();
        let mut wants = Vec::new();
        let mut rewritten_bytes = 0;
        let partition = transact.tenant.partition(self.machine.partitions);
        let has_rule = self.edition >= since::REPEATED_REMOVALS;
        let applied = self.state.values.vector(partition);
        let is_ahead = |stamp: Stamp| has_rule && applied.get(stamp.origin) < stamp.sequence;
        for (index, operation) in (0u32..).zip(&transact.operations) {
            let row = self.view.get(keys::DATA, &keys::record(transact.tenant, operation.table, &operation.key))?;
            let old: Option<Record> = row.as_deref().map(stored).transpose()?;
            let table = rules.of(operation.table);
            if operation.change != OperationChange::Check
                && let Some(deferral) = self.fences(transact.tenant, operation.table)?.defer(table, old.as_ref())
            {
                return Ok(PlanResult::Deferred(deferral));
            }
            // The record as readers see it: a field whose type or rule was changed (`evolved`) has several slots.
            let known =
                old.as_ref().map(|old| resolve_record(old, &table.evolved)).filter(|old| self.is_known(operation, old));
            if self.is_expiring(transact.tenant, operation, known.as_deref())? {
                return Ok(PlanResult::Deferred(Deferral::Expiring));
            }
            let refused = |refusal| Ok(PlanResult::Refused(refusal, draft_of(&transact.draft, operation, &[])));
            let existing = known.as_deref().filter(|old| old.exists()).map(|old| (old, seen_version(operation, old)));
            if let Some(refusal) = check_precondition(index, operation, table, existing) {
                return refused(refusal);
            }
            let op = match to_op(operation, table, &self.counters(known.as_deref(), table, rules), &is_ahead) {
                Ok(op) => op,
                Err(Limit::Range(field)) => return refused(Refusal::OutOfRange(index, field)),
                // A lack of stock is final only if the other regions were just asked, and are not known to have enough.
                Err(Limit::Stock(field, amount, is_available)) if is_available || !rules.has_asked => {
                    let amount = i64::try_from(amount).unwrap_or(i64::MAX);
                    wants.push(Want { table: operation.table, key: operation.key.clone(), field, amount });
                    continue;
                }
                Err(Limit::Floor(field) | Limit::Stock(field, ..)) => return refused(Refusal::BelowZero(index, field)),
            };
            let Some(mut op) = op else {
                plan.olds.push(Old::Checked(existing.map(|(_, version)| version)));
                continue;
            };
            match self.claims(transact.tenant, index, known.as_deref(), &op, rules)? {
                Some(more) => claims.extend(more),
                // A unique index is not complete yet.
                None => return Ok(PlanResult::Deferred(Deferral::Index)),
            }
            if let OpKind::Upsert { fields: writes } = &mut op.kind
                && !self.machine.has(defects::PLACE_IGNORED)
            {
                route_writes(writes, old.as_ref(), &table.evolved);
            }
            plan.ops.push(op);
            plan.latest = plan.latest.max(old.as_ref().map(|record| record.version().hlc).unwrap_or_default());
            rewritten_bytes += row.map_or(0, |row| row.len());
            // Keep records only as long as they fit into one batch; beyond that, read them again.
            plan.olds.push(if rewritten_bytes <= BATCH_BYTES { Old::Held(old) } else { Old::Stored });
        }
        if !wants.is_empty() {
            return Ok(PlanResult::Deferred(Deferral::Stock(wants)));
        }
        let changed = plan.ops.iter().map(|op| (op.table, op.key.as_str())).collect();
        let refusal = self.clash(transact.tenant, &claims, &changed)?.or_else(|| self.excess(&plan, rewritten_bytes));
        Ok(match refusal {
            Some(refusal) => PlanResult::Refused(refusal, self.draft_of_first(transact)),
            None => PlanResult::Ready(plan),
        })
    }

    /// Returns whether a stored record counts for an operation. A check is a read, so it needs a field that the caller
    /// may see. A write needs none: it may give the record its first such field.
    fn is_known(&self, operation: &RecordOperation, record: &Record) -> bool {
        let is_read = operation.change == OperationChange::Check && self.edition >= replay::THIRD;
        !is_read || mask::passes(operation.seen.as_ref(), record)
    }

    fn counters<'a>(&self, old: Option<&'a Record>, table: &'a KnownTable, rules: &'a Rules) -> Counters<'a> {
        Counters {
            old,
            origin: self.machine.origin,
            edition: self.edition,
            floors: if self.machine.has(defects::FLOOR_IGNORED) { &PLAIN.floors } else { &table.floors },
            holder: rules.home.map(|home| self.holder(home, rules.residence.as_ref())),
            is_blind: rules.home.is_none() || self.machine.has(defects::COUNTER_BLIND),
        }
    }

    /// Returns the refusal of a transaction that is too large.
    fn excess(&self, plan: &Plan, rewritten_bytes: usize) -> Option<Refusal> {
        let weight: usize = plan.ops.iter().map(Op::weight).sum();
        if replication::op::validate_ops(&plan.ops).is_err() || weight > limit::TRANSACTION_BYTES_MAX {
            // Other regions would refuse this transaction, so that it must not be written here.
            return Some(Refusal::TooLarge);
        }
        let is_large = self.edition >= replay::SECOND && rewritten_bytes > limit::TRANSACTION_RECORDS_BYTES_MAX;
        is_large.then_some(Refusal::RecordsTooLarge)
    }

    /// Returns the audit draft of a transaction that is refused as a whole: that of its first operation.
    pub(crate) fn draft_of_first(&self, transact: &Transact) -> AuditDraft {
        match transact.operations.first() {
            Some(operation) if self.edition >= replay::SECOND => draft_of(&transact.draft, operation, &[]),
            _ => transact.draft.clone(),
        }
    }

    /// Merges and audits each operation, then appends them as one change. `observe` adds the counter totals they saw.
    pub(super) fn write(&mut self, transact: &Transact, plan: Plan, rules: &Rules) -> io::Result<Written> {
        let (header, previous) = self.header(transact.tenant, transact.schema_version, plan.latest);
        let stamp = header.stamp();
        let partition = header.partition;
        let mut planned = plan.ops.into_iter();
        let mut ops = Vec::with_capacity(planned.len());
        let mut results = Vec::with_capacity(transact.operations.len());
        for (operation, old) in transact.operations.iter().zip(plan.olds) {
            let old = match old {
                Old::Checked(version) => {
                    results.push((version.is_some(), version));
                    continue;
                }
                Old::Held(old) => old,
                Old::Stored => self.load(transact.tenant, operation.table, &operation.key)?,
            };
            let op = with_observed_state(
                old.as_ref(),
                planned.next().expect("the plan has an op for each changing operation"),
            );
            let merged = self.store(header.writer(), &op, old.as_ref())?;
            self.audit(&draft_of(&transact.draft, operation, &merged.touched));
            let known = resolve_record(&merged.record, &rules.of(operation.table).evolved);
            let version = known.exists().then(|| seen_version(operation, &known));
            results.push((old.as_ref().is_some_and(Record::exists), version));
            ops.push(op);
        }
        if !ops.is_empty() {
            let request_id = transact.idempotency.as_ref().map(|idempotency| idempotency.key.clone());
            self.append_change(&Change::new(header, ChangeBody { request_id, trace: transact.trace, ops }, previous));
        }
        let vector = self.state.values.vector(partition);
        let written = Written { stamp, vector, operations: results, replayed: false };
        if let Some(request) = &transact.idempotency {
            let row = IdempotencyRow { digest: Some(request.digest), written: written.clone(), hlc: stamp.hlc };
            self.view.put(keys::IDEMPOTENCY, keys::idempotency(transact.tenant, request.stored_key()), encode(&row));
        }
        Ok(written)
    }

    /// Advances the clock beyond `latest`. Returns the header of the next local change, and the previous chain value.
    pub(crate) fn header(&mut self, tenant: TenantId, schema_version: u32, latest: Hlc) -> (ChangeHeader, Digest) {
        let partition = tenant.partition(self.machine.partitions);
        let origin = self.machine.origin;
        let AppliedPosition { sequence, chain } = self.position(partition, origin);
        let seen = self.state.values.vector(partition);
        let deps = seen.iter().filter(|(other, _)| *other != origin).collect();
        let hlc = if self.machine.has(defects::CLOCK_ORDERED) { Hlc::new(self.wall_ms, 0) } else { self.tick(latest) };
        (ChangeHeader { origin, sequence: sequence + 1, hlc, deps, tenant, partition, schema_version }, chain)
    }

    /// Returns the header that a transaction gets if it is written next. Changes nothing.
    pub(super) fn next_header(&mut self, transact: &Transact, latest: Hlc) -> ChangeHeader {
        let clock = self.state.values.scalars.hlc;
        let (header, _) = self.header(transact.tenant, transact.schema_version, latest);
        self.state.values.scalars.hlc = clock;
        header
    }

    /// Stores the result of a request that another region executed, so that a retry here does not repeat it. `existed`
    /// says for each operation whether its record was here before.
    pub(crate) fn put_foreign_idempotency(&mut self, change: &Change, existed: Vec<bool>) {
        let Some(body) = change.body() else { return };
        let Some((key, digest)) = body.request_id.as_deref().map(Idempotency::split) else { return };
        let stamp = change.header.stamp();
        let versions = body.ops.iter().map(|op| matches!(op.kind, OpKind::Upsert { .. }).then_some(stamp));
        let operations = existed.into_iter().map(|existed| existed && self.edition >= replay::THIRD).zip(versions);
        let written = Written {
            stamp,
            vector: self.state.values.vector(change.header.partition),
            operations: operations.collect(),
            replayed: true,
        };
        let row = IdempotencyRow { digest, written, hlc: stamp.hlc };
        self.view.put(keys::IDEMPOTENCY, keys::idempotency(change.header.tenant, key), encode(&row));
    }
}

impl Refusal {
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
            Self::Incomplete(_) => "a hidden field needs a value",
            Self::Unmatched(_) => "condition not met",
            Self::Required(..) => "a field needs a value",
        }
    }
}

/// Returns whether a transaction is a check that cannot hold, with which a client asks if its write has replicated.
fn is_inquiry(operations: &[RecordOperation]) -> bool {
    matches!(operations, [one] if one.change == OperationChange::Check && one.condition == Condition::BeAt(Vec::new()))
}

/// Returns the version of a record as the caller sees it: hidden fields do not count.
pub fn version_seen(seen: Option<&std::collections::BTreeSet<FieldId>>, record: &Record) -> Stamp {
    seen.map_or_else(|| record.version(), |fields| FieldMask::only(fields.clone()).masked_version(record))
}

fn seen_version(operation: &RecordOperation, record: &Record) -> Stamp {
    version_seen(operation.seen.as_ref(), record)
}

/// Converts a client's operation to its replicated form; `None` if it only checks a precondition. `is_ahead` detects
/// the writes that a snapshot has brought before their changes.
fn to_op(
    operation: &RecordOperation,
    table: &KnownTable,
    counters: &Counters<'_>,
    is_ahead: &dyn Fn(Stamp) -> bool,
) -> Result<Option<Op>, Limit> {
    let assign = |(id, merge, value): &(FieldId, MergeRule, Value)| {
        let write = match (merge, value) {
            (MergeRule::Counter, Value::Int(number)) => counters.set(*id, *number),
            (MergeRule::Counter, _) => counters.set(*id, 0),
            _ => Ok(FieldWrite::Set { value: value.clone(), merge: *merge }),
        };
        write.map(|write| (*id, write))
    };
    let add = |(id, by): &(FieldId, i64)| counters.increment(*id, *by).map(|write| (*id, write));
    let is_new = || !counters.old.is_some_and(Record::exists);
    let fields = match &operation.change {
        OperationChange::Check => return Ok(None),
        OperationChange::Delete => {
            return counters.delete().map(|()| Some(Op::delete(operation.table, &operation.key)));
        }
        OperationChange::Put(fields) => {
            let nothing = if counters.edition >= replay::SECOND { Value::ABSENT } else { Value::Null };
            let values = fields.iter().chain(table.hidden_defaults.iter().filter(|_| is_new()));
            let mut writes: BTreeMap<FieldId, FieldWrite> = values.map(assign).collect::<Result<_, _>>()?;
            // A put replaces the record: visible fields that it omits are removed.
            for (id, state) in counters.old.into_iter().flat_map(Record::visible_fields) {
                let known = id != Record::WRITTEN_AT && operation.seen.as_ref().is_none_or(|seen| seen.contains(&id));
                // A removal that is ahead is no dependency of this change, so another region may get the change first.
                if known && !writes.contains_key(&id) && (state.value() != nothing || is_ahead(state.stamp())) {
                    writes.insert(id, clear(id, state, &nothing, counters)?);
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
fn clear(id: FieldId, state: &FieldState, nothing: &Value, counters: &Counters<'_>) -> Result<FieldWrite, Limit> {
    Ok(match state {
        FieldState::Register { .. } => FieldWrite::Set { value: nothing.clone(), merge: MergeRule::Lww },
        // Only deleting the record resets a `max` or `min` field. Null never wins, so the merge ignores this write.
        FieldState::Extreme { .. } => FieldWrite::Set { value: Value::Null, merge: MergeRule::Max },
        FieldState::Counter { .. } => counters.set(id, 0)?,
    })
}

/// Returns the audit draft of an operation, with the changed fields and their old and new values.
pub(super) fn draft_of(base: &AuditDraft, operation: &RecordOperation, touched: &[FieldChange]) -> AuditDraft {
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
    let name = |field: FieldId| operation.names.get(&field).cloned().unwrap_or_else(|| field.to_string());
    let touched =
        || touched.iter().filter(|one| one.field != Record::WRITTEN_AT || operation.names.contains_key(&one.field));
    let side = |pick: fn(&FieldChange) -> &Option<Value>| {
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
        values: Some((side(|change| &change.before), side(|change| &change.after))),
        ..base.clone()
    }
}
