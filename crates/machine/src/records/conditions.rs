//! The preconditions of an operation: on the existence of its record, its version, its values and its time of expiry.
//!
//! Records are given as readers see them, so a field whose type was changed has one value of its current type.

use crate::command::{Condition, KnownTable, OnValues, OperationChange, RecordOperation, Refusal, Transact};
use crate::data::Step;
use crate::draft::AuditDraft;
use model::index::field_value;
use model::{FieldId, Hlc, Record, Stamp, TenantId, Value};
use replication::stamp::SKEW_MS_MAX;
use std::io;

impl Step<'_> {
    /// Returns whether a change has to wait, because the home region is deleting its record.
    pub(crate) fn is_expiring(
        &mut self,
        tenant: TenantId,
        operation: &RecordOperation,
        old: Option<&Record>,
    ) -> io::Result<bool> {
        let expires_at = on_values(operation).and_then(|values| values.expires_at);
        let Some((field, old)) = expires_at.zip(old) else { return Ok(false) };
        // A fence from a clock that was far ahead must not stop writes until its time has come.
        let latest = Hlc::new(self.wall_ms + SKEW_MS_MAX, 0);
        let due = self.fences(tenant, operation.table)?.due;
        Ok(due.is_some_and(|(fenced, before)| fenced == field && is_due(old, field, before.min(latest))))
    }

    /// Audits each filter as a read of its fields: the response tells whether it holds.
    pub(crate) fn audit_filters(&mut self, transact: &Transact) {
        for operation in &transact.operations {
            let Some((_, names)) = on_values(operation).and_then(|values| values.filter.as_ref()) else { continue };
            let resource = Some(operation.resource.clone());
            let fields = names.clone();
            self.audit(&AuditDraft { action: audit::Action::RecordView, resource, fields, ..transact.draft.clone() });
        }
    }
}

/// Returns whether a record has a time in a field that is before `before`.
pub(crate) fn is_due(record: &Record, field: FieldId, before: Hlc) -> bool {
    matches!(field_value(record, field), Value::Time(ms) if ms < before.wall_ms().cast_signed())
}

/// Returns the refusal of an operation whose record does not meet its conditions, or may not be created by it.
/// `existing` is the record with the version that the caller sees, if it exists.
pub(crate) fn check_precondition(
    index: u32,
    operation: &RecordOperation,
    table: &KnownTable,
    existing: Option<(&Record, Stamp)>,
) -> Option<Refusal> {
    if existing.is_none() && matches!(operation.change, OperationChange::Patch { .. } | OperationChange::Delete) {
        return Some(Refusal::NotFound(index));
    }
    if let Some(refusal) = check(index, &operation.condition, &operation.key, existing) {
        return Some(refusal);
    }
    match operation.change {
        _ if existing.is_some() => None,
        OperationChange::CreateOrPatch { missing: Some(field), .. } => Some(Refusal::Required(index, field)),
        OperationChange::Put(_) | OperationChange::CreateOrPatch { .. } => {
            table.requires_hidden.then_some(Refusal::Incomplete(index))
        }
        _ => None,
    }
}

fn check(index: u32, condition: &Condition, key: &str, existing: Option<(&Record, Stamp)>) -> Option<Refusal> {
    let is_at = |stamps: &[Stamp]| existing.is_some_and(|(_, version)| stamps.contains(&version));
    let holds = match condition {
        Condition::Nothing => true,
        Condition::BeAbsentOrStated if existing.is_some() => return Some(Refusal::PreconditionRequired(index)),
        Condition::BeAbsentOrStated => true,
        Condition::Exist => existing.is_some(),
        Condition::BeAbsent | Condition::NewKey => existing.is_none(),
        Condition::BeAt(stamps) => is_at(stamps),
        Condition::NotBeAt(stamps) => !is_at(stamps),
        Condition::OnValues(values) => {
            let is_unmatched = values.filter.as_ref().is_some_and(|(filter, _)| match existing {
                Some((record, _)) => !filter.matches(key, record),
                None => values.base == Condition::Exist,
            });
            return if is_unmatched {
                Some(Refusal::Unmatched(index))
            } else {
                check(index, &values.base, key, existing)
            };
        }
    };
    (!holds).then_some(Refusal::PreconditionFailed(index))
}

fn on_values(operation: &RecordOperation) -> Option<&OnValues> {
    match &operation.condition {
        Condition::OnValues(values) => Some(values),
        _ => None,
    }
}
